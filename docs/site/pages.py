"""Copies the pages of the repository for the site, with the files that they link to.

A paragraph that only links to programs, under the names of their languages, becomes tabs with those programs.
A page with only a title and "This page has moved to" with a link becomes a redirect.
"""

import html
import os
import re
import shutil
import sys
import textwrap
from pathlib import Path

from places import DOCS, HTML, PAGES, ROOT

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
MOVED = re.compile(r"# .+\n+This page has moved to \[(?P<title>[^]]+)\]\((?P<path>[^)#]+)(?P<anchor>#[^)]+|)\)\.\s*")
REDIRECT = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="refresh" content="0; url={url}">
<title>{title}</title>
<p>This page has moved to <a href="{url}">{title}</a>.</p>
</html>
"""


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


def html_file(page: Path) -> Path:
    """Returns the built file for a Markdown page in the repository."""
    path = HTML / place(page).relative_to(PAGES)
    return path.with_name("index.html") if path.name == "README.md" else path.with_suffix(".html")


def moved() -> dict[Path, re.Match[str]]:
    """Returns each page that has moved, with the link to its new location."""
    return {page: link for page in DOCS.rglob("*.md") if (link := MOVED.fullmatch(page.read_text()))}


def write_redirects() -> None:
    """Adds redirects to the built site. Zensical never sees these pages, so they are not in the search index."""
    for page, link in moved().items():
        file = html_file(page)
        target = html_file((page.parent / link["path"]).resolve())
        url = os.path.relpath(target, file.parent) + link["anchor"]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(REDIRECT.format(url=html.escape(url), title=html.escape(link["title"])))


def copy_all() -> None:
    for page in {*DOCS.rglob("*.md"), *(ROOT / name for name in OUTSIDE)} - moved().keys():
        place(page).parent.mkdir(parents=True, exist_ok=True)
        place(page).write_text(converted(page))
