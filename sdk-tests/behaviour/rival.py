"""Holders and waiters of the runner's own, which compete with an SDK and cost no process."""

from __future__ import annotations

import contextlib
import json
import threading

from waiting import until

from .checks import expect
from .driver import Json
from .world import Replica

# A rival renews only to claim its grant, so its hold must outlast any case.
DURATION = "600s"
# The seconds within which something that must happen does, even on a busy machine.
SOON = 20


class Rival:
    """One request over HTTP, with any fields of the API. It holds the lease or waits for it once it is made."""

    def __init__(self, replica: Replica, name: str, holder: str, fields: Json) -> None:
        self.token, self.end_reason = 0, ""
        self._replica, self._path = replica, f"namespaces/default/leases/{name}"
        self._request = {"holder": holder, "requestId": f"{name}/{holder}"}
        self._answered = threading.Event()
        request = {**self._request, "duration": DURATION, "waitFor": DURATION, **fields}
        self._stream = replica.open(self._path + "/acquire", request)
        threading.Thread(target=self._follow, daemon=True).start()
        expect(self._answered.wait(SOON), f"the replica has not answered the request of {holder}")

    def _follow(self) -> None:
        with contextlib.suppress(OSError), self._stream:
            for message in map(json.loads, self._stream):
                self._hear(message)
                self._answered.set()

    def _hear(self, message: Json) -> None:
        self.end_reason = message.get("ended", {}).get("reason", "")
        if granted := message.get("granted"):
            token = int(granted["lease"]["token"])
            if "renewed" in self._renew(token):
                self.token = token

    def _renew(self, token: int) -> Json:
        return dict(self._replica.post("renew", {"items": [{"token": token}]})["results"][0])

    def expect_granted(self) -> int:
        """Waits until the rival holds the lease, and returns its token."""
        until(lambda: self.token, f"{self._request['holder']} has got the lease", SOON)
        return self.token

    def expect_yielding(self) -> None:
        """Waits until the holder of the lease is asked to yield."""
        until(lambda: "yieldIn" in self._replica.get(self._path)["lease"], "a holder is asked to yield", SOON)

    def complete(self) -> None:
        """Marks the due time of the hold as done."""
        self._replica.post(self._path + "/complete", {"token": self.expect_granted()})

    def release(self) -> None:
        """Ends the hold, or gives up the place in the queue."""
        self._replica.post(self._path + "/release", self._request)


class Worker(Rival):
    """A rival in a group. `shards` has the token of each of its numbers. It releases a shard that is asked to yield."""

    def __init__(self, replica: Replica, name: str, holder: str, count: int) -> None:
        self.shards: dict[int, int] = {}
        super().__init__(replica, name, holder, {"shards": count})

    def _hear(self, message: Json) -> None:
        # The stream repeats `queued` every 2 s, which is the time to look for yields.
        offered = {shard["number"]: int(shard["token"]) for shard in message.get("offered", {}).get("shards", [])}
        kept = {}
        for number, token in {**self.shards, **offered}.items():
            renewed = self._renew(token).get("renewed")
            if renewed is not None and "yieldIn" not in renewed:
                kept[number] = token
            else:
                self._replica.post(self._path + "/release", {"token": token})
        self.shards = kept

    def expect_shards(self, count: int) -> dict[int, int]:
        """Waits until the worker holds so many shards, and returns them."""
        until(lambda: len(self.shards) == count, f"{self._request['holder']} has got {count} shards", SOON)
        return self.shards

    def leave(self) -> None:
        """Gives up the place, and then all shards."""
        shards = self.shards
        self.release()
        for token in shards.values():
            self._replica.post(self._path + "/release", {"token": token})


def expect_queue(replica: Replica, name: str, *holders: str) -> None:
    """Waits until just these holders wait for a lease, in this order."""

    def waiting() -> tuple[str, ...]:
        answer = replica.get(f"namespaces/default/leases/{name}?includeQueue=true")
        return tuple(waiter["holder"] for waiter in answer.get("queue", []))

    until(lambda: waiting() == holders, f"the queue of {name} is {list(holders)}", SOON)


def expect_free(replica: Replica, name: str) -> None:
    """Waits until nobody holds a lease or waits for it."""
    until(lambda: replica.lease(name).get("state") != "HELD", f"{name} is released", SOON)
