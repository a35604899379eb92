"""Lists the keys of the configuration, the policy, the file of tokens and the chart.

`tenured check-config` names the keys of a table when it meets an unknown one. So wrong files reveal all tables.
"""

import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import yaml

from common import BIN_DIR, NEVER, ROOT, output

UNKNOWN = "z" * 20
VALUES = {"a boolean": "true", "a number": "1", "a text": '"x"', "a list of texts": '["x"]'}
BASE = 'node_id = 1\ndata_dir = "data"\n'
SECURITY = (
    'security.cluster = "c"\nsecurity.ca = "ca.pem"\nsecurity.cert = "member-1.pem"\nsecurity.key = "member-1.key"\n'
)
# These examples show that sections need no further keys, and have the values that only a later check knows.
CONFIGURATIONS = [
    'log_level = "info,tenure_server::write=debug"',
    'bootstrap = true; members = [{ node_id = 1, peer = "127.0.0.1:7401" }]',
    'insecure = true; listen.client = "0.0.0.0:1"; advertise.client = "a.example:1"',
    'kube.expired_holder = "auto"',
    'raft.round_trip = "100ms"',
    'kube.expired_holder = "keep"',
    'kube.expired_holder = "clear"',
    'limits = { min_duration = "100ms", max_duration = "1h" }; snapshot.log_bytes = "64MiB"',
    'backup.to = "backups"',
    'backup = { to = "s3://bucket/folder", every = "24h", keep = 1 }',
    "autopilot.enabled = true",
    'tracing.endpoint = "http://127.0.0.1:4318"',
    'console.urls = ["https://a.example"]',
]
SECURED = [
    'security.audit.file = "audit.log"',
    "security.http = {}",
    'security.client.jwt = [{ issuer = "https://a.example", audience = "a", jwks = "https://a.example/keys" }]',
]
VERBS = "* acquire get list watch history put delete revoke"
CLUSTER_VERBS = "* status members metrics reflection backup configure"
POLICIES = [
    *(f'role = [{{ name = "r", allow = [{{ namespaces = ["a*"], verbs = ["{verb}"] }}] }}]' for verb in VERBS.split()),
    *(f'role = [{{ name = "r", allow = [{{ cluster = ["{verb}"] }}] }}]' for verb in CLUSTER_VERBS.split()),
    'role = [{ name = "r", allow = [{ namespaces = ["{user}"], names = ["{user}"], holders = ["{user}"], '
    'verbs = ["acquire"] }] }]; grant = [{ role = "r", to = ["user:a*", "group:b"] }]',
    'role = [{ name = "r", allow = [{ cluster = ["status"] }] }]; grant = [{ role = "r", to = ["user:a"] }]; '
    'quota.default.leases = 1; quota."group:b".leases = 1; quota."namespace:a".leases = 1',
]


def facts() -> Iterator[str]:
    """Yields the facts of all files."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        output(BIN_DIR / "tenured", "cert", "init", "--dir", folder)
        output(BIN_DIR / "tenured", "cert", "member", "--dir", folder, "--cluster", "c", "1")

        def complaint(configuration: str, other: str = "") -> str:
            (folder / "tenured.toml").write_text(configuration.replace("; ", "\n"))
            (folder / "other.toml").write_text(other.replace("; ", "\n"))
            command = [str(BIN_DIR / "tenured"), "check-config", "--config", "tenured.toml"]
            done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=NEVER)
            return (done.stderr or "refused") if done.returncode else ""

        def beside(key: str) -> Callable[[str], str]:
            return lambda text: complaint(f'{BASE}{SECURITY}security.client.{key} = "other.toml"', text)

        for file, check in {"configuration": complaint, "policy": beside("policy"), "tokens": beside("tokens")}.items():
            yield from (f"{file}: {fact}" for fact in _table(check, "", "%s"))
        examples = {text: complaint(BASE + text) for text in CONFIGURATIONS}
        examples |= {text: complaint(BASE + SECURITY + text) for text in SECURED}
        examples |= {text: beside("policy")(text) for text in POLICIES}
    if refused := [f"{text}\n{complaint}" for text, complaint in examples.items() if complaint]:
        raise RuntimeError("tenured refuses these examples:\n" + "".join(refused))
    yield from (f"tenured takes: {text}" for text in examples)
    yield from _chart("chart: ", yaml.safe_load((ROOT / "packaging/helm/tenure/values.yaml").read_text()))


def _keys(complaint: str) -> list[str]:
    known = re.search(r"the keys known here are (.*)", complaint)
    return known[1].split(", ") if known else []


def _table(check: Callable[[str], str], path: str, frame: str) -> Iterator[str]:
    """Yields the facts of the table whose content stands at the `%s` of a frame."""
    for key in _keys(check(frame % f"{UNKNOWN} = 1")):
        for suffix, shape in {".": "{ %s }", "[].": "[{ %s }]", ".NAME.": '{ "user:a" = { %s } }'}.items():
            inner = frame % f"{key} = {shape}"
            complaint = check(inner % f"{UNKNOWN} = 1")
            if _keys(complaint) and UNKNOWN in complaint:
                yield from _table(check, path + key + suffix, inner)
                break
        else:
            yield f"{path}{key} is a key"
            for kind, value in VALUES.items():
                complaint = check(frame % f"{key} = {value}")
                if "invalid type" not in complaint and "wanted " not in complaint:
                    yield f"{path}{key} takes {kind}"
                if "unknown variant" in complaint:
                    choices = re.findall(r"`(\w+)`", complaint.split("expected")[1])
                    yield from (f'{path}{key} takes "{choice}"' for choice in choices)


def _chart(path: str, values: dict[str, Any]) -> Iterator[str]:
    for key, value in values.items():
        yield f"{path}{key} is a key"
        if isinstance(value, dict):
            yield from _chart(f"{path}{key}.", value)
