"""Writes the types in the JSON of rustdoc as text.

A type is named by its crate and its name, without modules, so that it can move within its crate.
"""

from typing import Any

Json = Any


class Types:
    """The types of one crate."""

    def __init__(self, crate: Json) -> None:
        self._paths = crate["paths"]
        self._own = crate["index"][str(crate["root"])]["name"]

    def name(self, path: Json) -> str:
        """Returns the name of a type or a trait, with its arguments."""
        known = self._paths.get(str(path["id"]))
        crate, *_, name = known["path"] if known else [self._own, *path["path"].split("::")]
        prefix = "" if crate in ("core", "alloc", "std") else "crate::" if crate == self._own else f"{crate}::"
        return f"{prefix}{name}{self._arguments(path['args'])}"

    def text(self, type_: Json) -> str:
        """Returns a type."""
        if type_ is None or isinstance(type_, str):
            return type_ or "()"
        ((kind, inner),) = type_.items()
        match kind:
            case "resolved_path":
                return self.name(inner)
            case "primitive" if inner == "never":
                # `Infallible` is an alias of `!`, and the listings of releases have that name.
                return "Infallible"
            case "generic" | "primitive" | "lifetime":
                return str(inner)
            case "type":
                return self.text(inner)
            case "const" | "constant":
                return str(inner["expr"])
            case "tuple":
                return f"({', '.join(map(self.text, inner))})"
            case "slice":
                return f"[{self.text(inner)}]"
            case "array":
                return f"[{self.text(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = "'static " if inner["lifetime"] == "'static" else ""
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.text(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                return "dyn " + " + ".join(sorted(self.name(bound["trait"]) for bound in inner["traits"]))
            case "function_pointer":
                return f"fn{self._signature(inner['sig'])}"
            case "qualified_path":
                return f"{self.text(inner['self_type'])}::{inner['name']}"
        raise RuntimeError(f"rust_types.py cannot write a type of the kind {kind} yet")

    def bounds(self, bounds: Json) -> str:
        """Returns bounds such as `Send + 'static`."""

        def one(bound: Json) -> str:
            if trait := bound.get("trait_bound"):
                return ("?" if trait["modifier"] == "maybe" else "") + self.name(trait["trait"])
            return str(bound.get("outlives", "use<..>"))

        return " + ".join(sorted(map(one, bounds)))

    def generics(self, generics: Json) -> str:
        """Returns the parameters of an item with their bounds, whether those stand before or behind `where`."""
        bounds: dict[str, list[Json]] = {}
        for parameter in generics["params"]:
            if "lifetime" not in parameter["kind"] and not parameter["kind"].get("type", {}).get("is_synthetic"):
                bounds[parameter["name"]] = list(parameter["kind"].get("type", {}).get("bounds", []))
        for predicate in generics["where_predicates"]:
            if bound := predicate.get("bound_predicate"):
                bounds.setdefault(self.text(bound["type"]), []).extend(bound["bounds"])
        each = [f"{name}: {self.bounds(all_)}" if all_ else name for name, all_ in bounds.items()]
        return f"<{', '.join(each)}>" if each else ""

    def function(self, function: Json) -> str:
        """Returns what follows the name of a function. The names of its arguments are no part of that."""
        is_async = " async" if function["header"]["is_async"] else ""
        return self.generics(function["generics"]) + self._signature(function["sig"]) + is_async

    def _signature(self, signature: Json) -> str:
        inputs = ["self: " * (name == "self") + self.text(type_) for name, type_ in signature["inputs"]]
        return f"({', '.join(inputs)}) -> {self.text(signature['output'])}"

    def _arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        if called := arguments.get("parenthesized"):
            return f"({', '.join(map(self.text, called['inputs']))}) -> {self.text(called['output'])}"
        angled = arguments["angle_bracketed"]
        each = [self.text(argument) for argument in angled["args"] if "lifetime" not in argument]
        for constraint in angled["constraints"]:
            ((kind, inner),) = constraint["binding"].items()
            each.append(
                constraint["name"] + (f" = {self.text(inner)}" if kind == "equality" else f": {self.bounds(inner)}")
            )
        return f"<{', '.join(each)}>" if each else ""
