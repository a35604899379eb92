"""Files of credentials as editors and shells save them. No error quotes a file, or a secret in place of its path."""

from __future__ import annotations

import os
import re
from typing import NamedTuple, Union

FilePath = Union[str, "os.PathLike[str]"]

# The greatest size of a file, which ends the reading of a device or of the wrong file.
MAX_BYTES = 64 << 20
# Text without a byte order mark gives its encoding away by the zeros of its first character.
_ENCODINGS = {
    "utf-32-le": rb"\xff\xfe\0\0|[\x01-\x7f]\0\0\0",
    "utf-32-be": rb"\0\0\xfe\xff|\0\0\0[\x01-\x7f]",
    "utf-16-le": rb"\xff\xfe|[\x01-\x7f]\0",
    "utf-16-be": rb"\xfe\xff|\0[\x01-\x7f]",
}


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


def text(content: bytes) -> str:
    """Returns the text of a file without byte order marks, and with U+FFFD for what is not text."""
    encoding = next((name for name, beginning in _ENCODINGS.items() if re.match(beginning, content)), "utf-8")
    # `copy a + b` of Windows ends a file with Ctrl-Z.
    return content.decode(encoding, "replace").replace("\ufeff", "").rstrip("\x1a")


def tidy_pem(content: bytes) -> bytes:
    """Returns PEM without indentation and empty lines, and with a line break between files that were joined."""
    lines = re.split("[\r\n]", re.sub("(-----END [^-\r\n]*-----)", "\\1\n", text(content)))
    return "".join(line.strip() + "\n" for line in lines if line.strip()).encode()
