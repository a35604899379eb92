"""Options and variables as people write them from memory.

- `wrong-options`: A duration of 15 ns is refused: `duration`. Python and JavaScript refuse a misspelt option of a
  client, a lease or an election by its name, and a duration that is `true`. Without a replica, every SDK names a weight
  that is above the limit or has none, `shared` with a limit, `reclaim` with either, and a `drain` or `preempt_after` of
  25 h.
- `durations`: A lease of 90.5 s in the language's own type lasts 90.5 s at the replica. A timeout in that type ends a
  call.
- `other-variable`: With only `TENURE_ENDPOINTS` set, a warning names `TENURE_URLS`; in Rust it is the other way round.
  The client still uses the addresses of `tenured dev`.
"""

from __future__ import annotations

from waiting import until

from ..checks import expect, expect_named
from ..driver import Json
from ..stage import PATIENT_MS, Stage, scene

# The compilers of the other languages refuse unknown options and values of a wrong type.
DURATION_OPTION = {"python": "duration", "js": "durationMs"}
# The default timeout of every SDK is longer.
TIMEOUT_LIMIT = 9
TOO_LONG_MS = 25 * 3600 * 1000
WRONG_SHARES: list[tuple[str, Json]] = [
    ("weight", {"limit": 2, "weight": 3}),
    ("weight", {"weight": 2}),
    ("weight", {"shared": True, "weight": 2}),
    ("shared", {"shared": True, "limit": 2}),
    ("reclaim", {"limit": 2, "reclaim": True, "holder": "web-1"}),
    ("reclaim", {"shared": True, "reclaim": True, "holder": "web-1"}),
]


@scene("wrong-options")
def wrong_option_is_refused_by_name(stage: Stage) -> None:
    url, name = stage.direct(stage.world.plain), stage.lease_name()
    driver = stage.connected(url)
    for do in "acquire", "campaign":
        expect_named(driver.must_fail(do, name=name, duration_ms=0.000015), "duration")
        if option := DURATION_OPTION.get(stage.sdk):
            expect_named(driver.must_fail(do, name=name, extra={"duration_secs": 60}), "duration_secs")
            expect_named(driver.must_fail(do, name=name, extra={option: True}), "duration")
    if stage.sdk in DURATION_OPTION:
        expect_named(driver.must_fail("connect", extra={"url": url}), "url")
    expect(not stage.world.plain.lease(name), "a call with a wrong option has made the lease")


@scene("wrong-options")
def wrong_share_or_time_is_refused_before_anything_is_sent(stage: Stage) -> None:
    # Nothing listens at this address, so only the SDK itself can name an option.
    driver, name = stage.connected(stage.url(stage.relay().host), timeout_ms=1000), stage.lease_name()
    for option, options in WRONG_SHARES:
        expect_named(driver.must_fail("acquire", name=name, **options), option)
    for do in "acquire", "campaign":
        expect_named(driver.must_fail(do, name=name, drain_ms=TOO_LONG_MS), "drain")
        expect_named(driver.must_fail(do, name=name, preempt_after_ms=TOO_LONG_MS), "preempt")
    # The wrong request comes second in the order, and must not wait for the first.
    leases = [{"name": name}, {"name": f"{name}-b", "limit": 2, "weight": 3}]
    expect_named(driver.must_fail("acquire_all", leases=leases, wait_ms=0), "weight")


@scene("durations")
def duration_has_the_type_of_the_language(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica), typed=True)
    for do in "acquire", "campaign":
        name = stage.lease_name()
        driver.must(do, name=name, duration_ms=90_500, typed=True)
        duration = replica.lease(name)["duration"]
        expect(float(duration.removesuffix("s")) == 90.5, f"the lease of {do} lasts {duration}")
    driver.must("connect", urls=[stage.url(stage.relay().freeze().host)], timeout_ms=1000, typed=True)
    driver.send("acquire", name=stage.lease_name())
    expect(not driver.answer(TIMEOUT_LIMIT)["ok"], "a frozen address has served a call")


@scene("other-variable")
def missing_variable_is_named(stage: Stage) -> None:
    world, name = stage.world, stage.lease_name()
    address = "{}:{}".format(*stage.other_api(world.plain))
    other = {"TENURE_URLS": f"http://{address}"} if stage.speaks_grpc else {"TENURE_ENDPOINTS": address}
    driver = stage.driver(**other)
    driver.must("connect", timeout_ms=PATIENT_MS)
    driver.must("acquire", name=name)
    expect(world.dev.lease(name), "the lease is not at the replica of tenured dev")
    until(lambda: stage.variable in driver.warnings(), f"a warning names {stage.variable}", 5)

    driver = stage.driver(**other, **{stage.variable: stage.direct(world.plain)})
    for options in {}, {"urls": [stage.direct(world.plain)]}:
        driver.must("connect", timeout_ms=PATIENT_MS, **options)
        driver.must("acquire", name=stage.lease_name())
    driver.close()
    expect(stage.variable not in driver.warnings(), "there is a warning although both variables are set")
