"""One cell of the table: a lease, its holder's process, and a standby."""

from __future__ import annotations

import random
import signal
import time
from collections.abc import Callable
from contextlib import ExitStack

from behaviour.checks import expect
from behaviour.driver import Json
from behaviour.relay import PORT, Relay
from behaviour.rival import Rival
from election_matrix.apps import PATIENCE, App
from waiting import NotYet, until

from .clients import Client
from .leases import Leases
from .why import VAGUE, Explanation, tenure

POLL_INTERVAL = 0.5
# The seconds for which a holder without reports gets the chance to change the explanation, by a late release.
SETTLING_TIME = 3


def _is_renewed(lease: Json) -> bool:
    return bool(lease["state"] == "HELD" and lease["renewTime"] != lease["acquireTime"])


class Cell:
    """The stack ends the cell's processes and relays."""

    def __init__(self, case: str, client: Client, mode: str, leases: Leases, stack: ExitStack) -> None:
        cluster = leases.cluster
        self.client, self.cluster, self.mode = client, cluster, mode
        self.name = f"{case}-{client.name}".replace(".", "-")
        self.folder = cluster.dir / self.name
        self.trigger = self.folder / "trigger"
        self.apps: list[App] = []
        # The token of the period that the case ends, and the last explanation that was read.
        self.token, self.explanation = "", Explanation({}, "")
        self._addresses = [cluster.address(node, client.port) for node in cluster.nodes]
        self._leases, self._replica, self._stack = leases, leases.replica, stack
        self._relay: Relay | None = None
        self.folder.mkdir()

    def begin(self, *, is_relayed: bool) -> None:
        """Starts the holder, and waits until it has been granted the lease."""
        if is_relayed:
            self._relay = self._open_relay(self.client.port)
            self._addresses = [f"{self._relay.host}:{PORT}"]
        self.start_app()
        self.token = until(lambda: self._lease().get("token"), "the lease is granted", PATIENCE)

    def add_standby(self) -> None:
        Rival(self._replica, self.name, "standby", {})

    def start_app(self) -> None:
        command = self.client.command(self._addresses, self.name, self.mode, self.trigger)
        self.apps.append(App(f"process-{len(self.apps) + 1}", command, self.folder))
        self._stack.callback(self.apps[-1].kill)

    def await_renewal(self) -> None:
        """Waits for the proof that the holder has received its grant. After a loss so far, that is a later grant."""

        def is_renewed() -> bool:
            lease = self._lease()
            self.token = lease["token"]
            return _is_renewed(lease)

        until(is_renewed, "the lease is renewed", PATIENCE, POLL_INTERVAL)

    def await_successor(self) -> None:
        """Waits for the next grant."""
        until(lambda: self._lease()["token"] != self.token, "the lease is granted again", PATIENCE, POLL_INTERVAL)

    def await_return(self) -> None:
        """Waits until the holder renews a later grant. The first one can go to a call that has just timed out."""

        def is_back() -> bool:
            lease = self._lease()
            return lease["token"] != self.token and _is_renewed(lease)

        until(is_back, "a later grant is renewed", PATIENCE, POLL_INTERVAL)

    def pause(self, seconds: float) -> float:
        """Stops the holder's process, and returns for how long."""
        app = self.apps[0]
        return self._disturb(seconds, lambda: app.send(signal.SIGSTOP), lambda: app.send(signal.SIGCONT))

    def cut_network(self, seconds: float) -> float:
        """Makes the holder's relay stop forwarding, and returns for how long."""
        relay = self._relay
        assert relay
        return self._disturb(seconds, relay.freeze, lambda: relay.open(self._replica.address(self.client.port)))

    def request(self, *arguments: str) -> str:
        """Runs a command from an address of its own, and returns that address."""
        relay = self._open_relay("client")
        tenure(f"{relay.host}:{PORT}", *arguments)
        return relay.host

    def explain(self, cause: str, *, needs_report: bool = True) -> Explanation:
        """Returns the explanation, once the holder's report is in it. A wrong cause fails even before that."""
        self.await_successor()
        if not self.client.reports:
            time.sleep(SETTLING_TIME)

        def probe() -> Explanation:
            self.explanation = why = Explanation.read(self.cluster.env["TENURE_ENDPOINTS"], self.name)
            expect(why.ending.get("cause") in (cause, *VAGUE), f"the cause is {why.ending.get('cause')}, not {cause}")
            if needs_report and self.client.reports and not why.report:
                raise NotYet("the holder has sent no report")
            return why

        why = until(probe, "the ending is explained", PATIENCE / 2, 2 * POLL_INTERVAL)
        # Two heartbeats may take the lease from each other again.
        expect(str(why.hold["token"]) == self.token or len(self.apps) > 1, "a later period has ended too")
        return why

    def _disturb(self, seconds: float, begin: Callable[[], object], end: Callable[[], object]) -> float:
        began = time.monotonic()
        begin()
        try:
            time.sleep(seconds)
            # The plain HTTP client gives up later, and would survive the fault.
            if not self.client.reports:
                self.await_successor()
        finally:
            end()
        return time.monotonic() - began

    def _open_relay(self, port: str) -> Relay:
        relay = Relay("127." + ".".join(str(random.SystemRandom().randint(1, 254)) for _ in range(3)))
        self._stack.callback(relay.close)
        return relay.open(self._replica.address(port))

    def _lease(self) -> Json:
        return self._leases.get("nodes" if self.mode == "heartbeat" else "default", self.name)
