"""The section `tenure` of Patroni's configuration."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from ... import Client, Misuse

DEFAULT_NAMESPACE = "patroni"
# The keys that are options of the client, with their names there.
_OPTIONS = {
    "cacert": "ca",
    "cert": "cert",
    "key": "key",
    "token": "token",
    "token_file": "token_file",
    "lease_namespace": "namespace",
    "discovery": "discovery",
}
_KEYS = ("hosts", "protocol", *_OPTIONS)
_ADDED_BY_PATRONI = ("namespace", "name", "scope", "loop_wait", "patronictl", "ttl", "retry_timeout")
# Patroni has a fixed list of the keys that it takes from the environment.
_VARIABLE_PREFIX = "PATRONI_TENURE_"
_FROM_VARIABLES = ("hosts", "protocol", "cacert", "cert", "key", "token", "namespace")
# Each call has a shorter limit of its own, from `retry_timeout`.
_REQUEST_TIMEOUT = 3600


def own_keys(section: object) -> dict[str, Any]:
    """Returns what the user has written into the section. Raises Misuse if that is no mapping."""
    if not isinstance(section, Mapping):
        raise Misuse("it is missing, or has no keys such as hosts")
    return {key: value for key, value in section.items() if key not in _ADDED_BY_PATRONI}


def ignored_variables() -> list[str]:
    """Returns a warning for each variable of the environment that looks like a key of the section, but is none.

    They stay without effect: a node that began to heed one would leave the namespace of the others.
    """
    warnings = []
    for variable in sorted(os.environ):
        key = variable.removeprefix(_VARIABLE_PREFIX).lower()
        if variable.startswith(_VARIABLE_PREFIX) and key not in _FROM_VARIABLES:
            advice = f"only the tenure section of the file can set {key}" if key in _KEYS else "there is no such key"
            warnings.append(f"the variable {variable} has no effect; {advice}")
    return warnings


def client_of(section: Mapping[str, Any]) -> Client:
    """Returns a client, and sends nothing. Raises Misuse if the section is wrong."""
    for key, value in own_keys(section).items():
        if key not in _KEYS:
            raise Misuse(f"the key {key!r} is unknown; the keys are {', '.join(_KEYS)}")
        if key != "hosts" and not isinstance(value, bool if key == "discovery" else str):
            raise Misuse(f"{key} must be {'true or false' if key == 'discovery' else 'a string'}")
    hosts = section.get("hosts")
    if isinstance(hosts, str):
        hosts = hosts.split(",")
    if not (hosts and isinstance(hosts, list) and all(isinstance(host, str) and host.strip() for host in hosts)):
        raise Misuse("hosts must list the HTTP APIs of the replicas, such as [tenure-1:7403, tenure-2:7403]")
    if section.get("protocol", "http") not in ("http", "https"):
        raise Misuse("protocol must be http or https")
    scheme = section["protocol"] + "://" if "protocol" in section else ""
    options: dict[str, Any] = {"namespace": DEFAULT_NAMESPACE, "request_timeout": _REQUEST_TIMEOUT}
    options.update((name, section[key]) for key, name in _OPTIONS.items() if key in section)
    return Client([("" if "://" in host else scheme) + host.strip() for host in hosts], **options)
