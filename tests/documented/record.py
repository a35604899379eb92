#!/usr/bin/env python3
"""Records the programs, commands and configuration files that the user docs of the latest release show.

The release is the last line of tests/releases. Its record replaces that of the release before.
"""

import posixpath
import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
COMMIT = (ROOT / "tests/releases").read_text().splitlines()[-1].split()[0]
RECORD = HERE / "record"

PAGE = re.compile(r"(client/|sdk/\w+/)?README\.md|docs/(?!contributing/|decisions/).*\.md")
BLOCK = re.compile(r"(?m)^( *)```(\w+).*\n((?:.*\n)*?)\1```$")
# The prose shows commands and flags too.
INLINE = {"inline-commands.txt": r"`(tenured? [^`]+)`", "inline-flags.txt": r"`(--[a-z][a-z-]*)[^`]*`"}
LINK = re.compile(r"\]\(([^):#]+\.(?:go|json|py|rs|service|toml|ya?ml))\)")
# Pages link to these parts of the product too, but users do not copy them.
PRODUCT = ("server/", "packaging/monitoring/", "docker-compose.yml", "docs/openapi.json")
SUFFIXES = {"bash": "sh", "python": "py", "rust": "rs"}


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, encoding="utf-8")


def shown() -> Iterator[tuple[str, str]]:
    """Yields names and contents. A file keeps its path, and the third block of the page a/b is a/b/3.LANGUAGE."""
    paths = git("ls-tree", "-r", "--name-only", COMMIT).splitlines()
    pages = {path: git("show", f"{COMMIT}:{path}") for path in paths if PAGE.fullmatch(path)}
    files = {path for path in paths if re.fullmatch(r"docs/examples/.*\.(go|json|py)", path)}
    for path, page in pages.items():
        files |= {posixpath.normpath(f"{path}/../{link}") for link in LINK.findall(page)}
    for path in sorted(files):
        if not path.startswith(PRODUCT):
            yield path, git("show", f"{COMMIT}:{path}")
    for path, page in pages.items():
        for number, (_, language, code) in enumerate(BLOCK.findall(page), 1):
            if language != "text":
                yield f"{path.removesuffix('.md')}/{number}.{SUFFIXES.get(language, language)}", textwrap.dedent(code)
    prose = BLOCK.sub("", "".join(pages.values()))
    for name, pattern in INLINE.items():
        yield name, "".join(f"{found}\n" for found in sorted({*re.findall(pattern, prose)}))
    yield "COMMIT", f"{COMMIT}\n"


def main() -> None:
    shutil.rmtree(RECORD, ignore_errors=True)
    seen = set()
    for name, content in shown():
        # Several pages may show the same program.
        if content not in seen:
            seen.add(content)
            (RECORD / name).parent.mkdir(parents=True, exist_ok=True)
            (RECORD / name).write_text(content, encoding="utf-8")
    print(f"recorded {len(seen)} files of {COMMIT} in {RECORD}")


if __name__ == "__main__":
    main()
