"""Makes the reference of the configuration from the structs into which the server reads the file."""

import re
import sys
from collections.abc import Iterator

from places import ROOT

STRUCT = re.compile(
    r"#\[serde\(deny_unknown_fields\)\]\n(?:pub\S* )?struct (\w+) \{\n(.*?)^\}", re.DOTALL | re.MULTILINE
)
FIELD = re.compile(r"((?: *///.*\n)*)(?: *#\[.*\n)* *(?:pub\S* )?(\w+): (.*),\n")


def source() -> str:
    return "".join(file.read_text() for file in sorted((ROOT / "server/src/config").rglob("*.rs")))


def reference(code: str) -> str:
    """Returns a list of keys for each section. A key without a comment ends the build."""
    structs = dict(STRUCT.findall(code))
    described: dict[str, str] = {}

    def section(struct: str, path: str, outer: set[str]) -> Iterator[str]:
        if described.setdefault(struct, path) != path:
            yield f"This section has the same keys as `{described[struct]}`."
            return
        own, inherited, sections = {}, [], []
        for comment, key, kind in FIELD.findall(structs[struct]):
            text = " ".join(comment.replace("///", "").split())
            if inner := next((word for word in re.findall(r"\w+", kind) if word in structs), None):
                sections.append((inner, f"{path}.{key}".lstrip("."), kind.startswith("Vec"), text))
            elif text:
                own[key] = text
            elif key in outer:
                inherited.append(f"`{key}`")
            else:
                sys.exit(f"server/src/config: describe {struct}.{key} in a comment, for docs/configuration.md")
        if inherited:
            yield f"{', '.join(inherited)} override the same keys in `{path.rpartition('.')[0]}`."
        yield "\n".join(f"- `{key}`: {text}" for key, text in own.items())
        for inner, name, is_list, text in sections:
            yield f"## `[[{name}]]`" if is_list else f"## `[{name}]`"
            yield text
            yield from section(inner, name, set(own))

    return "\n\n".join(filter(None, ["## Top-level keys", *section("Document", "", set())])) + "\n"
