"""The rows of the table. Each causes one ending, and checks its explanation.

Leases last 15 s. A leader renews every 2 s, and gives up 10 s after its last renewal. Upper limits allow `SLACK` for a
busy machine. Clients without reports are only required not to be explained wrongly.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Callable
from typing import NamedTuple

from behaviour.checks import expect, expect_equal
from election_matrix.apps import DEFAULT_DURATION_MS, PATIENCE
from waiting import until

from .cell import Cell
from .clients import EXIT_CODE
from .outage import Outage
from .why import Explanation, expect_seconds, span

LEASE = DEFAULT_DURATION_MS / 1000
GIVE_UP = LEASE * 2 / 3
SLACK = 6
SHORT_FAULT, LONG_PAUSE = 11, 20
FAILURES = {
    "cli": f"exit code {EXIT_CODE}",
    "rust": "panic",
    "python": "RuntimeError",
    "go": "panic",
    "js": "Error",
    "java": "java.lang.IllegalStateException",
}


def reported(cell: Cell, cause: str, phrase: str) -> Explanation | None:
    """Checks a cause that only a report can establish. Returns the explanation if the client sends reports."""
    why = cell.explain(cause)
    if not cell.client.reports:
        why.expect_honest(cause)
        return None
    why.expect_cause(cause)
    why.expect_text(phrase)
    return why


def shutdown(cell: Cell, _: Outage) -> None:
    cell.apps[0].send(signal.SIGTERM)
    if why := reported(cell, "SHUTDOWN", "reported that it was shutting down"):
        why.expect_end_reason("RELEASED")
        why.expect_gap(0, SLACK)


def failed(cell: Cell, _: Outage) -> None:
    cell.trigger.touch()
    until(cell.apps[0].has_exited, "the application exits", PATIENCE)
    expect(cell.apps[0].process.returncode, "the application has exited with the status 0")
    if why := reported(cell, "FAILED", "reported that its work had failed"):
        expect_equal(why.report.get("message"), FAILURES[cell.client.kind], "the report's message")
        why.expect_text(re.escape(f'("{FAILURES[cell.client.kind]}")'))
        # An SDK lets the lease expire, because parts of the work may still run.
        is_released = cell.client.name == "cli"
        why.expect_end_reason("RELEASED" if is_released else "EXPIRED")
        why.expect_gap(*((0, SLACK) if is_released else (GIVE_UP, LEASE + SLACK)))


def killed(cell: Cell, _: Outage) -> None:
    cell.apps[0].kill()
    why = cell.explain("EXPIRED", needs_report=False)
    why.expect_cause("EXPIRED")
    why.expect_text("stopped renewing .* and never reported back.* cannot tell")
    why.expect_gap(LEASE - 1, LEASE + SLACK)


def pause_for(cell: Cell, seconds: float) -> Explanation | None:
    length = cell.pause(seconds)
    if why := reported(cell, "PAUSED", "because it was paused or blocked"):
        # A pause during a renewal is only known to have lasted from the time at which the holder had to give up.
        expect_seconds(why.report.get("duration"), seconds - GIVE_UP, length + SLACK, "the pause")
        why.expect_text(f"for at least {span(why.report['duration'])}")
        why.expect_gap(min(seconds, LEASE) - GIVE_UP - 1, LEASE + SLACK)
    return why


def paused(cell: Cell, _: Outage) -> None:
    pause_for(cell, SHORT_FAULT)


def paused_long(cell: Cell, _: Outage) -> None:
    if why := pause_for(cell, LONG_PAUSE):
        why.expect_end_reason("EXPIRED")
        why.expect_text("expired at")


def cut_off(cell: Cell, _: Outage) -> None:
    cell.cut_network(SHORT_FAULT)
    if why := reported(cell, "NO_RESPONSE", "its renewals got no successful response.* probably cut off"):
        expect_seconds(why.report.get("duration"), GIVE_UP / 3, GIVE_UP, "the time without a response")
        why.expect_text(f"response for {span(why.report['duration'])}")
        why.expect_gap(0, LEASE - GIVE_UP + SLACK)


def no_quorum(cell: Cell, outage: Outage) -> None:
    outage.endure()
    cell.await_return()
    why = reported(cell, "NO_QUORUM", "could not renew")
    if why:
        successor = cell.name if cell.mode == "heartbeat" else "leader"
        why.expect_gap(outage.length - LEASE - 2 * SLACK, outage.length + LEASE, successor)
    if cell.explanation.ending["cause"] == "NO_QUORUM":
        outage.expect_named(cell.explanation.ending.get("outage", {}), cell.explanation.text)


def yielded(cell: Cell, _: Outage) -> None:
    address = cell.request("yield", cell.name, "--no-wait")
    if why := reported(cell, "YIELDED", "was asked to yield"):
        why.expect_end_reason("RELEASED")
        why.expect_gap(0, SLACK)
    if cell.explanation.ending["cause"] == "YIELDED":
        expect_requester(cell.explanation, "yieldRequest", "asked to yield", address)


def revoked(cell: Cell, _: Outage) -> None:
    address = cell.request("revoke", cell.name)
    why = cell.explain("REVOKED", needs_report=False)
    why.expect_cause("REVOKED")
    expect_requester(why, "revocation", "was revoked", address)
    why.expect_gap(0, SLACK)


def expect_requester(why: Explanation, field: str, verb: str, address: str) -> None:
    expect_equal(why.ending.get(field, {}).get("address"), address, "the requester's address")
    why.expect_text(rf"{verb} by an unauthenticated client at {re.escape(address)}\b")


def duplicate(cell: Cell, _: Outage) -> None:
    cell.start_app()
    if why := reported(cell, "DUPLICATE_HOLDER", "same holder name took over .* was still running"):
        why.expect_end_reason("RECLAIMED")


class Case(NamedTuple):
    """`cluster` is `main` or `outage`. `mode` is the FAULT argument of the application."""

    play: Callable[[Cell, Outage], None]
    cluster: str = "main"
    mode: str = "none"
    is_relayed: bool = False
    # The seconds before the fault. Quick cases wait, so that the bursts of work do not coincide.
    delay: float = 0

    @property
    def has_standby(self) -> bool:
        """A standby would lose its place in an outage, after which the leader is elected again instead."""
        return self.mode != "heartbeat" and self.cluster != "outage"


CASES = {
    "shutdown": Case(shutdown, delay=2),
    "failed": Case(failed, mode="panic"),
    "killed": Case(killed, delay=9),
    "paused": Case(paused, delay=1),
    "cut-off": Case(cut_off, is_relayed=True, delay=7),
    "paused-long": Case(paused_long),
    "no-quorum": Case(no_quorum, "outage"),
    "node-no-quorum": Case(no_quorum, "outage", "heartbeat"),
    "yielded": Case(yielded, delay=4),
    "revoked": Case(revoked, delay=7),
    "duplicate": Case(duplicate, mode="heartbeat", delay=13),
}
