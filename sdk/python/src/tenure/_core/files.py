"""Files of credentials as editors and shells save them. No error quotes a file, or a secret in place of its path."""

from __future__ import annotations

import os
import re
from typing import NamedTuple, Union

FilePath = Union[str, "os.PathLike[str]"]

# The greatest size of a file, which ends the reading of a device or of the wrong file.
MAX_BYTES = 64 << 20


class InMemory(NamedTuple):
    """The content of a file, which the program has given in place of its path."""

    content: bytes

    def __repr__(self) -> str:
        return "InMemory(...)"


Source = Union[FilePath, InMemory]


class Unusable(Exception):
    """A file cannot be used. The message names the option, the cause and what to do."""


def describe(option: str, path: Source) -> str:
    """Returns the words for the file of an option. They leave out a value that may be a key or a token."""
    if isinstance(path, InMemory):
        return f"the option {option}_pem"
    name = os.fsdecode(path)
    is_path = os.path.exists(name) or re.fullmatch(r"[^\n]{1,255}\.\w{1,6}", name)
    return f"the file {name!r} of the option {option}" if is_path else f"the file of the option {option}"


def read(option: str, path: Source) -> bytes:
    """Returns the bytes of a file. Raises Unusable."""
    if isinstance(path, InMemory):
        return path.content
    try:
        with open(path, "rb") as file:
            content = file.read(MAX_BYTES + 1)
    except (OSError, ValueError) as error:
        cause = getattr(error, "strerror", None) or "its name is not valid"
    else:
        if len(content) <= MAX_BYTES:
            return content
        cause = f"it has more than {MAX_BYTES >> 20} MiB"
    # The error of the system has the path, so it must not become the context of this one.
    raise Unusable(f"{describe(option, path)} cannot be read: {cause}; pass the path of a file, not its content")


def text(option: str, path: Source, content: bytes) -> str:
    """Returns the text of a file in UTF-8, with or without a byte order mark. Raises Unusable."""
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise Unusable(f"{describe(option, path)} is not UTF-8 text; save it as UTF-8") from None


def token(path: Source, content: bytes) -> str:
    """Returns the bearer token in a file, which may be empty. Raises Unusable."""
    word = text("token_file", path, content).strip()
    if not re.fullmatch("[!-~]*", word):
        raise Unusable(f"{describe('token_file', path)} must contain a token, which is one word of ASCII")
    return word


def tidy_pem(option: str, path: Source, content: bytes) -> bytes:
    """Returns PEM without indentation and empty lines, and with a line break between files that were joined.

    Raises Unusable if a block is incomplete, because OpenSSL would silently skip some of those.
    """
    separated = re.sub("(-----END [^-\r\n]*-----)", "\\1\n", text(option, path, content))
    lines = (line.strip(" \t\ufeff") for line in re.split("[\r\n]", separated))
    tidy = "".join(f"{line}\n" for line in lines if line)
    markers = "".join(re.findall("(?m)^-----(BEGIN|END) [^-]*-----$", tidy))
    if "\0" in tidy or not re.fullmatch("(BEGINEND)*", markers):
        raise Unusable(f"{describe(option, path)} is damaged; it must have complete PEM blocks in UTF-8")
    return tidy.encode()
