"""Leaders and standbys of 15 s leases, which use a release through its Service from another namespace."""

import json
from typing import Any, Self

from waiting import NotYet, WaitedInVain

from pods.commands import create, within
from pods.layout import CLIENT_NODE, PACKAGE, PROJECT, REPOSITORY
from pods.namespace import Namespace
from pods.release import Release

KINDS = ("python", "exec", "elect")
POD = "workload"
# Tenure's image has no Python, so the pod uses that of the machine.
HOST_PATHS = {"/usr/bin": "/usr/bin", "/usr/lib": "/usr/lib", "/sdk": PROJECT / "sdk/python/src", "/program": PACKAGE}


class Disturbed(AssertionError):
    """The workload no longer has its original leaders and standbys."""


class Workload(Namespace):
    def __init__(self, release: Release, count: int = 2, tag: str = "next", name: str = "apps") -> None:
        """Has `count` leases of each kind. `tag` selects the CLI's image. Workloads of one release differ in `name`."""
        super().__init__(f"{release.namespace}-{name}", "privileged")
        self._release, self._tag = release, tag
        self.leases = [f"{kind}-{name}-{number}" for number in range(count) for kind in KINDS]
        self.tokens: dict[str, int] = {}

    def __enter__(self) -> Self:
        """Copies the release's user certificate, and waits until each lease has its leader and its standby."""
        super().__enter__()
        try:
            self._create_pod()
            within(120, lambda: self._phase() != "Pending", "the workload starts")
            statuses = within(120, self._statuses, "each lease has a leader and a standby")
            self.tokens = {name: status["token"] for name, status in statuses.items()}
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def disturbances(self) -> list[str]:
        """Returns the candidates' reports of losses, exits and unexpected elections, as `EVENT LEASE ROLE DETAIL`."""
        found, elected = [], set()
        for line in self.kubectl("logs", POD).splitlines():
            match line.split():
                case ["ELECTED", name, "leader", *_] if name not in elected:
                    elected.add(name)
                case ["ELECTED" | "LOST" | "EXITED", *_]:
                    found.append(line)
        return found

    def assert_undisturbed(self) -> None:
        """Raises `Disturbed` unless all leaders have led since the start and still renew, and all standbys wait."""

        def have_renewed() -> bool:
            return all(now["renewTime"] != before[name]["renewTime"] for name, now in self._statuses().items())

        try:
            before = within(60, self._statuses, "each lease has a leader and a standby")
            # A leader that can no longer renew would report its loss only after this check.
            within(60, have_renewed, "each leader renews its lease")
        except WaitedInVain as error:
            raise Disturbed(str(error)) from error
        self._check_pod()

    def _phase(self) -> str:
        return self.kubectl("get", "pod", POD, "--ignore-not-found", "-o", "jsonpath={.status.phase}") or "deleted"

    def _check_pod(self) -> None:
        if (phase := self._phase()) != "Running":
            raise Disturbed(f"the workload's pod is {phase}")
        if found := self.disturbances():
            raise Disturbed("\n".join(["the workload was disturbed:", *found]))

    def _statuses(self) -> dict[str, Any]:
        """Returns the leases as the pod sees them, or raises `NotYet` if one lacks its leader or its standby."""
        self._check_pod()
        script = r'for name; do tenure get "$name" -o json; printf "\0"; done'
        documents = self.kubectl("exec", POD, "--", "sh", "-ec", script, "sh", *self.leases).split("\0")[:-1]
        statuses = {name: json.loads(text)["status"] for name, text in zip(self.leases, documents, strict=True)}
        for name, status in statuses.items():
            if self.tokens and status.get("token") != self.tokens[name]:
                raise Disturbed(f"{name} had the token {self.tokens[name]}, and is now {status}")
            if (status["state"], status.get("holder")) != ("HELD", "leader") or not status["waiters"]:
                raise NotYet(f"{name} is {status}")
        return statuses

    def _create_pod(self) -> None:
        credentials, service = self._release.credentials(), self._release.service
        self.put_secret("user", credentials)
        environment = {
            "PYTHONPATH": "/sdk",
            "TENURE_ENDPOINTS": f"{service}:7400",
            "TENURE_URLS": f"{'https' if credentials else 'http'}://{service}:7403",
            **{f"TENURE_{name.upper()}": f"/user/{name}" for name in credentials},
        }
        volumes = {path: {"hostPath": {"path": str(source)}} for path, source in HOST_PATHS.items()}
        volumes["/user"] = {"secret": {"secretName": "user"}}
        container = {
            "name": POD,
            "image": f"{REPOSITORY}:{self._tag}",
            "command": ["python3", "-P", "/program/candidates.py", *self.leases],
            "env": [{"name": name, "value": value} for name, value in environment.items()],
            "resources": {"requests": {"cpu": "100m"}},
            "volumeMounts": [{"name": path.split("/")[-1], "mountPath": path, "readOnly": True} for path in volumes],
        }
        spec = {
            "nodeName": CLIENT_NODE,
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
            "volumes": [{"name": path.split("/")[-1], **source} for path, source in volumes.items()],
        }
        metadata = {"name": POD, "namespace": self.namespace}
        create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
