"""The driver for the suite of behaviour, whose protocol is in sdk-tests/behaviour/driver.py."""

from __future__ import annotations

import asyncio
import itertools
import json
import sys
import threading
import traceback
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from typing import Any

import tenure

Json = dict[str, Any]

DURATIONS = {
    "timeout_ms": "request_timeout",
    "duration_ms": "duration",
    "preempt_after_ms": "preempt_after",
    "drain_ms": "drain",
}
NO_OPTIONS = ("do", "name", "as", "wait_ms", "steps", "typed", "extra", "count", "due_ms", "fail")
NO_OPTIONS += ("cancel", "next_due_ms", "until_stopped")


def wait_of(command: Json) -> float:
    return command.get("wait_ms", 0) / 1e3


def options_of(command: Json) -> Json:
    options = {key: value for key, value in command.items() if key not in NO_OPTIONS}
    for field, option in DURATIONS.items():
        if field in options:
            milliseconds = options.pop(field)
            options[option] = timedelta(milliseconds=milliseconds) if command.get("typed") else milliseconds / 1e3
    return {**options, **command.get("extra", {})}


class WorkFailed(Exception):
    """The failure of work that is told to fail."""


class Candidate:
    """A call of `run_until` in the background, whose work returns only at the release."""

    def __init__(self, election: tenure.Election) -> None:
        self._shutdown, self._elected = threading.Event(), Future[tenure.Term]()
        self._ended = Future[None]()
        threading.Thread(target=self._run, args=(election,), daemon=True).start()
        self.term = self._elected.result()

    def release(self) -> None:
        self._shutdown.set()
        self._ended.result()

    def _run(self, election: tenure.Election) -> None:
        try:
            election.run_until(self._shutdown, self._work)
            self._ended.set_result(None)
        except Exception as error:
            (self._ended if self._elected.done() else self._elected).set_exception(error)

    def _work(self, term: tenure.Term) -> None:
        self._elected.set_result(term)
        self._shutdown.wait()


class Driver:
    """The client and the leases. Each public method is a command."""

    def __init__(self) -> None:
        self.leases: dict[str, tenure.Lease] = {}
        self.candidates: dict[str, Candidate] = {}
        self.groups: dict[str, tenure.ShardGroup] = {}
        self.runs: dict[str, tenure.Run] = {}
        self.seen: dict[str, str] = {}

    def connect(self, command: Json) -> Json:
        self.client = tenure.Client(**options_of(command))
        return {"shown": repr(self.client)}

    def close_client(self, command: Json) -> Json:
        self.client.close()
        return {}

    def acquire(self, command: Json) -> Json:
        lease = self.client.lease(command["name"], timeout=wait_of(command), **options_of(command)).__enter__()
        self.leases[command.get("as", command["name"])] = lease
        return {"token": lease.token, "number": lease.number}

    def acquire_all(self, command: Json) -> Json:
        locks = [self.client.lease(wanted["name"], **options_of(wanted)) for wanted in command["leases"]]
        if not (leases := self.client.acquire_all(locks, wait_of(command))):
            raise tenure.NotAcquired("somebody else holds one of the leases")
        self.leases.update((lease.name, lease) for lease in leases)
        return {"tokens": [lease.token for lease in leases]}

    def _election(self, command: Json) -> tenure.Election:
        return self.client.election(command["name"], **options_of(command))

    def campaign(self, command: Json) -> Json:
        candidate = self.candidates[command["name"]] = Candidate(self._election(command))
        return {"token": candidate.term.token}

    def lead(self, command: Json) -> Json:
        terms = itertools.count()

        def work(term: tenure.Term) -> None:
            if next(terms) == 0 and term.cancelled.wait() and command.get("fail"):
                raise WorkFailed("the work fails, as the command asks")

        self._election(command).run_until(threading.Event(), work)
        return {}

    def lead_once(self, command: Json) -> Json:
        shutdown = threading.Event()

        def work(term: tenure.Term) -> None:
            if command.get("until_stopped"):
                term.cancelled.wait()
            shutdown.set()

        self._election(command).run_until(shutdown, work)
        return {}

    def held(self, command: Json) -> Json:
        if candidate := self.candidates.get(command["name"]):
            return {"held": candidate.term.is_leader}
        return {"held": self.leases[command["name"]].valid}

    def lost(self, command: Json) -> Json:
        lease = self.leases[command["name"]]
        return {"lost": lease.lost.wait(wait_of(command)), "reason": lease.lost_reason}

    def yielding(self, command: Json) -> Json:
        if candidate := self.candidates.get(command["name"]):
            return {"requested": candidate.term.cancelled.wait(wait_of(command))}
        lease = self.leases[command["name"]]
        requested, left = lease.yield_requested.wait(wait_of(command)), lease.yield_in
        return {"requested": requested, "yield_in_ms": None if left is None else left * 1e3}

    def release(self, command: Json) -> Json:
        (self.candidates.pop(command["name"], None) or self.leases[command["name"]]).release(**options_of(command))
        return {}

    def set_result(self, command: Json) -> Json:
        self.leases[command["name"]].set_result(tenure.HoldResult(command["fail"], command["code"], command["message"]))
        return {}

    def results(self, command: Json) -> Json:
        results = self.client.get(command["name"]).results
        return {"failures": results.failures, **vars(results.last)}

    def request_yield(self, command: Json) -> Json:
        self.client.request_yield(command["name"], **options_of(command))
        return {}

    def revoke(self, command: Json) -> Json:
        return {"revoked": self.client.revoke(command["name"], **options_of(command)) is not None}

    def leader(self, command: Json) -> Json:
        leader = self._election(command).leader()
        return {"holder": leader.holder if leader else ""}

    def follow(self, command: Json) -> Json:
        threading.Thread(target=self._follow, args=(command["what"], command["name"]), daemon=True).start()
        return {}

    def _follow(self, what: str, name: str) -> None:
        try:
            if what == "leader":
                for leader in self.client.election(name).observe():
                    self.seen[what] = leader.holder if leader else ""
            elif what == "nodes":
                for nodes in self.client.nodes().watch():
                    self.seen[what] = ",".join(node.name for node in nodes if node.condition == "READY")
            else:
                with self.client.watch(name) as events:
                    self.seen[what] = "watching"
                    for _ in events:
                        pass
        except tenure.TenureError as error:
            self.seen[what] = "relist" if isinstance(error, tenure.Relist) else f"failed: {error}"

    def followed(self, command: Json) -> Json:
        return {"seen": self.seen.get(command["what"])}

    def subleases(self, command: Json) -> Json:
        held = (lease for lease in self.client.list(subleases_of=command["name"]) if lease.held)
        return {"holders": [{"number": it.number, "holder": it.holder, "weight": it.weight} for it in held]}

    def join(self, command: Json) -> Json:
        self.groups[command["name"]] = self.client.shard_group(command["name"], command["count"], **options_of(command))
        return {}

    def next_shard(self, command: Json) -> Json:
        try:
            shard = self.groups[command["name"]].next(wait_of(command))
        except (TimeoutError, StopIteration) as end:
            return {"number": None, "token": None, "ended": isinstance(end, StopIteration)}
        self.leases[f"{shard.name}:{shard.number}"] = shard
        return {"number": shard.number, "token": shard.token, "ended": False}

    def leave(self, command: Json) -> Json:
        self.groups[command["name"]].leave()
        return {}

    def close_group(self, command: Json) -> Json:
        self.groups[command["name"]].close(**options_of(command))
        return {}

    def once(self, command: Json) -> Json:
        if run := self._once(command).acquire():
            self.leases[run.name] = self.runs[run.name] = run
        return {"token": run and run.token}

    def complete(self, command: Json) -> Json:
        self.runs[command["name"]].complete()
        return {}

    def run_once(self, command: Json) -> Json:
        with suppress(WorkFailed, CancelledError), self._once(command) as run:
            if run and "next_due_ms" in command:
                run.set_next_due(datetime.fromtimestamp(command["next_due_ms"] / 1e3, timezone.utc))
            if run and command.get("cancel"):
                raise CancelledError
            if run and command.get("fail"):
                raise WorkFailed("the work fails, as the command asks")
        return {"ran": run is not None}

    def _once(self, command: Json) -> tenure.Once:
        due = datetime.fromtimestamp(command["due_ms"] / 1e3, timezone.utc)
        timeout = wait_of(command) if "wait_ms" in command else None
        return self.client.once(command["name"], due, timeout=timeout, **options_of(command))

    def cancelled(self, command: Json) -> Json:
        async def main() -> None:
            client = tenure.aio.Client()
            lease = await client.lease(command["name"], **options_of(command)).acquire(blocking=False)
            for step in command["steps"]:
                task = asyncio.create_task(lease.release() if step == "release" else client.close())
                await asyncio.sleep(0)
                task.cancel()
                with suppress(asyncio.CancelledError, tenure.TenureError):
                    await task

        asyncio.run(main())
        return {}


def main() -> None:
    driver = Driver()
    for line in sys.stdin:
        command = json.loads(line)
        try:
            method = "request_yield" if command["do"] == "yield" else command["do"]
            answer = {"ok": True, **getattr(driver, method)(command)}
        except Exception:
            # A limit of 0 leaves out the lines of source, whose words a scene would take for those of the error.
            answer = {"ok": False, "error": traceback.format_exc(limit=0)}
        print(json.dumps(answer), flush=True)
        if "close" in command.get("steps", ()):
            return


if __name__ == "__main__":
    main()
