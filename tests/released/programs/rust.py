"""Lists the public names and signatures of the published crates, by the paths under which programs import them."""

from collections.abc import Iterator

import rustdoc
from common import closed
from rust_types import Json, Types

# The mark of a fact about a hidden item. Such an item is no promise, but it can keep the promise of an earlier release.
HIDDEN = "hidden "
# The README of this crate says that its messages gain fields, and that only replicas may rely on this module.
GENERATED, PEER = "tenure_proto", "tenure_proto::peer"
# The compiler implements these traits by itself, and programs do not rely on them.
INCIDENTAL = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin", "UnwindSafe"}


def facts() -> Iterator[str]:
    """Yields the facts of all crates."""
    without_features: set[str] = set()
    for feature, crate in rustdoc.crates():
        root = crate["index"][str(crate["root"])]
        for fact in _Crate(crate).item(root["name"], root):
            if feature:
                # The listing has a fact once, unless it needs the feature.
                is_promise = fact not in without_features and not fact.startswith(HIDDEN)
                yield f"{'' if is_promise else HIDDEN}[{feature}] {fact.removeprefix(HIDDEN)}"
            else:
                without_features.add(fact)
                yield fact


def _is_hidden(item: Json) -> bool:
    return any("doc(hidden)" in str(attribute) for attribute in item["attrs"])


def _marked(item: Json, found: Iterator[str]) -> Iterator[str]:
    return (HIDDEN + fact.removeprefix(HIDDEN) for fact in found) if _is_hidden(item) else found


class _Crate:
    def __init__(self, crate: Json) -> None:
        self._index, self._types = crate["index"], Types(crate)

    def item(self, path: str, item: Json) -> Iterator[str]:
        return _marked(item, self._item(path, item)) if path != PEER else iter(())

    def _items(self, ids: list[int | None]) -> list[Json]:
        return [self._index[str(id_)] for id_ in ids if str(id_) in self._index]

    def _members(self, path: str, ids: list[int | None]) -> Iterator[str]:
        for member in self._items(ids):
            if "use" in member["inner"]:
                yield from _marked(member, self._use(path, member["inner"]["use"]))
            else:
                yield from self.item(f"{path}::{member['name']}", member)

    def _use(self, module: str, use: Json) -> Iterator[str]:
        target = self._index.get(str(use["id"]))
        if target is None or target["crate_id"] != 0:
            name = "*" if use["is_glob"] else use["name"]
            yield f"{module}::{name} is {self._types.name({'id': use['id'], 'path': use['source'], 'args': None})}"
        elif use["is_glob"]:
            (inner,) = target["inner"].values()
            yield from self._members(module, inner.get("items") or inner.get("variants", []))
        else:
            yield from self.item(f"{module}::{use['name']}", target)

    def _item(self, path: str, item: Json) -> Iterator[str]:
        ((kind, inner),) = item["inner"].items()
        types = self._types
        is_closed = "non_exhaustive" not in item["attrs"] and not path.startswith(GENERATED)
        match kind:
            case "module":
                yield from self._members(path, inner["items"])
            case "function":
                yield f"{path}{types.function(inner)}"
                if inner["header"]["is_const"]:
                    yield f"{path} is const"
            case "constant" | "static" | "assoc_const":
                yield f"{path}: {types.text(inner['type'])}"
            case "struct_field":
                yield f"{path}: {types.text(inner)}"
            case "type_alias" | "assoc_type":
                bounds = f": {types.bounds(inner['bounds'])}" if inner.get("bounds") else ""
                value = f" = {types.text(inner['type'])}" if inner["type"] else ""
                yield f"{path}{types.generics(inner['generics'])} is a type{bounds}{value}"
            case "struct" | "variant":
                yield f"{path}{types.generics(inner['generics']) if kind == 'struct' else ''} is a {kind}"
                if discriminant := inner.get("discriminant"):
                    yield f"{path} = {discriminant['value']}"
                yield from self._fields(path, inner["kind"], is_closed)
            case "enum":
                yield f"{path}{types.generics(inner['generics'])} is an enum"
                yield from self._members(path, inner["variants"])
                if is_closed:
                    yield closed(f"{path} has the variants", (it["name"] for it in self._items(inner["variants"])))
            case "trait":
                yield from self._trait(path, inner)
            case _:
                yield f"{path} is a {kind}"
        if kind in ("struct", "enum"):
            for implementation in self._items(inner["impls"]):
                yield from _marked(implementation, self._implementation(path, implementation["inner"]["impl"]))

    def _fields(self, path: str, shape: Json, is_closed: bool) -> Iterator[str]:
        inner = [] if isinstance(shape, str) else next(iter(shape.values()))
        ids, has_private = (
            (inner, None in inner) if isinstance(inner, list) else (inner["fields"], inner["has_stripped_fields"])
        )
        yield from self._members(path, ids)
        if is_closed and not has_private:
            yield closed(f"{path} has the fields", (field["name"] for field in self._items(ids)))

    def _trait(self, path: str, trait: Json) -> Iterator[str]:
        generics, bounds = self._types.generics(trait["generics"]), self._types.bounds(trait["bounds"])
        yield f"{path}{generics} is a trait: {bounds}".strip()
        if trait["is_dyn_compatible"]:
            yield f"{path} can be dyn"
        yield from self._members(path, trait["items"])

        def is_required(member: Json) -> bool:
            ((kind, inner),) = member["inner"].items()
            return not inner[{"function": "has_body", "assoc_type": "type", "assoc_const": "value"}[kind]]

        if not path.startswith(GENERATED):
            yield closed(f"{path} requires", (it["name"] for it in self._items(trait["items"]) if is_required(it)))

    def _implementation(self, path: str, block: Json) -> Iterator[str]:
        if block["trait"] is None:
            yield from self._members(path, block["items"])
        elif not block["blanket_impl"] and not block["is_negative"]:
            trait = self._types.name(block["trait"])
            if trait not in INCIDENTAL:
                subject = f"{path}: {trait} for {self._types.text(block['for'])}"
                yield subject
                yield from self._members(
                    subject, [it["id"] for it in self._items(block["items"]) if "assoc_type" in it["inner"]]
                )
