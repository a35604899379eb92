"""Workers that claim their shards, and runs of schedules, for scenes that a test looks at."""

import calendar
import json
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPException

from api import Api, acquire_request, encoded, path
from waiting import until

# The number of times that a worker joins. On a busy machine it may claim too late, and lose its place.
MAX_JOINS = 20


class Group:
    """Workers that stay until they leave or the cluster ends. They renew once, and so never hear of a yield."""

    def __init__(self, api: Api, key: str, count: int, holders: list[str]) -> None:
        self._api, self._key = api, key
        self._requests = {holder: acquire_request(holder, shards=count) for holder in holders}
        self._claimed: set[str] = set()
        for holder in holders:
            threading.Thread(target=self._work, args=(holder,), daemon=True).start()
        until(lambda: sum(shard["token"] in self._claimed for shard in self.shards()) == count)
        until(lambda: api.lease(key).get("waiters") == len(holders))

    def _work(self, holder: str) -> None:
        with suppress(OSError, HTTPException, ValueError):
            for _ in range(MAX_JOINS):
                with closing(self._api.wait(self._key, self._requests[holder])) as messages:
                    for message in messages:
                        if message.get("ended", {}).get("reason") == "RELEASED":
                            return
                        if "offered" in message:
                            self._claim([shard["token"] for shard in message["offered"]["shards"]])

    def _claim(self, tokens: list[str]) -> None:
        results = self._api.call("POST", "/v1/renew", {"items": [{"token": token} for token in tokens]})["results"]
        self._claimed.update(token for token, result in zip(tokens, results, strict=True) if "renewed" in result)

    def shards(self) -> list[dict[str, str]]:
        """Returns the shards that are held, in the order of their numbers."""
        leases, _, name = path(self._key).rpartition("/")
        listed = self._api.call("GET", f"{leases}?subleasesOf={name}&pageSize=10000").get("leases", [])
        return sorted((shard for shard in listed if shard["state"] == "HELD"), key=lambda shard: shard["number"])

    def fail(self, number: int, message: str) -> None:
        """Releases a shard with a failure."""
        token, result = self._api.lease(f"{self._key}:{number}")["token"], {"failed": True, "message": message}
        self._api.call("POST", f"{path(self._key)}/release", {"token": token, "result": result})

    def leave(self) -> None:
        """Ends all places. The workers keep their shards, and nobody is left to take one that becomes free."""
        for holder, request in self._requests.items():
            self._api.call("POST", f"{path(self._key)}/release", {"requestId": request["requestId"], "holder": holder})


def stamp(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(seconds))


def begin_run(api: Api, key: str, holder: str, due: int, period: int, schedule: str) -> str:
    """Takes a run as `tenure cron` does, and returns its token."""
    data = {"schedule": schedule, "timeZone": "Europe/Berlin", "nextDue": stamp(due + period)}
    return api.acquire(key, holder, dueTime=stamp(due), holderData=encoded(json.dumps(data)))


def attend(api: Api, key: str, runner: str, schedule: str, due: int, period: int = 3600) -> None:
    """Makes a job, as a runner does at its start."""
    first = {"dueTime": stamp(due), "finishBy": stamp(due + period)}
    request = {"action": "ATTEND", "runner": runner, "schedules": [schedule], "timeZone": "UTC", "next": first}
    api.call("POST", f"{path(key)}/job", request)


def make_run(api: Api, key: str, runner: str, due: int, period: int, **result: object) -> None:
    """Makes the next run of a job, with the fields of its result."""
    revision = api.lease(key)["job"]["periods"][0]["revision"]
    token = api.acquire(key, runner, dueTime=stamp(due), followsJob=True)
    finish_run(api, key, token, result=result, next={"dueTime": stamp(due + period)}, periodRevision=revision)


def kill_group(api: Api, key: str, count: int) -> None:
    """Makes a group whose only worker is gone without leaving."""
    with closing(api.wait(key, acquire_request("killed", shards=count, duration="2s"))) as messages:
        next(messages)


def finish_run(api: Api, key: str, token: str, **fields: object) -> None:
    api.call("POST", f"{path(key)}/complete", {"token": token, **fields})
    api.release(key, token)


def miss_runs(api: Api, key: str, runner: str, count: int, period: int) -> None:
    """Leaves out the next runs of a job, as a runner does that has started too late for them."""
    job = api.lease(key)["job"]
    due = calendar.timegm(time.strptime(job["next"]["dueTime"], "%Y-%m-%dT%H:%M:%SZ"))
    missed = {"first": stamp(due), "last": stamp(due + (count - 1) * period), "count": count, "reason": "NO_RUNNER"}
    conditions = {"ifDueTime": stamp(due), "ifPeriodRevision": job["periods"][0]["revision"]}
    move = {"action": "ATTEND", "runner": runner, "next": {"dueTime": stamp(due + count * period)}, "leftOut": missed}
    api.call("POST", f"{path(key)}/job", move | conditions)
