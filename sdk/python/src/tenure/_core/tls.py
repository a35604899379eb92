"""The context for TLS, which follows its files. The last good one stays while they are being replaced."""

from __future__ import annotations

import os
import re
import ssl
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import IO

from .._errors import Misuse
from . import files
from .files import FilePath, InMemory, Source, Unusable
from .runtime import log


class Tls:
    """The files of a client for TLS. Each may be None, and `cert` may have the key as well."""

    def __init__(self, ca: Source | None, cert: Source | None, key: Source | None) -> None:
        self._ca, self._cert, self._key = ca, cert, key
        self._context: ssl.SSLContext | None = None
        self._versions: list[object] = []
        self._complaint = ""

    def context(self) -> ssl.SSLContext:
        """Returns the context for a new connection. Raises Misuse if the files have never been usable."""
        versions = [_version(file) for file in (self._ca, self._cert, self._key) if file]
        if self._context is None or versions != self._versions:
            try:
                self._context, self._versions, self._complaint = self._load(), versions, ""
            except Unusable as error:
                if self._context is None:
                    raise Misuse(f"the TLS files cannot be used: {error}") from None
                if str(error) != self._complaint:
                    self._complaint = str(error)
                    log.warning("The previous TLS files stay in use, because %s", error)
        return self._context

    def _load(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        if self._ca:
            with _pem("ca", self._ca, "CERTIFICATE") as ca:
                context.load_verify_locations(ca)
        else:
            context.load_default_certs()
        if self._cert:
            key_option = "key" if self._key else "cert"
            with _pem("cert", self._cert, "CERTIFICATE") as cert:
                with _pem(key_option, self._key or self._cert, "PRIVATE KEY") as key:
                    try:
                        # Without a password, OpenSSL could ask for one at the terminal.
                        context.load_cert_chain(cert, key, "")
                    except ssl.SSLError as error:
                        names = files.describe("cert", self._cert), files.describe(key_option, self._key or self._cert)
                        raise Unusable(f"{names[0]} and {names[1]} are damaged, or do not match: {error}") from None
        return context


def _version(file: Source) -> object:
    if isinstance(file, InMemory):
        return None
    try:
        status = os.stat(file)
    except (OSError, ValueError):
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


@contextmanager
def _pem(option: str, path: Source, label: str) -> Iterator[FilePath]:
    """Yields a path at which OpenSSL finds the tidy form of a file. The file must have a block with this label."""
    content, name = files.read(option, path), files.describe(option, path)
    tidy = files.tidy_pem(option, path, content)
    if not re.search(f"(?m)^-----BEGIN [A-Z0-9 ]*{label}-----$".encode(), tidy):
        raise Unusable(f"{name} has no {label.lower()} in the PEM format; check the option, or convert the file")
    if label == "PRIVATE KEY" and re.search(b"(?m)^(-----BEGIN ENCRYPTED |Proc-Type: *4, *ENCRYPTED)", tidy):
        raise Unusable(f"{name} has an encrypted key; remove its password with `openssl pkey`")
    try:
        # A pipe can be read only once.
        if not isinstance(path, InMemory) and tidy.rstrip() == content.rstrip() and os.path.isfile(path):
            yield path
        else:
            with _scratch_file() as (file, scratch_path):
                file.write(tidy)
                file.flush()
                yield scratch_path
    except OSError as error:
        raise Unusable(f"{name} cannot be loaded: {error}; check that it is complete") from None


@contextmanager
def _scratch_file() -> Iterator[tuple[IO[bytes], str]]:
    """Yields a file that only this user can read, because `ssl` takes no key from memory. On Linux it is on no disk."""
    descriptor = None
    if hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with suppress(OSError):
            descriptor = os.memfd_create("tenure")
    if descriptor is not None:
        with open(descriptor, "wb") as file:
            yield file, f"/proc/self/fd/{descriptor}"
    else:
        with tempfile.TemporaryDirectory() as folder, open(os.path.join(folder, "pem"), "wb") as file:
            yield file, file.name
