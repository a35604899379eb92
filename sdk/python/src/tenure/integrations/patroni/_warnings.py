"""The faults of a configuration that Patroni's validator and the client let pass."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import urlsplit

from ..._core import files
from ._section import DEFAULT_NAMESPACE, client_of, ignored_variables
from ._values import MAX_MEMBER_BYTES, MAX_RECORD_BYTES, TooLarge, pack

_DNS_LABEL = re.compile("[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_TOKEN = re.compile("[!-~]+")
_SYSTEM_NAMESPACE = "tenure-system"
# The default ports of a replica for gRPC, for its peers and for metrics.
_OTHER_PORTS = (7400, 7401, 7402)
_MAX_TTL = 24 * 3600


def warnings_of(local: Mapping[str, Any], cached: Mapping[str, Any]) -> Iterator[str]:
    """Takes a file whose section has no error, and the dynamic configuration from the data directory."""
    section = local["tenure"]
    yield from ignored_variables()
    yield from _of_namespace(section)
    yield from _of_credentials(section)
    for url in client_of(section).urls:
        if urlsplit(url).port in _OTHER_PORTS:
            yield f"{url} is probably not a replica's HTTP API, which uses port 7403 by default"
    yield from _of_dynamic("bootstrap.dcs", (local.get("bootstrap") or {}).get("dcs") or {})
    yield from _of_dynamic("the dynamic configuration in the data directory", cached)
    if not _fits({"tags": local.get("tags")}, MAX_MEMBER_BYTES):
        yield f"the tags do not fit into a member key, whose limit is {MAX_MEMBER_BYTES} bytes after compression"


def _of_namespace(section: Mapping[str, Any]) -> Iterator[str]:
    namespace = section.get("lease_namespace", DEFAULT_NAMESPACE)
    if not _DNS_LABEL.fullmatch(namespace):
        yield f"lease_namespace {namespace!r} is invalid; use up to 63 lowercase letters, digits and inner hyphens"
    elif namespace == _SYSTEM_NAMESPACE:
        yield f"lease_namespace {namespace!r} is reserved for the replicas; choose another one"
    if "namespace" in section:
        yield "namespace in the tenure section is Patroni's key prefix; Tenure's namespace is lease_namespace"


def _of_credentials(section: Mapping[str, Any]) -> Iterator[str]:
    if section.get("key") and not section.get("cert"):
        yield "key has no effect without cert"
    if token := section.get("token"):
        if section.get("token_file"):
            yield "token_file has no effect when token is set"
        if not _TOKEN.fullmatch(token.strip()):
            yield "token must be one word of ASCII"
    elif file := section.get("token_file"):
        try:
            if not files.token(file, files.read("token_file", file)):
                yield f"{files.describe('token_file', file)} must contain a token, which is one word of ASCII"
        except files.Unusable as error:
            yield str(error)


def _of_dynamic(name: str, config: Mapping[str, Any]) -> Iterator[str]:
    if not _fits(config, MAX_RECORD_BYTES):
        yield (
            f"{name} does not fit into Tenure, whose limit is {MAX_RECORD_BYTES} bytes after compression; move long "
            "lists such as pg_hba into the file of each node"
        )
    if isinstance(ttl := config.get("ttl"), int) and ttl > _MAX_TTL:
        yield f"{name} has a ttl of {ttl} s, but a lease lasts at most {_MAX_TTL} s"


def _fits(value: object, limit: int) -> bool:
    try:
        pack("", json.dumps(value, separators=(",", ":"), default=str), limit)
    except TooLarge:
        return False
    return True
