"""Small records in the annotations of leases that nobody holds."""

from __future__ import annotations

import uuid
from datetime import datetime

from .. import Client, OutcomeUnknown, PutOptions, Refused, safe_name

MAX_ATTEMPTS = 5
_WRITE_ID = "tenure.dev/write-id"
_LAST_RUN = "tenure.dev/last-run"


def compare_and_set(client: Client, name: str, revision: int, fields: PutOptions) -> bool:
    """Edits a lease that has this revision, or creates it for 0. Returns True to at most one of all who try.

    A random id in the lease shows whether an attempt without an answer was the one that won.
    """
    write_id = uuid.uuid4().hex
    annotations = {**fields.get("annotations", {}), _WRITE_ID: write_id}
    fields = {**fields, "annotations": annotations, "if_revision": revision, "must_not_exist": not revision}
    unanswered = 0
    while True:
        try:
            client.put(name, **fields)
            return True
        except OutcomeUnknown:
            unanswered += 1
            if unanswered == MAX_ATTEMPTS:
                raise
        except Refused as error:
            if error.reason not in ("LEASE_EXISTS", "REVISION_MISMATCH", "LEASE_NOT_FOUND"):
                raise
            lease = client.get(name) if unanswered else None
            return lease is not None and lease.annotations.get(_WRITE_ID) == write_id


class LastRun:
    """The `time` at which a job last ran in any process, as the cluster has it now. It is None before the first run."""

    def __init__(self, client: Client, job: str) -> None:
        self._client, self._name = client, safe_name(f"{job}.last-run")
        lease = client.get(self._name)
        self._revision = lease.revision if lease else 0
        text = lease.annotations.get(_LAST_RUN) if lease else None
        self.time = datetime.fromisoformat(text) if text else None

    def advance(self, time: datetime) -> bool:
        """Records the next run, and tells whether it is this process that may start it."""
        return compare_and_set(self._client, self._name, self._revision, {"annotations": {_LAST_RUN: time.isoformat()}})
