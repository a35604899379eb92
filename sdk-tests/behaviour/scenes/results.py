"""Holds that tell how their work went.

- `result`: A release and a completion send the result that the program has set, and `get` shows it with the failures in
  a row. A long message is cut.
- `exception`: The block form reports a success, or a failure with the type of the exception and without its text, also
  with `at_most_once`. Cancelled work has no result of its own. In Rust the exception is a panic, and a release after
  `at_most_once` is a success.
- `success`: Work that returns under its lease ends the failures in a row, also after a request to yield, and also as a
  run with `at_most_once` that names its next due time. After a loss it has no result, and a lease without failures
  stores none.
- `next-due`: The completion writes the next due time, and the job becomes overdue. A run with `at_most_once` writes it
  although its work fails, except in Rust, where the program makes that call.
- `failing-shard`: A shard that is released with a failure comes back after growing pauses, and the other one stays.
"""

from __future__ import annotations

import time

from waiting import until

from ..checks import expect, expect_equal, expect_named
from ..driver import Driver, Json
from ..rival import SOON, expect_free
from ..stage import HOLD, LONG_MS, Stage, scene
from ..world import Replica
from .runs import due, expect_done, failing, text
from .shards import LASTING, expect_undisturbed, take

FAILURE: Json = {"fail": True, "code": 42, "message": "disk full"}
# In these SDKs, work that stops early throws, so its lease is left to expire.
THROWING = ("js", "java")
SUCCESS: Json = {"fail": False, "code": 0, "message": ""}


def last_result(replica: Replica, name: str) -> Json | None:
    """Waits for the end of the newest hold, and returns its result. That of a success is empty."""
    expect_free(replica, name)
    result: Json | None = replica.get(f"namespaces/default/leases/{name}/history")["holds"][0].get("result")
    return result


@scene("result")
def release_and_completion_send_what_the_program_has_set(stage: Stage) -> None:
    replica, name, job = stage.world.plain, stage.lease_name(), stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    for result, count in (FAILURE, 1), ({**FAILURE, "code": -1, "message": "€" * 100_000}, 2), (SUCCESS, 0):
        driver.must("acquire", name=name, duration_ms=LONG_MS)
        driver.must("set_result", name=name, **result)
        driver.must("release", name=name)
        wanted = {"failed": result["fail"], "code": result["code"], "message": result["message"][: 256 // 3]}
        expect_equal(driver.must("results", name=name), {"ok": True, "failures": count, **wanted}, "the results")
    driver.must("acquire", name=name, duration_ms=LONG_MS)
    driver.must("release", name=name)
    expect_equal(last_result(replica, name), None, "the result of a plain release")

    driver.must("once", name=job, **due(1))
    driver.must("set_result", name=job, **FAILURE)
    for step in "complete", "release":
        driver.must(step, name=job)
        expect_equal(driver.must("results", name=job)["failures"], 1, f"the failures after {step}")
    expect_done(replica, job, 1)


@scene("exception")
def block_tells_the_type_of_its_exception_and_never_the_text(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    for at_most_once in False, True:
        name = stage.lease_name()
        driver.must("run_once", name=name, at_most_once=at_most_once, cancel=True, **{**due(1), "duration_ms": 5000})
        # Rust has no block, so it takes any release of a run that was completed first for a success.
        cancelled: Json | None = {} if at_most_once and stage.sdk == "rust" else None
        if stage.sdk in THROWING:
            cancelled = {"failed": True, "message": "the hold has expired"}
        expect_equal(last_result(replica, name), cancelled, "the result of cancelled work")
        driver.must("run_once", name=name, at_most_once=at_most_once, **failing(2))
        result = last_result(replica, name) or {}
        expect(result.get("failed"), f"work that fails has the result {result}")
        expect_named(result["message"], "panic" if stage.sdk == "rust" else "WorkFailed")
        expect("command" not in result["message"], f"the result has the text of the exception: {result}")
        driver.must("run_once", name=name, at_most_once=at_most_once, **due(3))
        expect_equal(last_result(replica, name), {}, "the result of work that ends normally")


def failures(replica: Replica, name: str) -> int:
    """Waits for the end of the newest hold, and returns the failures in a row."""
    expect_free(replica, name)
    return int(replica.lease(name).get("results", {}).get("failures", 0))


@scene("exception")
def failure_is_recorded_while_the_lease_is_left_to_expire(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    driver.must("run_once", name=name, fail=True, **due(1))
    until(lambda: replica.lease(name).get("results", {}).get("failures") == 1, "the failure is recorded", SOON)
    # Python's block releases as a mutex does, Go's work returns its error, and the Rust driver asks for a release.
    is_left = stage.sdk in THROWING
    expect_equal(replica.lease(name)["state"], "HELD" if is_left else "FREE", "the state after the failure")


def fail_once(driver: Driver, name: str) -> None:
    """Releases a hold with a failure."""
    driver.must("acquire", name=name, duration_ms=LONG_MS)
    driver.must("set_result", name=name, **FAILURE)
    driver.must("release", name=name)


@scene("success")
def work_of_an_election_ends_the_failures_and_stores_no_other_success(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    driver.must("lead_once", name=name)
    expect_equal(last_result(replica, name), None, "the result under a lease without failures")
    fail_once(driver, name)
    expect_equal(failures(replica, name), 1, "the failures after work that fails")
    driver.must("lead_once", name=name)
    expect_equal((last_result(replica, name), failures(replica, name)), ({}, 0), "the result and the failures")
    driver.must("lead_once", name=name)
    expect_equal(last_result(replica, name), None, "the result after a success")


@scene("success")
def work_that_returns_has_succeeded_after_a_yield_but_not_after_a_loss(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver, operator = (stage.connected(stage.direct(replica)) for _ in range(2))
    fail_once(driver, name)
    # Without a drain time the holder is preempted, and the cluster still takes the result of its release.
    for drain_ms, left in (0, 1), (LONG_MS, 0):
        expect_free(replica, name)
        driver.send("lead_once", name=name, until_stopped=True, duration_ms=HOLD * 1000)
        until(lambda: replica.lease(name).get("state") == "HELD", "the candidate leads", SOON)
        operator.must("yield", name=name, drain_ms=drain_ms)
        driver.success("lead_once")
        expect_equal(failures(replica, name), left, f"the failures after a drain time of {drain_ms} ms")


@scene("success")
def run_that_names_the_next_one_ends_the_failures(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    for at_most_once in False, True:
        name = stage.lease_name()
        driver.must("run_once", name=name, at_most_once=at_most_once, **failing(1))
        expect_equal(failures(replica, name), 1, f"the failures with {at_most_once=}")
        driver.must("run_once", name=name, at_most_once=at_most_once, next_due_ms=due(3)["due_ms"], **due(2))
        seen = last_result(replica, name), failures(replica, name)
        expect_equal(seen, ({}, 0), f"the result and the failures with {at_most_once=}")


@scene("next-due")
def run_that_is_not_repeated_names_the_next_one_although_it_fails(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    for at_most_once in False, True:
        name = stage.lease_name()
        driver.must("run_once", name=name, at_most_once=at_most_once, next_due_ms=due(2)["due_ms"], **failing(1))
        expect_equal(failures(replica, name), 1, f"the failures with {at_most_once=}")
        expect_done(replica, name, 1 if at_most_once else None)
        named = None if stage.sdk == "rust" else text(2)
        # A run that is to be repeated stays the next one.
        wanted = named if at_most_once else text(1)
        seen = replica.lease(name)["job"].get("next", {}).get("dueTime")
        expect_equal(seen, wanted, f"the next due time with {at_most_once=}")


@scene("next-due")
def job_of_a_program_can_be_overdue(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    for at_most_once in False, True:
        name = stage.lease_name()
        driver.must("run_once", name=name, at_most_once=at_most_once, next_due_ms=due(30)["due_ms"], **due(1))
        job = replica.lease(name).get("job", {})
        seen = job.get("next", {}).get("dueTime"), job.get("state")
        expect_equal(seen, (text(30), "OVERDUE"), f"the next due time and the state with {at_most_once=}")


@scene("failing-shard")
def shard_waits_longer_each_time_and_harms_no_other(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    driver.must("join", name=name, count=2, **LASTING)
    shards, began = take(driver, name, 2), time.monotonic()
    for _ in range(4):
        driver.must("set_result", name=f"{name}:1", **FAILURE)
        driver.must("release", name=f"{name}:1")
        expect_equal(driver.must("next_shard", name=name, wait_ms=SOON * 1000)["number"], 1, "the next shard")
    # The pauses add up to 1.5 s.
    expect(time.monotonic() - began > 1.2, "the failing shard has come back without growing pauses")
    results = driver.must("results", name=f"{name}:1")
    expect_equal((results["failures"], results["code"]), (4, 42), "the failures and the code")
    expect_equal(replica.lease(name)["group"].get("failing"), 1, "the number of failing shards")
    expect_undisturbed(driver, name, {0: shards[0]})
