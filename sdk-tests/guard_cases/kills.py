"""Kills candidates at random instants.

Starting a process costs the most, so both candidates of an election are killed. The first dies at one of the `STAGES`.
The second then dies while it leads, and the runner succeeds it. Each has its own guard, as if on its own host, so that
neither death is paced.
"""

from __future__ import annotations

import math
import os
import random
import statistics
import time
from collections import Counter
from contextlib import ExitStack

from behaviour.checks import expect_equal
from behaviour.rival import Rival
from election_matrix.apps import PATIENCE, App
from election_matrix.guard import Guard
from election_matrix.timeline import now
from waiting import until

from .trial import RUNNER, Site, Trial, first_token

STAGES = ("starting leader", "starting standby", "queued", "being granted", "leading")
# The longest random pauses before a kill, in seconds.
MAX_PAUSE, MAX_PAUSE_AFTER_GRANT = 0.1, 0.03
VICTIM, SURVIVOR = "first", "second"


class Series:
    """The elections of one client, which may run concurrently."""

    def __init__(self, client: str, kills: int, site: Site, stack: ExitStack) -> None:
        self.elections = math.ceil(kills / 2)
        self._client, self._kills = client, kills
        self._seed = f"{os.environ.get('TENURE_TEST_SEED', '0')}/{client}"
        self._stages = random.Random(self._seed).sample(STAGES, len(STAGES))
        self._guards = {it: Guard(site.cluster.dir, stack, f"{client}-{it}") for it in (VICTIM, SURVIVOR)}
        for guard in self._guards.values():
            guard.start(site.env)
        self._killed: list[str] = []
        self._granted_at_start: list[bool] = []
        # The milliseconds from the kill of a leader until the other candidate works.
        self._takeovers: list[float] = []
        # The latest seconds from the start of a process until it campaigns, and from then until it works.
        self._load_time, self._request_time = 0.2, 0.1

    def play(self, trial: Trial, number: int) -> None:
        stage, rng = self._stages[number % len(STAGES)], random.Random(f"{self._seed}/{number}")
        unproved, revoked = self._unproved_deaths(), set[int]()
        survivor = self._kill_first(trial, stage, rng)

        def survivor_works() -> bool:
            # The guard leaves such a lease to expire, which would take ten minutes.
            if self._unproved_deaths() > unproved and (lease := trial.lease()).get("holder") == VICTIM:
                revoked.add(int(lease["token"]))
                fields = {"token": lease["token"], "holderIsDead": True}
                trial.replica.post(f"namespaces/default/leases/{trial.name}/revoke", fields)
            return bool(survivor.terms())

        if stage == "starting leader":
            until(survivor_works, "the second candidate works", PATIENCE, pause=0.02)
        token = first_token(survivor)
        self._killed.append(stage)
        if 2 * number + 1 < self._kills:
            heir = trial.add_heir()
            survivor.wait_until_guarded()
            time.sleep(rng.uniform(0, MAX_PAUSE))
            survivor.kill()
            until(lambda: heir.token, "the runner succeeds the second candidate", PATIENCE, pause=0.02)
            self._killed.append("leading")
            trial.expect_cause(token, "DIED")
            expect_equal(trial.lease()["holder"], RUNNER, "the last holder")
        trial.wait_for_queue()
        # A grant that its waiter has not claimed yet may also expire by itself.
        for term in next(app for app in trial.apps if app.holder == VICTIM).terms():
            if term.token not in revoked:
                trial.expect_cause(term.token, "DIED")
        if stage == "starting leader":
            self._granted_at_start.append(any(hold["holder"] == VICTIM for hold in trial.holds()))
        trial.expect_no_overlap()

    def _unproved_deaths(self) -> int:
        """Counts the processes that were killed after they had connected, but before the guard had seen them."""
        return self._guards[VICTIM].messages().count("died before the guard could find its children")

    def _kill_first(self, trial: Trial, stage: str, rng: random.Random) -> App:
        """Returns the second candidate."""
        if stage == "starting leader":
            self._kill_during_start(trial, rng)
            return self._start(trial, SURVIVOR)
        if stage == "starting standby":
            survivor = self._lead(trial, SURVIVOR)
            self._kill_during_start(trial, rng)
        elif stage == "queued":
            survivor, victim = self._lead(trial, SURVIVOR), self._enqueue(trial, VICTIM)
            time.sleep(rng.uniform(0, MAX_PAUSE))
            guard = self._guards[VICTIM]
            start = len(guard.messages())
            victim.kill()
            request = f"default/{trial.name} of {VICTIM}"
            until(lambda: _reports_end(guard.messages()[start:], request), f"the guard ends {request}", PATIENCE)
        elif stage == "being granted":
            gate = Rival(trial.replica, trial.name, "gate", {})
            victim, survivor = self._enqueue(trial, VICTIM), self._enqueue(trial, SURVIVOR)
            gate.release()
            time.sleep(rng.uniform(0, MAX_PAUSE_AFTER_GRANT) * rng.random())
            victim.kill()
        else:
            victim, survivor = self._lead(trial, VICTIM), self._enqueue(trial, SURVIVOR)
            time.sleep(rng.uniform(0, MAX_PAUSE))
            killed_at = now()
            victim.kill()
            first_token(survivor)
            self._takeovers.append((survivor.terms()[0].first - killed_at) / 1000)
        return survivor

    def _start(self, trial: Trial, holder: str) -> App:
        return trial.start(holder, guard=self._guards[holder])

    def _lead(self, trial: Trial, holder: str) -> App:
        started_at, app = time.monotonic(), self._start(trial, holder)
        _wait_for_campaign(app)
        loaded_at = time.monotonic()
        first_token(app)
        self._load_time, self._request_time = loaded_at - started_at, time.monotonic() - loaded_at
        app.wait_until_guarded()
        return app

    def _enqueue(self, trial: Trial, holder: str) -> App:
        app = self._start(trial, holder)
        _wait_for_campaign(app)
        until(lambda: holder in trial.queue(), f"{holder} is queued", PATIENCE, pause=0.05)
        app.wait_until_guarded()
        return app

    def _kill_during_start(self, trial: Trial, rng: random.Random) -> None:
        """Most kills come while the SDK registers and sends its first request."""
        app = self._start(trial, VICTIM)
        if rng.random() < 0.2:
            time.sleep(rng.uniform(0, self._load_time))
        else:
            _wait_for_campaign(app)
            time.sleep(rng.uniform(0, self._request_time))
        app.kill()

    def summary(self) -> str:
        counts = Counter(self._killed)
        text = f"{self._client}: {len(self._killed)} kills: " + ", ".join(f"{counts[it]} {it}" for it in STAGES)
        text += f"; {sum(self._granted_at_start)} starting leaders had been granted the lease"
        text += f"; {self._unproved_deaths()} died before the guard had seen them"
        if times := sorted(self._takeovers):
            median, p99 = statistics.median(times), times[math.ceil(0.99 * len(times)) - 1]
            text += f"; {len(times)} takeovers under load: median {median:.0f} ms, p99 {p99:.0f} ms"
        return text


def _reports_end(messages: str, request: str) -> bool:
    """Simultaneous deaths share one message, which names the first three requests and counts the others."""
    ends = [line for line in messages.splitlines() if line.startswith("a process died: ended ")]
    return any(request in line or line.endswith(" more") for line in ends)


def _wait_for_campaign(app: App) -> None:
    until(lambda: app.has_said("campaigning"), f"{app.holder} campaigns", PATIENCE, pause=0.005)
