"""One run of a case: its lease, its processes and its guard."""

from __future__ import annotations

import ssl
import sys
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from behaviour.checks import expect, expect_equal
from behaviour.driver import Json
from behaviour.rival import Rival
from behaviour.world import Replica
from cluster import ONE, Cluster
from election_matrix.apps import PATIENCE, App
from election_matrix.checker import Rule, check
from election_matrix.clients import ROOT, Program
from election_matrix.guard import TENURE, Guard
from election_matrix.timeline import SECOND, now
from secure import SecureCluster
from waiting import until

# Lease durations in seconds. No wait lasts as long as LONG, so only the guard can cause a handover of such a lease.
LONG, SHORT = 600, 8
# A guard that ends a lease wrongly does so within milliseconds, so a holder that works for this long has survived.
SURVIVAL = 2 * SECOND
ERROR_LINES = 8
RUNNER = "runner"
POLICY = """
[[role]]
name = "user"
allow = [{ namespaces = ["default"], verbs = ["*"] }]

[[grant]]
role = "user"
to = ["user:*"]
"""


class Site(NamedTuple):
    """A cluster, the runner's view of it, and the variables with which a process connects to it."""

    cluster: Cluster
    replica: Replica
    env: dict[str, str]

    @staticmethod
    def plain(cluster: Cluster, stack: ExitStack) -> Site:
        stack.enter_context(cluster)
        return Site(cluster, Replica(cluster.host, cluster.first_port), cluster.env)

    @staticmethod
    def secure(stack: ExitStack) -> Site:
        """Starts a cluster whose users may use only the default namespace. Processes connect as alice."""
        cluster = SecureCluster(ONE, user="alice")
        cluster.add_certificate("bob")
        (policy := cluster.dir / "policy.toml").write_text(POLICY)
        cluster.settings["security.client.policy"] = policy
        stack.enter_context(cluster)
        ca, headers = cluster.secrets / "ca.pem", {"Authorization": f"Bearer {cluster.token}"}
        replica = Replica(cluster.host, cluster.first_port, ssl.create_default_context(cafile=ca), headers)
        env = {**cluster.env, "TENURE_URLS": ",".join(cluster.urls), "TENURE_CA": str(ca)}
        return Site(cluster, replica, env).as_user("alice")

    def as_user(self, user: str) -> Site:
        files = Path(self.env["TENURE_CA"]).with_name(f"user-{user}")
        return self._replace(env={**self.env, "TENURE_CERT": f"{files}.pem", "TENURE_KEY": f"{files}.key"})


class Heir(Rival):
    """A waiter that costs no process. For the checker, it works at the moment of its grant."""

    def __init__(self, replica: Replica, name: str, fields: Json) -> None:
        self.log = ""
        super().__init__(replica, name, RUNNER, fields)

    def _hear(self, message: Json) -> None:
        if granted := message.get("granted"):
            self.log = f"working {now()} {granted['lease']['token']}\n"
        super()._hear(message)


class Trial:
    """The lease has the trial's name. The stack ends the processes, and removes their files."""

    def __init__(self, name: str, program: Program, sites: Mapping[str, Site], site: str, stack: ExitStack) -> None:
        self.name, self.program, self.sites, self.site, self.stack = name, program, sites, sites[site], stack
        self.replica, self.namespace = self.site.replica, "default"
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-guard-")))
        self.guard = Guard(self.folder, stack)
        self.apps: list[App] = []
        # The number of permits or shards, each of which has its own history.
        self.subleases = 0
        self._heir: Heir | None = None

    def start_guard(self, *options: str) -> Guard:
        return self.guard.start(self.site.env, options)

    def spawn(self, label: str, command: list[str], env: Mapping[str, str] | None = None) -> App:
        """Starts a process with the trial's cluster and guard. `label` names its logs."""
        variables = {**self.site.env, **self.guard.env, **(env or {})}
        self.apps.append(App(label, command, self.folder, env=variables, kills_children=True))
        self.stack.callback(self.apps[-1].kill)
        return self.apps[-1]

    def start(self, holder: str, mode: str = "none", seconds: int = LONG, guard: Guard | None = None) -> App:
        """Starts the election app of the trial's client. A second process of one holder gets logs of its own."""
        endpoints = self.site.env["TENURE_ENDPOINTS" if self.program.speaks_grpc else "TENURE_URLS"]
        command = [*self.program.command, endpoints, self.name, holder, str(seconds * 1000), mode]
        if mode == "heartbeat" and self.program.name == "elect":
            command = [TENURE, "heartbeat", self.name, "--duration", f"{seconds}s"]
        label = f"{holder}-again" if any(app.holder == holder for app in self.apps) else holder
        return self.spawn(label, command, (guard or self.guard).env)

    def start_python(self, label: str, role: str, seconds: int = LONG, env: Mapping[str, str] | None = None) -> App:
        """Starts one of the programs in holder.py."""
        command = [sys.executable, "-BS", str(Path(__file__).with_name("holder.py")), role, self.name, str(seconds)]
        return self.spawn(label, command, {"PYTHONPATH": str(ROOT / "sdk/python/src"), **(env or {})})

    def start_heartbeat(self) -> tuple[App, int]:
        """Returns a process that has renewed a node's lease, and its token.

        The renewal proves that the process has received its grant. A replica releases one that it cannot deliver.
        """

        def is_renewed() -> bool:
            lease = self.lease()
            return lease.get("state") == "HELD" and lease["renewTime"] != lease["acquireTime"]

        self.namespace = "nodes"
        app = self.start("node", "heartbeat", SHORT)
        until(is_renewed, "the node has renewed its lease", PATIENCE)
        return app, int(self.lease()["token"])

    def add_heir(self, **fields: object) -> Heir:
        self._heir = Heir(self.replica, self.name, dict(fields))
        self.stack.callback(self._heir.release)
        return self._heir

    def get(self, suffix: str = "") -> Json:
        return self.replica.get(f"namespaces/{self.namespace}/leases/{self.name}{suffix}")

    def lease(self) -> Json:
        return dict(self.get().get("lease", {}))

    def queue(self) -> list[str]:
        return [waiter["holder"] for waiter in self.get("?includeQueue=true").get("queue", [])]

    def wait_for_queue(self, *holders: str) -> None:
        until(lambda: self.queue() == list(holders), f"the queue is {list(holders)}", PATIENCE, pause=0.05)

    def holds(self) -> list[Json]:
        """Returns the ended holds of the lease, and of its permits or shards."""
        paths = ["/history", *(f":{number}/history" for number in range(self.subleases))]
        return [hold for path in paths for hold in self.get(path).get("holds", []) if "endReason" in hold]

    def wait_for_end(self, token: int) -> Json:
        """Returns the history's record of a hold."""

        def record() -> Json | None:
            return next((hold for hold in self.holds() if int(hold["token"]) == token), None)

        return until(record, f"the hold {token} has ended", PATIENCE, pause=0.2)

    def expect_cause(self, token: int, cause: str) -> None:
        expect_equal(self.wait_for_end(token)["ending"]["cause"], cause, f"the cause of the end of {token}")

    def expect_survival(self, app: App, token: int) -> None:
        """Waits until a process has worked for a while longer, and fails if its hold has ended."""
        end = now() + SURVIVAL
        until(lambda: any(it.token == token and it.last > end for it in app.terms()), "the work goes on", PATIENCE)
        ended = [hold for hold in self.holds() if int(hold["token"]) == token]
        expect(not ended, f"the lease was taken from a living process: {ended}")

    def expect_no_overlap(self) -> None:
        """Runs the election checker. The cases wait for their successors themselves."""
        logs = {app.holder: app.log.read_text() for app in self.apps} | {RUNNER: self._heir.log if self._heir else ""}
        violations = [str(it) for it in check(logs) if it.rule is not Rule.NO_SUCCESSOR]
        expect(not violations, "; ".join(violations))

    def story(self) -> list[str]:
        """Returns the terms, and the last messages of each process."""
        lines = [str(term) for app in self.apps for term in app.terms()]
        for file in sorted(self.folder.glob("*.err")):
            lines += [f"{file.stem}: {line}" for line in file.read_text().splitlines()[-ERROR_LINES:]]
        return lines


def first_token(app: App) -> int:
    """Waits until a process works, and returns the token of its first term."""
    return until(app.terms, f"{app.holder} works", PATIENCE, pause=0.02)[0].token


def wait_for_message(app: App, text: str) -> None:
    until(lambda: text in app.errors.read_text(), f"{app.holder} logs {text!r}", PATIENCE)
