"""Copies the pages of the repository for the site, with the files that they link to.

A paragraph that only links to programs, under the names of their languages, becomes tabs with those programs.
"""

import os
import re
import shutil
import sys
import textwrap
from pathlib import Path

from places import DOCS, PAGES, ROOT

OUTSIDE = {
    "ARCHITECTURE.md": "contributing/architecture.md",
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "contributing/rules.md",
    "SECURITY.md": "contributing/vulnerabilities.md",
    "sdk-tests/README.md": "contributing/sdk-tests.md",
    "client/README.md": "sdk/rust.md",
    "proto/README.md": "sdk/rust-proto.md",
    **{f"sdk/{name}/README.md": f"sdk/{name}.md" for name in ("go", "java", "js", "python")},
}
# The site has these pages in the place of those that lead to them.
ENTRANCES = {"README.md": "README.md", "sdk/README.md": "sdks.md"}
PROGRAM = r"\[(Python|Go|Rust)\]\(([^)]+\.(?:py|go|rs))\)"
# Browsers would download these files, and not show them.
SOURCES = {"", ".go", ".proto", ".py", ".rs", ".service", ".sh", ".sql", ".toml", ".ts"}


def place(file: Path) -> Path:
    """Returns where the site has a file of the repository."""
    name = str(file.relative_to(ROOT))
    path = (OUTSIDE | ENTRANCES).get(name) or (name[5:] if file.is_relative_to(DOCS) else f"files/{name.lstrip('.')}")
    is_text = file.suffix in SOURCES or (file.suffix == ".md" and path.startswith("files/"))
    return PAGES / (f"{path}.txt" if is_text else path)


def converted(page: Path) -> str:
    def linked(path: str) -> Path:
        file = (page.parent / path).resolve()
        if not file.is_file():
            sys.exit(f"{page.relative_to(ROOT)} links to {path}, which is not a file: correct the link")
        return file

    def tabs(found: re.Match[str]) -> str:
        return "\n".join(
            f'=== "{name}"\n\n' + textwrap.indent(f"```{name.lower()}\n{linked(path).read_text()}```\n", "    ")
            for name, path in re.findall(PROGRAM, found[0])
        )

    def link(found: re.Match[str]) -> str:
        if not found[1]:
            return found[0]
        file = linked(found[1])
        if (copy := place(file)).suffix != ".md":
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, copy)
        return f"]({os.path.relpath(copy, place(page).parent)}"

    text = re.sub(rf"(?m)^{PROGRAM}(, {PROGRAM})+$", tabs, page.read_text())
    text = re.sub(r"(?s)```.*?```|\]\((?!\w+:)([^)#]+)", link, text)
    # Markdown does not know the attributes of rustdoc, and would take such a block for prose.
    text = re.sub(r"```rust,[\w,]+", "```rust", text)
    # The highlighter takes lines without a prompt for output.
    text = re.sub(r"```console\n(?!\$ )", "```bash\n", text)
    if page == DOCS / "cli.md":
        text = re.sub(r"(?m)^\| `(tenure .*?)`", lambda it: f"| [`{it[1]}`](tenure.md#{it[1].replace(' ', '-')})", text)
    return text


def copy_all() -> None:
    for page in {*DOCS.rglob("*.md"), *(ROOT / name for name in OUTSIDE)}:
        place(page).parent.mkdir(parents=True, exist_ok=True)
        place(page).write_text(converted(page))
