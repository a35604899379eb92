"""The commands that hold a lease for some work. They stop it a third of the duration before the deadline.

- `tenure-renewing`: `exec`, `elect`, `cron` and `shards` keep their work running under a lease of 15 s while all
  replicas answer 3.5 s late, and while one of three is frozen.
- `tenure-resuming`: After an outage that has cost the lease, `elect`, `cron` and `shards` release the hold that they
  have given up, and start their work again.
"""

from __future__ import annotations

import time
from pathlib import Path

from waiting import until

from ..checks import expect, expect_equal
from ..outage import AFTER_LOSS, SHORT, TIMEOUT, expect_resumed, outage
from ..relay import Relay
from ..renewals import Renewals, freezing, sleep_until
from ..rival import SOON
from ..stage import Stage, scene

DURATION = 15
DELAY = 3.5
ARGUMENTS = {"exec": [], "elect": [], "cron": ["@every 1s"], "shards": ["--count", "1"]}
# The work notes the token at its start, and a line when it is told to stop.
WORK = 'trap \'echo stopped >> "$0"; exit\' TERM; echo "$TENURE_TOKEN" >> "$0"; sleep 600 & wait'


class Work:
    """A command of `tenure` whose work has begun under the lease `name`."""

    def __init__(self, stage: Stage, command: str, relays: list[Relay], *flags: str) -> None:
        name, self._file = stage.lease_name(), None if command == "elect" else Path(stage.file(""))
        self.name = f"{name}:0" if command == "shards" else name
        work = ["--", "sh", "-c", WORK, str(self._file)] if self._file else []
        self._command = stage.command(relays, command, name, *ARGUMENTS[command], *flags, *work)
        self.token = int(until(self.journal, f"the work of {command} has begun", SOON)[0])

    def journal(self) -> list[str]:
        """Returns what the work has noted. `elect` runs none, so the rows of its table stand for that."""
        if self._file:
            return self._file.read_text().split()
        rows = [row for row in map(str.split, self._command.transcript()) if row[1:2] in (["ELECTED"], ["LOST"])]
        return [row[3] if row[1] == "ELECTED" else "stopped" for row in rows]


@scene("tenure-renewing", list(ARGUMENTS))
def work_goes_on(stage: Stage, command: str) -> None:
    slow, partly_frozen = stage.relays(3), stage.relays(3)
    late = Work(stage, command, slow, f"--duration={DURATION}s")
    for relay in slow:
        relay.delay_answers(DELAY)
    hedging = Work(stage, command, partly_frozen, f"--duration={DURATION}s")
    renewals = Renewals(hedging.name, hedging.token, partly_frozen)
    renewals.fault = freezing(1)
    sleep_until(renewals.began + DURATION + 1)
    for work, when in (late, f"with answers that are {DELAY} s late"), (hedging, "with a frozen replica"):
        expect_equal(work.journal(), [str(work.token)], f"the journal of the work {when}")
        expect_equal(int(stage.world.plain.lease(work.name)["token"]), work.token, f"the token {when}")
    expect(len(renewals.links()) > 1, "the frozen replica has met no renewal")


@scene("tenure-resuming", ["elect", "cron", "shards"])
def lost_hold_is_released_and_work_starts_again(stage: Stage, command: str) -> None:
    [relay] = stage.relays(1)
    work = Work(stage, command, [relay], f"--duration={SHORT}s", f"--timeout={TIMEOUT}s")
    with outage(stage, relay, work.token):
        time.sleep(SHORT + AFTER_LOSS)
    expect_resumed(stage.world.plain, work.name, work.token)

    def tokens() -> list[int]:
        return [int(line) for line in work.journal() if line.isdigit()]

    until(lambda: tokens()[-1] > work.token, "the work has started again", SOON)
