"""Lists the commands, arguments and flags of `tenure` and `tenured`, as their help shows them."""

import re
from collections.abc import Iterator

from common import BIN_DIR, closed, output

_ENTRY = re.compile(r"^ {2,6}(?=[-<\[a-z])(\S.*?)(?: {2,}|\n)(.*?)(?=^ {2,6}\S|\Z)", re.MULTILINE | re.DOTALL)


def facts() -> Iterator[str]:
    """Yields the facts of both programs."""
    yield from _command(["tenure"])
    yield from _command(["tenured"])


def _command(words: list[str]) -> Iterator[str]:
    command = " ".join(words)
    help_ = output(BIN_DIR / words[0], *words[1:], "-h", env={"COLUMNS": "100", "NO_COLOR": "1"})
    usage = help_.split("Usage: ")[1].split("\n")[0]
    yield closed(f"{command} requires", re.findall(r"--[\w-]+", re.sub(r"\[.*?\]", "", usage)))
    required = []
    for title, section in re.findall(r"^([A-Z][\w ]*):\n((?: .*\n)+)", help_, re.MULTILINE):
        if title.startswith(("Example", "Exit code")):
            continue
        for at, (head, text) in enumerate(_ENTRY.findall(section)):
            if head.startswith("-"):
                yield from _flag(command, head, text)
            elif head.startswith(("<", "[")):
                yield from _value(f"{command} argument {at + 1}", text)
                yield f"{command} argument {at + 1} is {head.strip('<>[].')}"
                if head.endswith("..."):
                    yield f"{command} argument {at + 1} can be repeated"
                required += [str(at + 1)] * head.startswith("<")
            elif title.startswith("Commands") and head != "help":
                yield from _command([*words, head])
    yield closed(f"{command} requires the arguments", required)


def _flag(command: str, head: str, text: str) -> Iterator[str]:
    names = re.findall(r"(?<![\w-])--?[\w-]+", head.split("<")[0])
    flag = f"{command} {names[-1]}"
    yield f"{flag} takes {'a value' if '<' in head else 'no value'}"
    yield from (f"{flag} is also {name}" for name in names[:-1])
    yield from _value(flag, text)


def _value(subject: str, text: str) -> Iterator[str]:
    for label, value in re.findall(r"\[(default|env|possible values|alias(?:es)?): (.*?)\]", " ".join(text.split())):
        if label == "default":
            yield f"{subject} has the default {value}"
        elif label == "env":
            yield f"{subject} is also ${value.split('=')[0]}"
        else:
            yield from (
                f"{subject} {'takes' if label == 'possible values' else 'is also'} {it}" for it in value.split(", ")
            )
