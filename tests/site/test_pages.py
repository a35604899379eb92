"""The links of the manual lead somewhere, and its references follow the code."""

import html
import re
import tomllib
from functools import cache
from pathlib import Path
from urllib.parse import unquote, urlsplit

import assemble
import commands
import help_text
import pytest
import settings
from places import DOCS, HTML, ROOT, output

NAMES = output("git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md").splitlines()
TEXTS = {name: (ROOT / name).read_text() for name in NAMES}


def test_all_packages_have_the_version_of_the_programs() -> None:
    version = commands.help_of("tenure", "--version").split()[1]
    assert commands.help_of("tenured", "--version").split()[1] == version
    for name in [
        "sdk/java/pom.xml",
        "sdk/js/package.json",
        "sdk/python/pyproject.toml",
        "packaging/helm/tenure/Chart.yaml",
    ]:
        assert re.findall(r"\bversion\W+(\d+\.\d+\.\d+)", (ROOT / name).read_text())[0] == version, name
    assert f"## {version}\n" in TEXTS["CHANGELOG.md"] and f"| {version} |" in TEXTS["docs/releases.md"]


@cache
def anchors(page: Path) -> set[str]:
    return set(re.findall(r' id="([^"]*)"', page.read_text()))


def test_links_lead_somewhere_and_to_every_page() -> None:
    # The references of the SDKs, in deeper folders, are up to their tools.
    pages = {*HTML.glob("*.html"), *HTML.glob("*/*.html")} - {HTML / "404.html"}
    broken, reached = [], set()
    for page in pages:
        for link in set(re.findall(r'<[^>]* (?:href|src)="([^"]*)"', page.read_text())):
            if (url := urlsplit(html.unescape(link))).netloc:
                continue
            target = (page.parent / unquote(url.path)).resolve() if url.path else page
            reached |= {target} - {page}
            if not target.exists() or (url.fragment and unquote(url.fragment) not in anchors(target)):
                broken.append(f"{page.relative_to(HTML)}: {link}")
    assert not broken, "\n".join(broken)
    assert len(pages) > 50 and not pages - reached


def test_no_block_of_code_is_shown_as_prose() -> None:
    pages = [*HTML.glob("*.html"), *HTML.glob("*/*.html")]
    assert pages and not [page.name for page in pages if "```" in page.read_text()]


def test_pages_that_programs_name_exist() -> None:
    # The messages and files of releases name these.
    released = "cli configuration errors fencing kubernetes-cluster operations operations/install security"
    folders = ["cli", "client", "cluster-configs", "console", "packaging", "sdk", "server"]
    named = output("git", "grep", "-IohE", r"docs/[a-z/-]+\.md", "--", *folders).split()
    assert not {*named, *(f"docs/{name}.md" for name in released.split())} - TEXTS.keys()


def test_every_page_for_users_is_in_the_navigation_and_the_index() -> None:
    navigation = (DOCS / "site/zensical.toml").read_text()
    pages = {*DOCS.glob("*.md"), *DOCS.glob("operations/*.md"), *DOCS.glob("reference/*.md")}
    for page in pages - {DOCS / "README.md"}:
        name = page.relative_to(DOCS)
        assert f'"{name}"' in navigation and f"({name})" in TEXTS["docs/README.md"], name


def test_the_core_comes_first_and_stays_small() -> None:
    navigation = tomllib.loads((DOCS / "site/zensical.toml").read_text())["project"]["nav"]
    assert [title for tab in navigation[:3] for title in tab] == ["Core", "Operations", "Optional recipes"]
    core = [name for entry in navigation[0]["Core"] for name in entry.values()]
    assert core[:2] == ["README.md", "quick-start.md"] and len(core) <= 12


def test_pages_for_users_leave_no_explanation_to_a_decision_record() -> None:
    pages = [name for name in TEXTS if re.fullmatch(r"docs/(operations/|reference/)?[^/]+", name)]
    assert len(pages) > 50 and not [name for name in pages if "decisions/" in TEXTS[name]]


@pytest.mark.parametrize("language", ["python", "go", "js", "java"])
def test_the_page_of_the_sdks_shows_the_election_that_each_sdk_tests(language: str) -> None:
    program = re.findall(rf"(?s)```{language}\n.*?```", TEXTS[f"sdk/{language}/README.md"])[0]
    assert "scheduler" in program and program in TEXTS["docs/sdks.md"]


@pytest.mark.parametrize("program", ["tenure", "tenured"])
def test_every_command_has_an_example_and_is_in_the_reference(program: str) -> None:
    found = list(commands.below(program))
    assert len(found) > 10 and not [command for command in found if "\nExample" not in commands.help_of(command)]
    assert {command.replace(" ", "-") for command in found} <= anchors(HTML / f"{program}.html")


@pytest.mark.parametrize("program", ["tenure", "tenured"])
def test_the_reference_of_commands_loses_no_word_of_the_help(program: str) -> None:
    for command in commands.below(program):
        text = commands.help_of(command, "--help")
        shown = html.unescape(help_text.as_markdown(command, text))
        # The reference leaves out how to ask for help.
        text = re.sub(r"(?m)^(Options:|  help  .*(\n {7}.*)*|  -h, --help.*(\n {7}.*)*)$|Usage:", "", text)
        assert not set(re.findall(r"[\w-]+", text)) - set(re.findall(r"[\w-]+", shown)), command


def test_the_grpc_reference_has_every_public_call_and_type() -> None:
    source = "".join(file.read_text() for file in (ROOT / "proto/proto/tenure/v1").glob("*.proto"))
    declared = set(re.findall(r"(?m)^ *(?:service|rpc|message|enum) (\w+)", source))
    headings = set(re.findall(r"(?m)^###? (?:\w+\.)?(\w+)$", TEXTS["docs/grpc-reference.md"]))
    assert declared == headings - {"Messages", "Enums"}


@pytest.mark.parametrize(("comment", "advice"), [("", "describe Document.colour"), ("/// A colour.\n", "--update")])
def test_a_new_setting_stops_the_build_until_the_page_has_it(comment: str, advice: str) -> None:
    code = settings.source().replace("struct Document {\n", f"struct Document {{\n{comment}    colour: bool,\n")
    with pytest.raises(SystemExit, match=advice):
        assemble.keep_current("configuration.md", settings.reference(code), may_write=False)
