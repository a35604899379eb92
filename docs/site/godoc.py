"""Makes the reference of the SDK for Go from the text of go doc, with a heading for each declaration."""

import re
import textwrap

from places import ROOT, output

# A declaration begins at the margin, and may go on in lines that begin with a tab or a bracket. Its comment follows.
ENTRY = re.compile(
    r"^(?P<section>[A-Z]+)$|^(?P<code>(?:const|var|func|type) .*\n(?:\n*[\t)}].*\n)*)(?P<comment>(?:    .*\n|\n)*)",
    re.MULTILINE,
)


def heading(code: str) -> str:
    """Returns the heading of a declaration. Constructors and methods stand below their type."""
    if method := re.match(r"func \(\w+ \*?(\w+)[^)]*\) (\w+)", code):
        return f"### {method[1]}.{method[2]}"
    if named := re.match(r"(\w+) (\w+)", code):
        return f"## type {named[2]}" if named[1] == "type" else f"### {named[1]} {named[2]}"
    return ""


def reference() -> str:
    text = output("go", "doc", "-all", cwd=ROOT / "sdk/go")
    clause, _, introduction = ENTRY.split(text, maxsplit=1)[0].partition("\n")
    parts = ["# Go API reference", f"```go\n{clause}\n```", prose(introduction)]
    for entry in ENTRY.finditer(text):
        if entry["code"]:
            parts += [heading(entry["code"]), f"```go\n{entry['code'].expandtabs(4)}```", prose(entry["comment"])]
        elif entry["section"] != "TYPES":
            parts.append(f"## {entry['section'].capitalize()}")
    return "\n\n".join(filter(None, parts)) + "\n"


def prose(comment: str) -> str:
    """Returns a comment as Markdown, in which the star of a pointer would begin an emphasis."""
    return re.sub(r"\*[A-Z]\w*", r"`\g<0>`", textwrap.dedent(comment).strip())
