"""Asks real replicas over HTTP, and lists their routes, their metrics and the reasons of their errors."""

import http.client
import json
import re
import ssl
from collections.abc import Iterator
from typing import Any

from cluster import CALM, Cluster
from secure import SecureCluster

from commands import Shell
from common import NEVER, ROOT, closed
from shapes import fields

LEASE = "/v1/namespaces/default/leases/job"
GROUP = "/apis/coordination.k8s.io/v1"
LEASES = f"{GROUP}/namespaces/default/leases"
OBJECT: dict[str, Any] = {
    "apiVersion": "coordination.k8s.io/v1",
    "kind": "Lease",
    "metadata": {"name": "web", "labels": {"app": "web"}, "annotations": {"owner": "alice"}},
    "spec": {"holderIdentity": "alice", "leaseDurationSeconds": 600, "renewTime": "2026-01-01T00:00:00.000000Z"},
}
DOCUMENTS = "/api /api/v1 /apis /apis/coordination.k8s.io /version /openapi/v3 /healthz /livez /readyz"
PAGES = "/ /healthz /readyz /metrics /ui /ui/cluster /ui/leases /ui/leases/default/job /ui/elections /ui/heartbeats"


class Port:
    """Sends requests to one port, and collects the facts."""

    def __init__(self, name: str, address: str, tls: ssl.SSLContext | None = None) -> None:
        self.facts: list[str] = []
        self._name, self._address, self._tls = name, address, tls

    def send(self, request: str, body: object = None, note: str = "", headers: dict[str, str] | None = None) -> Any:
        """Sends a request such as `GET /`, and returns the document or the text of its answer. A watch has one."""
        method, path = request.split()
        connection = (
            http.client.HTTPSConnection(self._address, timeout=NEVER, context=self._tls)
            if self._tls
            else http.client.HTTPConnection(self._address, timeout=NEVER)
        )
        try:
            sent = {"Content-Type": "application/json"} if body is not None else {}
            connection.request(method, path, None if body is None else json.dumps(body), {**sent, **(headers or {})})
            answer = connection.getresponse()
            text = (answer.readline() if "watch" in path else answer.read()).decode(errors="replace")
        finally:
            connection.close()
        subject = f"{self._name} {request} {note or ' '.join((headers or {}).values())}".strip()
        media_type = answer.getheader("Content-Type", "nothing").split(";")[0]
        self.facts.append(f"{subject}: answers {answer.status} with {media_type}")
        if not media_type.endswith("json"):
            return text
        document = json.loads(text)
        if "openapi" not in path:
            self.facts += fields(subject, document)
        return document


def routes() -> Iterator[str]:
    """Yields the facts of the API as JSON, of the Kubernetes API, and of the HTTP port."""
    with Cluster(CALM) as cluster:
        api, kube, pages = (Port(name, cluster.address(1, port)) for name, port in _PORTS.items())
        yield from _openapi(api.send("GET /v1/openapi.json"))
        _json(api)
        yield from _kubernetes(kube)
        for path in PAGES.split():
            pages.send(f"GET {path}")
        yield from api.facts + kube.facts + pages.facts


_PORTS = {"json": "kube", "kubernetes": "kube", "http": "http"}


def _openapi(document: Any) -> Iterator[str]:
    def type_of(schema: Any) -> str:
        schema = schema.get("allOf", [schema])[0]
        inner = schema.get("items") or schema.get("additionalProperties")
        name = schema.get("$ref", "").rsplit("/", 1)[-1] or f"{schema['type']} {schema.get('format', '')}".strip()
        return f"{name} of {type_of(inner)}" if inner else name

    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            subject = f"openapi {method.upper()} {path}"
            yield f"{subject} is {operation['operationId']}"
            yield from (f"{subject} takes {it['name']}: {type_of(it['schema'])}" for it in operation["parameters"])
            for role, part in {"body": operation.get("requestBody", {}), **operation["responses"]}.items():
                yield from (
                    f"{subject} {role}: {kind} {type_of(it['schema'])}" for kind, it in part.get("content", {}).items()
                )
    for name, schema in document["components"]["schemas"].items():
        for key, field in schema["properties"].items():
            yield f"openapi {name}.{key}: {type_of(field)}"
            yield from (f"openapi {name}.{key} may be {value}" for value in field.get("enum", []))


def _json(api: Port) -> None:
    hold = {"holder": "alice", "duration": "600s", "holderData": "aGVsbG8=", "requestId": "r-1"}
    granted = api.send(f"POST {LEASE}/acquire", {**hold, "labels": {"app": "web"}})
    token = granted.get("granted", {}).get("lease", {}).get("token")
    api.send(f"POST {LEASE}/acquire", {"holder": "bob", "duration": "600s"}, "of a held lease")
    api.send(f"POST {LEASE}/acquire", {"holder": "bob"}, "without a duration")
    api.send("POST /v1/renew", {"items": [{"token": token}, {"token": 1}]})
    for path in ("", "/history", "-missing"):
        api.send(f"GET {LEASE}{path}")
    for path in ("namespaces/default/leases", "watch?sendInitial=true", "cluster", "access/whoami", "missing"):
        api.send(f"GET /v1/{path}")
    api.send("GET /v1/watch?sendInitial=true", headers={"Accept": "text/event-stream"})
    api.send(f"DELETE {LEASE}", note="of a held lease")
    api.send(f"PUT {LEASE}", {"mustNotExist": True}, "that must not exist")
    api.send(f"PUT {LEASE}", {"ifRevision": 1}, "at another revision")
    api.send(f"POST {LEASE}/release", {"token": token})
    api.send(f"PUT {LEASE}", {"hold": {"holder": "bob", "duration": "600s"}})
    api.send(f"POST {LEASE}/revoke", {})


def _kubernetes(kube: Port) -> Iterator[str]:
    for path in DOCUMENTS.split():
        kube.send(f"GET {path}")
    kube.send("GET /openapi/v2", headers={"Accept": "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"})
    for group in ("/api/v1", GROUP, "/apis/authorization.k8s.io/v1", "/apis/authentication.k8s.io/v1"):
        for resource in kube.send(f"GET {group}").get("resources", []):
            yield from (f"kubernetes {group}/{resource['name']} has the verb {verb}" for verb in resource["verbs"])
    kube.send(f"POST {LEASES}?dryRun=All", OBJECT)
    created = kube.send(f"POST {LEASES}", OBJECT)
    kube.send(f"POST {LEASES}", OBJECT, "again")
    for path in (f"{LEASES}?labelSelector=app%3Dweb", f"{GROUP}/leases?fieldSelector=metadata.name%3Dweb&limit=1"):
        kube.send(f"GET {path}")
    for path in ("web", "missing"):
        kube.send(f"GET {LEASES}/{path}")
    for path in (f"{LEASES}?watch=true&labelSelector=app%3Dweb", f"{GROUP}/watch/namespaces/default/leases/web"):
        kube.send(f"GET {path}")
    for accept in (
        "application/yaml",
        "application/vnd.kubernetes.protobuf",
        "application/json;as=Table;g=meta.k8s.io;v=v1",
    ):
        kube.send(f"GET {LEASES}/web", headers={"Accept": accept})
    kube.send(
        f"PUT {LEASES}/web", {**created, "spec": {**OBJECT["spec"], "holderIdentity": "bob"}}, "of another holder"
    )
    kube.send(f"PUT {LEASES}/web", created)
    patches = {
        "merge-patch+json": {},
        "strategic-merge-patch+json": {},
        "json-patch+json": [],
        "apply-patch+yaml": OBJECT,
    }
    for kind, patch in patches.items():
        kube.send(f"PATCH {LEASES}/web?fieldManager=alice", patch, headers={"Content-Type": f"application/{kind}"})
    for path in ("/api/v1/namespaces", "/api/v1/namespaces/default"):
        kube.send(f"GET {path}")
    attributes = {"group": "coordination.k8s.io", "resource": "leases", "verb": "get", "namespace": "default"}
    for group, kind, spec in (
        ("authorization", "SelfSubjectAccessReview", {"spec": {"resourceAttributes": attributes}}),
        ("authorization", "SelfSubjectRulesReview", {"spec": {"namespace": "default"}}),
        ("authentication", "SelfSubjectReview", {}),
    ):
        kube.send(
            f"POST /apis/{group}.k8s.io/v1/{kind.lower()}s", {"apiVersion": f"{group}.k8s.io/v1", "kind": kind, **spec}
        )
    kube.send(f"DELETE {LEASES}/web")
    kube.send(f"DELETE {LEASES}?labelSelector=app%3Dnone")


def metrics() -> Iterator[str]:
    """Yields the metrics of all replicas with their types and labels."""
    cluster = SecureCluster()
    # Some metrics exist only where certificates can be revoked.
    cluster.tenured("cert revoke --dir tenure-ca")
    cluster.settings["security.crl"] = cluster.secrets / "ca.crl"
    with cluster:
        files = {"TENURE_CA": "ca.pem", "TENURE_TOKEN_FILE": "token"}
        shell = Shell(cluster, **{name: str(cluster.secrets / file) for name, file in files.items()})
        for line in ("acquire job", "acquire job --holder bob", "get missing", "list", "exec other -- true"):
            shell.run(f"tenure {line}")
        bearer = {"Authorization": "Bearer " + cluster.token}
        Port("", cluster.address(1, "kube"), ssl.create_default_context(cafile=cluster.secrets / "ca.pem")).send(
            f"GET {LEASES}/job", headers=bearer
        )
        pages = "".join(
            Port("", cluster.address(node, "http")).send("GET /metrics", headers=bearer) for node in (1, 2, 3)
        )
    yield from (f"{name} is a {kind}" for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", pages, re.MULTILINE))
    labels: dict[str, set[str]] = {}
    for name, pairs in re.findall(r"^(\w+)(?:\{(.*)\})? ", pages, re.MULTILINE):
        labels.setdefault(name, set())
        for label, value in re.findall(r'(\w+)="(.*?)"', pairs):
            labels[name].add(label)
            yield f"{name} has the label {label}"
            if label == "le" or (label not in ("digest", "node", "version") and not name.endswith(("_bucket", "_sum"))):
                yield f'{name} has {label}="{value}"'
    # One more label would split the series that a query expects to be one.
    yield from (closed(f"{name} has the labels", names) for name, names in labels.items())


def reasons() -> Iterator[str]:
    """Yields the table of docs/errors.md, which a test of the server compares with the reasons that it gives."""
    for reason, code in re.findall(r"^\| `(\w+)` \| (\w+) \|", (ROOT / "docs/errors.md").read_text(), re.MULTILINE):
        yield f"{reason} has the code {code}"
