"""Groups of workers, among whom the cluster divides shards.

- `shards`: A worker gets each shard once, as a lease with its number and token. After a join it hears of a yield for
  half of them, and holds those until it releases them. The SDK itself releases a shard that is asked to yield before
  the program has taken it. The shards of a worker that leaves come back with larger tokens.
- `shards-leave`: `leave` ends the place and the iteration, releases the shards that were not taken, and asks the
  program to yield the others, which stay held. `close` releases the rest.
- `shards-restart`: `close` with `keep` ends the place and the handles, and releases nothing. A join with `reclaim` then
  gets the same shards with larger tokens. A second place of the same holder makes the group fail, and its shards are
  asked to yield: `another process`.
- `shards-connection`: A broken connection changes no token, and later offers arrive. A worker that has lost its place,
  because it could not claim its shards, joins again.
- `shards-refused`: Another count, a plain request for a group, and a worker for a lease in plain use fail without
  another attempt: `SHARDS_MISMATCH`. Without a replica, every SDK names a `count` of 0 or 131,073, a `limit` and a
  `priority`.
"""

from __future__ import annotations

from waiting import until

from ..checks import expect, expect_equal, expect_named
from ..driver import Driver, Json
from ..rival import SOON, expect_free, expect_queue
from ..stage import HOLD, LONG_MS, Stage, scene
from ..world import Replica

DRAIN_MS = 90_000
# A worker with these options hears of a yield within a few seconds.
ALERT = {"holder": "web-1", "duration_ms": HOLD * 1000, "drain_ms": DRAIN_MS}
# No shard of a worker with these options runs out during a case, so only a release or a reclaim frees it.
LASTING = {"holder": "web-1", "duration_ms": LONG_MS}
WRONG_OPTIONS: list[tuple[str, Json]] = [
    ("count", {"count": 0}),
    ("count", {"count": 131_073}),
    ("limit", {"count": 2, "limit": 2}),
    ("priority", {"count": 2, "priority": 5}),
]


def take(driver: Driver, name: str, count: int) -> dict[int, int]:
    """Takes so many shards, after which there must be no more, and returns the token of each number."""
    answers = [driver.must("next_shard", name=name, wait_ms=SOON * 1000) for _ in range(count)]
    shards = {answer["number"]: answer["token"] for answer in answers if answer.get("token")}
    expect_equal(len(shards), count, "the number of different shards")
    more = driver.must("next_shard", name=name, wait_ms=50)
    expect(more.get("token") is None and not more.get("ended"), f"after its {count} shards the group gave {more}")
    return shards


def held(replica: Replica, name: str, *, yielding: bool = False) -> dict[int, int]:
    """Returns the token of each shard that is held, or only of those that are asked to yield."""
    leases = replica.get(f"namespaces/default/leases?subleasesOf={name}").get("leases", [])
    wanted = (it for it in leases if it.get("state") == "HELD" and (not yielding or "yieldIn" in it))
    return {lease["number"]: int(lease["token"]) for lease in wanted}


def expect_moved(new: dict[int, int], old: dict[int, int]) -> None:
    """Fails unless the same shards have larger tokens."""
    expect_equal(sorted(new), sorted(old), "the numbers of the shards")
    expect(all(new[number] > old[number] for number in old), f"the tokens {new} do not fence {old}")


def expect_asked_to_yield(driver: Driver, name: str, shards: dict[int, int]) -> None:
    """Fails unless the program hears that it should give these shards up, and still holds them."""
    for shard in (f"{name}:{number}" for number in shards):
        expect(driver.must("yielding", name=shard, wait_ms=SOON * 1000)["requested"], f"{shard} is not asked to yield")
        expect(driver.must("held", name=shard)["held"], f"{shard} was lost before its release")


def expect_undisturbed(driver: Driver, name: str, shards: dict[int, int]) -> None:
    """Fails unless the program holds these shards, and is not asked to give them up."""
    for shard in (f"{name}:{number}" for number in shards):
        expect(not driver.must("yielding", name=shard, wait_ms=0)["requested"], f"{shard} is asked to yield")
        expect(driver.must("held", name=shard)["held"], f"{shard} was lost")


@scene("shards")
def join_moves_half_of_the_shards_by_yields(stage: Stage) -> None:
    replica, name, unread = stage.world.plain, stage.lease_name(), stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    for group in name, unread:
        driver.must("join", name=group, count=4, **ALERT)
    shards = take(driver, name, 4)
    expect_equal(shards, held(replica, name), "the tokens of the shards")
    until(lambda: len(held(replica, unread)) == 4, "the second group has got shards", SOON)
    rival, other = stage.worker(name, "rival", 4), stage.worker(unread, "rival", 4)

    until(lambda: len(held(replica, name, yielding=True)) == 2, "two shards are asked to yield", SOON)
    moving = held(replica, name, yielding=True)
    expect_asked_to_yield(driver, name, moving)
    expect_undisturbed(driver, name, {number: shards[number] for number in shards.keys() - moving.keys()})
    expect_equal(held(replica, name), shards, "the tokens before the release")
    for number in moving:
        driver.must("release", name=f"{name}:{number}")
    expect_moved(moved := rival.expect_shards(2), moving)
    rival.leave()
    expect_moved(take(driver, name, 2), moved)

    theirs = other.expect_shards(2)
    expect_equal({**take(driver, unread, 2), **theirs}, held(replica, unread), "the shards that were taken late")


@scene("shards-connection")
def worker_that_has_lost_its_place_joins_again(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    relay = stage.relay(replica)
    driver = stage.connected(stage.url(relay.host))
    driver.must("join", name=name, count=2, **ALERT)
    with relay.delaying_requests():
        expect_queue(replica, name)
    expect_equal(take(driver, name, 2), held(replica, name), "the tokens of the shards")
    expect_queue(replica, name, "web-1")


@scene("shards-connection")
def broken_connection_moves_nothing(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    relay = stage.relay(replica)
    driver = stage.connected(stage.url(relay.host))
    driver.must("join", name=name, count=4, reclaim=True, **ALERT)
    rival = stage.worker(name, "rival", 4)
    theirs, ours = rival.expect_shards(2), take(driver, name, 2)

    def attached() -> list[str]:
        queue = replica.get(f"namespaces/default/leases/{name}?includeQueue=true").get("queue", [])
        return [waiter["holder"] for waiter in queue if not waiter.get("detached")]

    relay.close()
    until(lambda: attached() == ["rival"], "the replica has noticed the broken connection", SOON)
    relay.open(stage.api(replica))
    until(lambda: attached() == ["web-1", "rival"], "the worker has come back to its place", SOON)
    expect_equal(held(replica, name), {**ours, **theirs}, "the tokens of the shards")
    rival.leave()
    expect_moved(take(driver, name, 2), theirs)
    expect_undisturbed(driver, name, ours)


@scene("shards-leave")
def program_drains_what_it_has_taken(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    driver.must("join", name=name, count=3, **LASTING)
    answers = [driver.must("next_shard", name=name, wait_ms=SOON * 1000) for _ in range(2)]
    taken = {answer.get("number", 0): answer.get("token", 0) for answer in answers}
    driver.must("leave", name=name)
    expect_queue(replica, name)
    answer = driver.must("next_shard", name=name, wait_ms=SOON * 1000)
    expect(answer.get("ended") and answer.get("token") is None, f"after the leave the group gave {answer}")
    until(lambda: held(replica, name) == taken, f"the shards that are held are {taken}", SOON)
    expect_asked_to_yield(driver, name, taken)
    driver.must("release", name=f"{name}:{min(taken)}")
    driver.must("close_group", name=name, keep=False)
    expect(not driver.must("held", name=f"{name}:{max(taken)}")["held"], "a shard is held after the close")
    expect_free(replica, name)


@scene("shards-restart")
def restart_keeps_the_shards_and_a_twin_ends_the_group(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    driver.must("join", name=name, count=3, **LASTING)
    before = take(driver, name, 3)
    driver.must("close_group", name=name, keep=True)
    expect_queue(replica, name)
    for number in before:
        expect(driver.must("lost", name=f"{name}:{number}", wait_ms=SOON * 1000)["lost"], "a kept shard is not lost")
    expect_equal(held(replica, name), before, "the tokens of the shards that were kept")

    driver.must("connect", urls=[stage.direct(replica)], timeout_ms=LONG_MS)
    driver.must("join", name=name, count=3, reclaim=True, **LASTING)
    expect_moved(after := take(driver, name, 3), before)
    ends = [hold.get("endReason") for hold in replica.get(f"namespaces/default/leases/{name}:0/history")["holds"]]
    expect("RECLAIMED" in ends and "RELEASED" not in ends, f"the holds of a shard have ended as {ends}")

    stage.worker(name, "web-1", 3)
    expect_named(driver.must_fail("next_shard", name=name, wait_ms=SOON * 1000), "another process")
    expect_asked_to_yield(driver, name, after)


@scene("shards-refused")
def join_fails_clearly_and_holds_nothing(stage: Stage) -> None:
    replica, group, plain = stage.world.plain, stage.lease_name(), stage.lease_name()
    # Nothing listens at this address, so only the SDK itself can name an option.
    driver = stage.connected(stage.url(stage.relay().host), timeout_ms=1000)
    for option, options in WRONG_OPTIONS:
        expect_named(driver.must_fail("join", name=group, **options), option)

    # The calls have more time than their answers, so they fail only if the SDK does not try again.
    driver.must("connect", urls=[stage.direct(replica)], timeout_ms=LONG_MS)
    stage.worker(group, "rival", 4)
    stage.rival(plain, "rival")
    expect_named(driver.must_fail("join", name=group, count=5), "SHARDS_MISMATCH")
    expect_named(driver.must_fail("acquire", name=group, wait_ms=LONG_MS), "SHARDS_MISMATCH")
    expect_named(driver.must_fail("join", name=plain, count=4), "SHARDS_MISMATCH")
    expect_queue(replica, group, "rival")
