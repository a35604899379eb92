"""The keys of one cluster of Patroni. Each is a lease: a hold, or a record in the annotations of one that nobody holds.

Invariant: nothing is renewed in the background, and only a node that leads already waits in a queue. A Patroni that
hangs must lose its holds, and Patroni chooses the successor itself.
"""

from __future__ import annotations

import base64
import uuid
from contextlib import closing
from typing import NamedTuple

from ... import Client, Misuse, OutcomeUnknown, Refused
from ..._core import clock
from ..._core.hedging import HedgedRequest
from ..._core.http import Request
from ..._core.session import Session
from ..._core.transport import Call, lease_path, namespace_path
from ..._info import Json, duration_of, lease_of
from ._values import KEY, MAX_RECORD_BYTES, SCOPE, VALUE, WRITE_ID, name_of, pack, unpack

_PAGE_SIZE = 10_000
_CONFLICTS = ("REVISION_MISMATCH", "LEASE_EXISTS", "LEASE_NOT_FOUND")
# It stands in for an unknown holder after a restore or a recovery, and for that of a lease which was deleted by force.
_QUARANTINE = "tenure.dev/quarantine"
# A grant from the queue lasts 2 s until its first renewal. That must be confirmed within these seconds.
_CLAIM_SECONDS = 1.25


class Entry(NamedTuple):
    """A key that exists. A record has no holder, and the token 0. A hold lasts at least until `ends`."""

    revision: int
    value: str
    holder: str = ""
    token: int = 0
    ends: clock.Instant = clock.Instant(0, 0)
    is_revoked: bool = False

    @property
    def is_quarantined(self) -> bool:
        return self.holder == _QUARANTINE


def selector_of(scope: str) -> str:
    """Returns the selector for all leases below the path of a scope."""
    return f"{SCOPE}={name_of(scope)}"


class Keys:
    """The calls of one operation, which together take at most `seconds`. All of them may be repeated."""

    def __init__(self, client: Client, scope: str, seconds: float) -> None:
        self._client, self._scope, self._deadline = client, scope, clock.now().plus(seconds)
        # The cluster of Tenure that has answered the last list.
        self.cluster_id = ""

    def try_out(self, leader_path: str, holder: str) -> str:
        """Returns the id of the cluster. Raises the error of a client with which a node could not lead."""
        self._leases(self._scope)
        lease = {"namespace": self._client.namespace, "name": name_of(leader_path)}
        for question in ({"verb": "ACQUIRE", "holder": holder}, {"verb": "PUT"}):
            if not (answer := self._hedge("GET", "/v1/access/check", lease | question)).get("allowed"):
                raise Refused(answer.get("explanation", ""), "RIGHT_MISSING")
        return self.cluster_id

    def read(self, prefix: str) -> dict[str, Entry]:
        """Returns the keys below a prefix, from one linearizable list."""
        entries, sent = {}, clock.now()
        for path, found in self._leases(prefix).items():
            lease, key = lease_of(found), path[len(prefix) :]
            if VALUE in lease.annotations:
                entries[key] = Entry(lease.revision, unpack(path, lease.annotations[VALUE]))
            elif lease.state == "HELD":
                value, ends = unpack(path, lease.data.decode(errors="replace")), sent.plus(lease.expires_in or 0)
                entries[key] = Entry(lease.revision, value, lease.holder, lease.token, ends, lease.revoked)
        return entries

    def acquire(self, path: str, holder: str, ttl: int, data: str = "", **fields: object) -> int:
        """Returns the token of a new hold, or 0 if the key is held."""
        fields.update(holder=holder, duration=f"{ttl}s", requestId=uuid.uuid4().hex, holderData=_base64(data))
        answer = self._send("POST", self._route(path) + "/acquire", {**fields, **self._marks(path)})
        granted = answer.get("granted")
        if not (found := (granted or answer.get("denied", {})).get("lease")):
            return 0
        lease = lease_of(found)
        if (granted or lease.holder == _QUARANTINE) and not (SCOPE in lease.labels and KEY in lease.annotations):
            # Somebody else has created the lease, and lists would miss it.
            self._send("PUT", self._route(path), {**self._marks(path), "requestId": uuid.uuid4().hex})
        if not granted:
            return 0
        return lease.token if not granted.get("mustRenew") or self.renew(path, lease.token, ttl) else 0

    def acquire_next(self, path: str, holder: str, ttl: int, ends: clock.Instant) -> int:
        """Waits for a hold that `ends` soon, so that the key is never free. Returns the new token, or 0.

        The place in the queue must be confirmed in the time of the operation. It then keeps others from the key until
        shortly after `ends`, and so the operation lasts until then.
        """
        latest = ends.plus(_CLAIM_SECONDS)
        fields = {"holder": holder, "duration": f"{ttl}s", "requestId": uuid.uuid4().hex, **self._marks(path)}

        async def decision(session: Session) -> Json:
            while (left := self._time_left()) > 0:
                fields["waitFor"] = duration_of(max(clock.now().until(latest), 0) + _CLAIM_SECONDS)
                request = Request("POST", self._route(path) + "/acquire", fields)
                with closing(Call(session, useful_for=left)) as call:
                    while message := await call.next(request, clock.now().until(latest)):
                        if "queued" not in message:
                            return message
            raise OutcomeUnknown("no replica has granted the key in time")

        if not (granted := self._client._call(decision).wait().get("granted")):
            return 0
        self._deadline, token = latest, int(granted["lease"]["token"])
        return token if self.renew(path, token, ttl) else 0

    def renew(self, path: str, token: int, ttl: int, data: str | None = None) -> bool:
        """Tells whether the hold goes on."""
        item = {"token": token, "duration": f"{ttl}s", "namespace": self._client.namespace, "name": name_of(path)}
        if data is not None:
            item["holderData"] = _base64(data)
        renewed = self._hedge("POST", "/v1/renew", {"items": [item]})["results"][0].get("renewed")
        if renewed and "dataError" in renewed:
            raise Refused(f"{path} is renewed, but keeps its old value: {renewed['dataError']}")
        return renewed is not None

    def release(self, path: str, token: int) -> bool:
        """Ends a hold, and tells whether it was that of the token."""
        return bool(self._send("POST", self._route(path) + "/release", {"token": token})["outcome"] != "NOT_HOLDER")

    def put(self, path: str, value: str, revision: int | None = None, create: bool = False) -> int:
        """Writes a record, and returns its new revision, or 0 if the condition is not met."""
        is_written, current = self._write(path, value, revision or 0, create)
        return current if is_written else 0

    def replace(self, path: str, value: str) -> int:
        """Writes a record whatever it holds. Each attempt names a revision, so no copy undoes a later write."""
        is_written, revision = False, self._revision_of(path)
        # The deadline of the operation bounds this loop.
        while not is_written:
            is_written, revision = self._write(path, value, revision, create=not revision)
        return revision

    def _write(self, path: str, value: str, revision: int, create: bool) -> tuple[bool, int]:
        """Returns whether the record was written, and its current revision."""
        fields, write_id = self._marks(path), uuid.uuid4().hex
        fields["annotations"].update({VALUE: pack(path, value, MAX_RECORD_BYTES), WRITE_ID: write_id})
        fields.update(ifRevision=revision, mustNotExist=create, requestId=write_id)
        # Below cluster version 12, a repeated attempt conflicts with the success of an earlier one, which the id shows.
        answer = self._unless(_CONFLICTS, "PUT", path, fields) or self._unless(_CONFLICTS, "GET", path, {})
        lease = answer.get("lease", {})
        return lease.get("annotations", {}).get(WRITE_ID) == write_id, int(lease.get("revision", 0))

    def _revision_of(self, path: str) -> int:
        return int(self._leases(path).get(path, {}).get("revision", 0))

    def delete(self, path: str, revision: int | None = None) -> bool:
        """Tells whether the record is gone. It stays if it has another revision."""
        if not revision:
            # Without a condition, a late copy could delete a later record.
            while (current := self._revision_of(path)) and not self.delete(path, current):
                continue
            return True
        try:
            self._unless(("LEASE_NOT_FOUND",), "DELETE", path, {"ifRevision": revision, "requestId": uuid.uuid4().hex})
        except Refused as error:
            if error.reason != "REVISION_MISMATCH":
                raise
            return False
        return True

    def delete_all(self, prefix: str, leader_path: str = "") -> bool:
        """Deletes the keys below a prefix. It releases their holds, so it needs no right to revoke.

        A hold on `leader_path` stays, because its database may still take writes.
        """
        for path, lease in self._leases(prefix).items():
            if lease["state"] == "HELD":
                if path == leader_path or lease["holder"] == _QUARANTINE:
                    continue
                self.release(path, int(lease["token"]))
            self.delete(path)
        return True

    def _leases(self, prefix: str) -> dict[str, Json]:
        fields = {"labelSelector": selector_of(self._scope), "pageSize": _PAGE_SIZE}
        page = self._hedge("GET", namespace_path(self._client.namespace) + "/leases", fields)
        self.cluster_id = page["header"]["clusterId"]
        if page.get("nextPageToken"):
            raise Misuse(f"too many leases have the label {fields['labelSelector']}; delete those of former members")
        leases = ((lease.get("annotations", {}).get(KEY, ""), lease) for lease in page.get("leases", []))
        return {path: lease for path, lease in leases if path.startswith(prefix) and lease["name"] == name_of(path)}

    def _marks(self, path: str) -> Json:
        return {"labels": {SCOPE: name_of(self._scope)}, "annotations": {KEY: path}}

    def _route(self, path: str) -> str:
        return lease_path(self._client.namespace, name_of(path))

    def _unless(self, reasons: tuple[str, ...], method: str, path: str, fields: Json) -> Json:
        try:
            return self._hedge(method, self._route(path), fields)
        except Refused as error:
            if error.reason not in reasons:
                raise
            return {}

    def _hedge(self, method: str, route: str, fields: Json) -> Json:
        """Sends a call that may run twice at once, so that a late answer counts."""
        # The first hedge comes after half of this time.
        left = 2 * min(self._time_left() / 3, self._client._settings.attempt_timeout)
        request = HedgedRequest(self._client._session, Request(method, route, fields), left)
        return self._client._call(lambda _: request.send(self._time_left)).wait()[1]

    def _time_left(self) -> float:
        return clock.now().until(self._deadline)

    def _send(self, method: str, route: str, fields: Json) -> Json:
        # The last pause of a call may exceed its limit by a tenth.
        left, request = self._time_left() / 1.1, Request(method, route, fields)
        if left <= 0:
            raise OutcomeUnknown("the replicas did not respond within retry_timeout")
        return self._client._call(lambda session: Call(session, useful_for=left).unary(request)).wait()


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
