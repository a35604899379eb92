"""Lists the public names and signatures of the SDKs for Python, Go, JavaScript and Java."""

import json
import re
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import griffe

from common import ROOT, closed, output

SDK = ROOT / "sdk"


def python() -> Iterator[str]:
    """Yields what griffe finds in the package, and the extras and entry points of its wheel."""
    project = tomllib.loads((SDK / "python/pyproject.toml").read_text())["project"]
    yield f"the package is {project['name']}, for Python {project['requires-python']}"
    yield from (f"the extra {name}" for name in project["optional-dependencies"])
    yield from (f"the entry point {group} {name}" for group, names in project["entry-points"].items() for name in names)
    package = griffe.load("tenure", search_paths=[SDK / "python/src"], resolve_aliases=True, allow_inspection=False)
    yield from _python_item("tenure", package)


def _python_item(path: str, item: Any) -> Iterator[str]:
    """Yields the facts of an object of griffe, or of an alias that stands for one."""
    if item.is_module:
        for name, member in item.members.items():
            is_submodule = not member.is_alias and member.is_module
            if member.is_public or (is_submodule and not name.startswith("_")):
                yield from _python_item(f"{path}.{name}", member)
    elif item.is_class:
        yield f"{path} is a class"
        ancestors = [item, *item.mro()]
        bases = {str(base).split("[")[0] for ancestor in ancestors for base in ancestor.bases}
        yield from (f"{path} is a subclass of {base}" for base in bases if not base.startswith("_"))
        for name, member in item.all_members.items():
            if not name.startswith("_") or name.endswith("__"):
                yield from _python_item(f"{path}.{name}", member)
    elif item.is_function:
        yield from _python_function(path, item)
    else:
        yield f"{path} is an attribute"
        if item.annotation:
            yield f"{path}: {item.annotation}"


def _python_function(path: str, function: griffe.Function) -> Iterator[str]:
    # Only the SDK can call a constructor that takes its inner parts.
    if function.name == "__init__" and {"BaseClient", "Hold"} & {str(it.annotation) for it in function.parameters}:
        return
    labels = sorted(function.labels & {"async", "classmethod", "staticmethod"})
    yield f"{path}() -> {function.returns} {' '.join(labels)}".strip()
    required = []
    for at, parameter in enumerate(function.parameters):
        kind = parameter.kind.value
        if parameter.name in ("self", "cls"):
            continue
        if kind.startswith("variadic"):
            yield f"{path}({kind}: {parameter.annotation})"
            continue
        name = parameter.name if "keyword" in kind else f"#{at}"
        yield from (f"{path}({name}: {choice})" for choice in _split(str(parameter.annotation), "|"))
        if "positional" in kind:
            yield f"{path}({name}) is at position {at}"
        if parameter.default is None:
            required.append(name)
        else:
            yield f"{path}({name}={parameter.default})"
    yield closed(f"{path}() requires", required)


def go() -> Iterator[str]:
    """Yields what go/types finds in the package."""
    yield "the module is " + output("go", "list", "-m", cwd=SDK / "go").strip()
    yield from output("go", "run", Path(__file__).parent / "go_names/main.go", cwd=SDK / "go").splitlines()


def java() -> Iterator[str]:
    """Yields what javap prints of the public classes."""
    with tempfile.TemporaryDirectory() as classes:
        sources = (SDK / "java/src/main").rglob("*.java")
        output("javac", "-J-XX:TieredStopAtLevel=1", "--release", "17", "-encoding", "UTF-8", "-d", classes, *sources)
        listing = output("javap", "-protected", "-constants", *Path(classes).rglob("*.class"))
    declarations = re.findall(r"^public (.*?)(class|interface) ([\w.$]+)(.*) \{\n((?:  .*\n)*)", listing, re.MULTILINE)
    public = {name for _, _, name, _, _ in declarations}
    for modifiers, kind, name, supertypes, body in declarations:
        if name.split("$")[0] not in public:
            continue
        yield f"{name} is a public {kind}"
        yield closed(f"{name} has the modifiers", modifiers.split())
        yield from (f"{name} is a {other}" for other in re.findall(r"\w+(?:\.[\w$]+)+(?:<.*?>+)?", supertypes))
        members = [re.sub(r"\b(synchronized|volatile) ", "", line.strip(" ;")) for line in body.splitlines()]
        yield from (f"{name}: {re.sub(r'abstract |default ', '', member)}" for member in members)
        abstract = (member.split("(")[0].split()[-1] for member in members if "abstract " in member)
        yield closed(f"{name} requires", abstract)


_JS_EXPORTS = """
for (const [name, value] of Object.entries(await import('./index.js'))) {
  console.log(`${name} is exported`);
  for (let type = value.prototype; type && type !== Object.prototype; type = Object.getPrototypeOf(type)) {
    for (const member of Object.getOwnPropertyNames(type)) console.log(`${name}.${member} is exported`);
  }
}
"""


def javascript() -> Iterator[str]:
    """Yields the declarations of index.d.ts, and which of them Node.js finds in the module."""
    package = json.loads((SDK / "js/package.json").read_text())
    yield f"the package is {package['name']}, for Node.js {package['engines']['node']}"
    yield from (f"the package exports {path}" for path in package["exports"])
    exported = set(output("node", "--input-type=module", "--eval", _JS_EXPORTS, cwd=SDK / "js").splitlines())
    text = re.sub(r"/\*.*?\*/|//[^\n]*", "", (SDK / "js" / package["types"]).read_text(), flags=re.DOTALL)
    declared = set()
    for statement in filter(None, (" ".join(part.split()) for part in re.split(r"(?m)^export ", text))):
        if block := re.fullmatch(r"(interface|class) (\w+)([^{]*)\{(.*)\}", statement):
            kind, name, bases, body = block.groups()
            yield f"{name} is a{'n' * (kind == 'interface')} {kind}"
            yield from (f"{name} extends {base}" for base in re.findall(r"\w+", bases) if base != "extends")
            members = [member.removeprefix("readonly ") for member in _split(body, ";")]
            declared |= {name, *(f"{name}.{re.split(r'[^A-Za-z0-9]', member)[0]}" for member in members)}
            for member in members:
                yield from _js_member(f"{name}.", member)
            # Programs make the objects whose members are all optional, and only read the others.
            if all(re.match(r"\w+\?", member) for member in members):
                yield f"{name} requires no member"
        else:
            member = re.sub(r"^(function|const|type) ", "", statement).rstrip(";")
            declared.add(re.split(r"\W", member)[0])
            yield from _js_member("", member)
    yield from (fact for fact in exported if fact.split()[0] in declared)


def _js_member(owner: str, member: str) -> Iterator[str]:
    if method := re.match(r"([\w .\[\]]+)[<(]", member):
        name = owner + method[1]
        signature, *result = _split(member, ":")
        parameters = _split(signature[signature.index("(") + 1 : -1], ",")
        yield f"{name}(): {': '.join(result) or 'void'}"
        for at, parameter in enumerate(parameters):
            yield from (f"{name}(#{at}: {choice})" for choice in _split(parameter.split(":", 1)[1], "|"))
        yield closed(f"{name}() requires", (f"#{at}" for at, it in enumerate(parameters) if re.match(r"\w+:", it)))
    else:
        name, type_ = re.split(r"\s*[:=]\s*", member, maxsplit=1)
        yield from (f"{owner}{name}: {choice}" for choice in _split(type_, "|"))


def _split(text: str, separator: str) -> list[str]:
    """Splits a text at the separators that are outside of all brackets."""
    parts, depth = [""], 0
    for before, character in zip(" " + text, text, strict=False):
        depth += (character in "([{<") - (character in ")]}>" and before + character != "=>")
        if character == separator and depth == 0:
            parts.append("")
        else:
            parts[-1] += character
    return [part.strip() for part in parts if part.strip()]
