"""Builds the manual as a site."""

import argparse
import shutil
import sys

import commands
import pages
import protos
import sdks
import settings
from places import DOCS, HTML, PAGES, WORK, output

BEGIN, END = "[//]: # (docs/site/build generates this part)\n\n", "\n[//]: # (end)"


def keep_current(name: str, generated: str, may_write: bool) -> None:
    """Compares the generated part of a page with the code, or writes it."""
    before, _, rest = (DOCS / name).read_text().partition(BEGIN)
    present, end, after = rest.partition(END)
    if not end:
        sys.exit(f"docs/{name} needs the lines {BEGIN.strip()} and {END.strip()}")
    if present != generated:
        if not may_write:
            sys.exit(f"docs/{name} differs from the code: run docs/site/build --update")
        (DOCS / name).write_text(before + BEGIN + generated + END + after)


def main() -> None:
    parser = argparse.ArgumentParser(prog="docs/site/build", description=__doc__)
    parser.add_argument("--update", action="store_true", help="write the generated parts of pages in docs/")
    parser.add_argument("--no-cargo", action="store_true", help="use existing binaries, and skip the Rust API docs")
    args = parser.parse_args()
    if not args.no_cargo:
        output("cargo", "build", "--locked", "--bin=tenure", "--bin=tenured")
    keep_current("cli.md", commands.table(), args.update)
    keep_current("configuration.md", settings.reference(settings.source()), args.update)
    keep_current("grpc-reference.md", protos.reference(), args.update)
    keep_current("grpc.md", f"```python\n{(DOCS / 'examples/grpcio/holder.py').read_text()}```\n", args.update)

    for folder in (PAGES, HTML):
        shutil.rmtree(folder, ignore_errors=True)
    pages.copy_all()
    for program in ("tenure", "tenured"):
        (PAGES / f"{program}.md").write_text(commands.reference(program))
    sdks.write_pages(not args.no_cargo)
    shutil.copy(DOCS / "site/zensical.toml", WORK)
    shutil.copy(DOCS / "site/style.css", PAGES)
    output(WORK / "venv/bin/zensical", "build", "--clean", cwd=WORK)
    sdks.add_sites(not args.no_cargo)
    print(f"The site is built. To read it: python3 -m http.server --bind 127.0.0.1 --directory {HTML}")


if __name__ == "__main__":
    main()
