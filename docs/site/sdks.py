"""Makes the reference of each SDK with the tool of its language."""

import shutil
import sys

import godoc
from places import HTML, PAGES, ROOT, WORK, output


def write_pages(with_rust: bool) -> None:
    """Writes the references that are pages of the site, and the page that leads to all."""
    types = (ROOT / "sdk/js/index.d.ts").read_text()
    rust = "[Rust](rust/tenure_client/index.html) (rustdoc)" if with_rust else "Rust: `cargo doc -p tenure-client`"
    pages = {
        "go": godoc.reference(),
        "js": f"# JavaScript API reference\n\n````typescript\n{types}````\n",
        "references": f"# API references\n\n- {rust}\n- [Python](python/tenure.html) (pdoc)\n"
        "- [Go](go.md) (go doc)\n- [JavaScript](js.md) (TypeScript declarations)\n"
        "- [Java](java/dev/tenure/package-summary.html) (Javadoc)\n",
    }
    (PAGES / "api").mkdir()
    for name, text in pages.items():
        (PAGES / f"api/{name}.md").write_text(text)


def add_sites(with_rust: bool) -> None:
    """Adds the references that bring their own HTML."""
    # pdoc warns of each key that a TypedDict inherits.
    pdoc = [sys.executable, "-W", "ignore:Cannot determine where", "-m", "pdoc"]
    output(*pdoc, "-o", HTML / "api/python", "tenure", cwd=ROOT / "sdk/python/src")
    options = [
        "-quiet",
        "-notimestamp",
        "-Xdoclint:none",
        "-encoding",
        "UTF-8",
        "-sourcepath",
        "sdk/java/src/main/java",
    ]
    output("javadoc", *options, "-d", HTML / "api/java", "dev.tenure", "dev.tenure.testing")
    if with_rust:
        # The usual folder may have the documentation of other crates, and of private items.
        output("cargo", "doc", "--locked", "--no-deps", "--package=tenure-client", "--target-dir", WORK / "cargo")
        shutil.copytree(WORK / "cargo/doc", HTML / "api/rust")
