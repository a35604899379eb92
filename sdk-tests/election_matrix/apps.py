"""The processes of the applications in one election."""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from behaviour.checks import expect, expect_equal
from behaviour.relay import Relay
from behaviour.rival import Rival, expect_queue
from behaviour.world import Replica
from waiting import until

from .timeline import Term, lines_of, terms_of

# The default of the SDKs, for which the applications set no option.
DEFAULT_DURATION_MS = 15_000
# The seconds after which something that must happen has failed to.
PATIENCE = 60
MAX_LINE_BYTES = 64

# The relays use the cluster's own loopback address.
_relay_ports = itertools.count(7700)


class Client(NamedTuple):
    """A column of the matrix: an application, and its route to the cluster."""

    name: str
    command: list[str]
    endpoints: str
    # The environment that names a guard, if the applications have one.
    guard: Mapping[str, str] | None = None


class App:
    """One process. It writes to files, so that no reader can slow it down."""

    def __init__(
        self,
        holder: str,
        command: list[str],
        folder: Path,
        group: int | None = None,
        *,
        env: Mapping[str, str] | None = None,
        kills_children: bool = False,
    ) -> None:
        """The only `TENURE_` variables are those of `env`. With `kills_children`, `kill` ends a process group."""
        self.holder, self.log, self.errors = holder, folder / f"{holder}.log", folder / f"{holder}.err"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        self.sick_file = folder / f"{holder}.sick"
        self._has_process_group = kills_children
        with self.log.open("ab") as log, self.errors.open("ab") as errors:
            self.process = subprocess.Popen(
                command,
                env={**inherited, **(env or {}), "ELECTION_SICK_FILE": str(self.sick_file)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=errors,
                group=group,
                process_group=0 if kills_children else None,
            )

    def last_line(self) -> str:
        """Returns the last complete line with its newline, without reading the whole log."""
        with self.log.open("rb", buffering=0) as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - 2 * MAX_LINE_BYTES))
            return "".join(f"{line}\n" for line in lines_of(log.read().decode())[-1:])

    def terms(self) -> list[Term]:
        return terms_of(self.holder, self.log.read_text())

    def longest_term_ms(self) -> float:
        return max((term.last - term.first for term in self.terms()), default=0) / 1000

    def has_said(self, line: str) -> bool:
        return line in lines_of(self.log.read_text())

    def wait_for_line(self, line: str) -> None:
        until(lambda: self.has_said(line), f"{self.holder} prints {line!r}", PATIENCE)

    def wait_for_work(self, milliseconds: float = 500) -> None:
        until(lambda: self.longest_term_ms() >= milliseconds, f"{self.holder} has worked {milliseconds} ms", PATIENCE)

    def is_guarded(self) -> bool:
        """Returns the latest status of an election app, or whether the CLI has reported a guard."""
        statuses = [line for line in lines_of(self.log.read_text()) if line in ("guarded", "unguarded")]
        return statuses[-1] == "guarded" if statuses else "guarded by" in self.errors.read_text()

    def wait_until_guarded(self) -> None:
        until(self.is_guarded, f"{self.holder} is guarded", PATIENCE)

    def state(self) -> str:
        """Returns the kernel's letter for the state of the main thread."""
        return Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()[0]

    def freeze(self) -> None:
        self.send(signal.SIGSTOP)
        until(lambda: self.state() == "T", f"{self.holder} is stopped", PATIENCE)

    def has_exited(self) -> bool:
        return self.process.poll() is not None

    def send(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def expect_shutdown(self) -> None:
        """Waits for the clean exit that must follow SIGTERM."""
        until(self.has_exited, f"{self.holder} exits", PATIENCE)
        expect_equal(self.process.returncode, 0, f"the exit code of {self.holder}")
        expect(self.has_said("shut down"), f"{self.holder} has exited without printing 'shut down'")

    def shut_down(self) -> None:
        self.send(signal.SIGTERM)
        self.expect_shutdown()

    def kill(self) -> None:
        if self._has_process_group:
            # The id can be reused once the group has ended, so it is signalled only once.
            self._has_process_group = False
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.process.kill()
        self.process.wait(PATIENCE)


class Election:
    """One cell of the matrix. Its lease has the name of its folder, and the stack kills its applications."""

    def __init__(self, client: Client, replica: Replica, folder: Path, stack: ExitStack) -> None:
        self.apps: list[App] = []
        self.duration_ms = DEFAULT_DURATION_MS
        self._client, self._replica, self._folder, self._stack = client, replica, folder, stack

    def start(self, fault: str) -> tuple[App, App]:
        """Returns a working leader with this fault, and a healthy standby."""
        # Both queue behind the runner, so the standby is ready however soon the fault comes.
        gate = Rival(self._replica, self._folder.name, "runner", {})
        leader, standby = self._enqueue("leader", fault), self._enqueue("standby", "none")
        gate.release()
        leader.wait_for_work()
        return leader, standby

    def start_with_lock(self) -> tuple[App, App, Relay]:
        """Returns a working holder of a plain lock, a waiter, and the relay that is the holder's only route."""
        scheme, _, first = self._client.endpoints.split(",")[0].rpartition("//")
        host, _, port = first.rpartition(":")
        relay = Relay(host, next(_relay_ports)).open((host, int(port)))
        self._stack.callback(relay.close)
        gate = Rival(self._replica, self._folder.name, "runner", {})
        holder = self._enqueue("leader", "lock", f"{scheme and 'http://'}{host}:{relay.port}")
        waiter = self._enqueue("standby", "lock")
        gate.release()
        holder.wait_for_work()
        return holder, waiter, relay

    def expect_queue(self, *apps: App) -> None:
        expect_queue(self._replica, self._folder.name, *(app.holder for app in apps))

    def _enqueue(self, holder: str, fault: str, endpoints: str = "") -> App:
        name, client = self._folder.name, self._client
        command = [*client.command, endpoints or client.endpoints, name, holder, str(self.duration_ms), fault]
        app = App(holder, command, self._folder, env=client.guard, kills_children=True)
        self._stack.callback(app.kill)
        self.apps.append(app)
        app.wait_for_line("campaigning")
        self.expect_queue(*self.apps)
        if client.guard and fault != "lock":
            app.wait_until_guarded()
        return app
