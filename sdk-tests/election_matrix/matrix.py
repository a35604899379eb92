"""Takes the elections of all clients and routes through one fault after the other."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, TypeVar

from behaviour.checks import expect
from cluster import NODES
from waiting import PATIENCE, NotYet, until

from .checker import LAST_STEP, Violation
from .clients import Program
from .contest import Contest, SoleHeir, contests_of
from .faults import REPLICA_FAULTS, Fault
from .network import BAD
from .testbed import Testbed
from .timeline import BOUND, DURATION, SECOND, now

PAUSE = 0.5
T = TypeVar("T")


class Outcome(NamedTuple):
    contest: Contest
    failures: list[Violation]


class Matrix:
    def __init__(self, bed: Testbed, programs: list[Program], routes: list[str]) -> None:
        self._bed, self._pool = bed, ThreadPoolExecutor(8)
        self._contests: list[Contest] = []
        # The time of the last fault.
        self.injected_at = now()
        # One cell starts at a time, because a crowd of starting JVMs would exceed their own timeouts.
        for program, route in itertools.product(programs, routes):
            contests = contests_of(bed, program, route)
            self._require(contests, Contest.is_steady, "have no leader, standby, observer or guard")
            self._contests += contests
        self._heirs = [contest for contest in self._contests if isinstance(contest, SoleHeir)]
        self._pairs = [contest for contest in self._contests if contest not in self._heirs]
        self._watches = sum(bed.cluster.metric(node, "watches") for node in NODES)

    def play(self, fault: Fault) -> list[Outcome]:
        """Injects the fault, hands over, heals the fault, hands over again, and checks the logs."""
        contests = self._contests
        self._gather_at_bad_replica(fault)
        self._each(contests, lambda it: it.begin(fault.takeover_bound))
        self.injected_at = now()
        with fault.inject(self._bed):
            self._hand_over_during(fault)
        self._bed.wait_until_healthy()
        self._each(contests, Contest.start_missing)
        self._wait(contests, Contest.is_steady, DURATION + BOUND)
        self._each(contests, lambda it: it.hand_over())
        self._finish_handovers(BOUND)
        end = now()
        self._wait(contests, lambda it: it.leader(since=end), BOUND)
        self._each(contests, lambda it: it.note("end", time=end))
        return [Outcome(contest, contest.violations()) for contest in contests]

    def _gather_at_bad_replica(self, fault: Fault) -> None:
        """Returns when every wait, every watch and every leader's last renewal is at the bad replica."""
        bed, contests = self._bed, self._contests
        bed.wait_until_healthy()
        bed.cluster.make_raft_leader(fault.raft_leader)
        bed.network.change(relayed=bool(fault.delay))
        bed.admit_clients(BAD)
        bed.network.disconnect_clients()
        # After this handover the standbys have new requests, while those of the heirs have been resumed.
        self._each(self._pairs, Contest.hand_over)
        self._require(self._pairs, Contest.advance, "do not hand over at the bad replica")
        # A connection that was in its handshake has escaped the first reset.
        bed.network.disconnect_clients(set(NODES) - {BAD})
        self._require(contests, Contest.is_steady, "do not wait at the bad replica")
        until(
            lambda: bed.cluster.metric(BAD, "watches") >= self._watches, f"it has {self._watches} watches", pause=PAUSE
        )
        until(self._are_all_at_bad_replica, "no other replica has a client", pause=PAUSE)
        bed.cluster.make_raft_leader(fault.raft_leader)
        bed.admit_clients(*NODES)

    def _are_all_at_bad_replica(self) -> bool:
        """Also resets the connections that are left at other replicas, because an idle one can stay for minutes."""
        nodes = self._bed.network.nodes_with_clients()
        if others := nodes - {BAD}:
            self._bed.network.disconnect_clients(others)
        return nodes == {BAD}

    def _hand_over_during(self, fault: Fault) -> None:
        if fault.is_outage:
            for contest in self._contests:
                contest.note("outage", time=self.injected_at)
                contest.note("quorum")
        self._each(self._heirs, SoleHeir.vacate)
        if fault.is_outage:
            self._wait(self._pairs, lambda it: it.leader(), DURATION + BOUND)
        # A leader that still works after this time has renewed its lease despite the fault.
        time.sleep(max(0, DURATION + (self.injected_at + LAST_STEP - now()) / SECOND))
        if any(fault.inject is it.inject for it in REPLICA_FAULTS.values()):
            self._expect_unready()
        # With late responses the standby misses its first claim, and E2 lets the former leader win again.
        self._each(self._pairs, Contest.reelect if fault.delay else Contest.hand_over)
        self._finish_handovers(fault.takeover_bound)

    def _expect_unready(self) -> None:
        try:
            page = self._bed.cluster.page(BAD, "/readyz")
        except NotYet:
            return
        expect(False, f"the bad replica is ready despite its fault: {page}")

    def _finish_handovers(self, bound: int) -> None:
        def is_over(contest: Contest) -> bool:
            contest.start_missing()
            return contest.advance()

        # The leader hears of the request at a renewal. Then its successor and the observer each have their bound.
        deadline = time.monotonic() + DURATION + bound + BOUND
        while not all(self._each(self._contests, is_over)) and time.monotonic() < deadline:
            time.sleep(PAUSE)
        self._each(self._contests, Contest.end_handover)

    def _each(self, contests: Sequence[Contest], action: Callable[..., T]) -> list[T]:
        return list(self._pool.map(action, contests))

    def _wait(self, contests: list[Contest], holds: Callable[[Contest], object], seconds: float) -> list[Contest]:
        """Waits until something has been true of each election. Returns those for which the time has run out."""
        deadline = time.monotonic() + seconds
        while True:
            self._each(contests, Contest.start_missing)
            contests = [it for it, result in zip(contests, self._each(contests, holds), strict=True) if not result]
            if not contests or time.monotonic() > deadline:
                return contests
            time.sleep(PAUSE)

    def _require(self, contests: list[Contest], holds: Callable[[Contest], object], problem: str) -> None:
        left = self._wait(contests, holds, PATIENCE)
        stories = ["\n    ".join([it.name, *it.story(self.injected_at)]) for it in left]
        expect(not left, "\n".join([f"on a healthy cluster, these elections {problem}:", *stories]))
