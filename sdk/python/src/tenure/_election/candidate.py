"""The campaigns of one election in one process."""

from __future__ import annotations

from .._core.acquire import Spec, campaign
from .._core.hold import Hold
from .._core.session import Job, Session
from .._errors import Misuse
from .calls import Call
from .status import Tracker


class Candidate:
    """The state that the calls of an election share."""

    def __init__(self, session: Session, spec: Spec) -> None:
        self.session, self.tracker = session, Tracker(session.guard if spec.guarded else None)
        # `run_until` has one holder name for all of its terms.
        self.named_spec = spec.named()
        # The work of the last term of `run_until`, which may be stuck.
        self.last_work: Call | None = None
        # The only key is None. A dictionary can note the first of several claims in one step.
        self._runs: dict[None, object] = {}

    def campaign(self) -> Job[Hold]:
        """Starts a campaign."""
        return Job.call(self.session, campaign(self.session, self.named_spec, self.tracker), self.session.release)

    def begin_run(self, run: object) -> None:
        """Raises Misuse if another `run_until` is in progress."""
        if self._runs.setdefault(None, run) is not run:
            raise Misuse("run_until is already running; create another election for a second candidate")

    def end_run(self) -> None:
        """Permits the next `run_until`."""
        self.tracker.is_campaigning = self.tracker.is_unhealthy = False
        self._runs.clear()
