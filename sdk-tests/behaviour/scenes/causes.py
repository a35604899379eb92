"""Mistakes in the address or the authority, which look like a cluster that is down unless the SDK tells them.

"Told at once" means that a failure or a warning has the cause within 10 s, which allows for a busy machine, although
the call may take 60 s. The cause is found by the words below, in any case of letters. "A candidate goes on" means that
it warns at once with the same words, and leads when the mistake is mended from outside.

- `wrong-ca`: An acquire is told at once if the replica's certificate or its own is from another authority:
  `certificate`. A candidate goes on.
- `wrong-host`: An acquire is told at once that the lookup of a name has failed. A candidate goes on.
- `wrong-port`: An acquire is told at once: `refused` where nothing listens, and `port` at a replica's port for another
  protocol. A candidate goes on.
- `wrong-scheme`: An acquire is told at once: `https://` or `TLS` without encryption at a port that needs it, and
  `http://` or `TLS` the other way round. A candidate goes on.
- `one-wrong-url`: A URL with a wrong certificate, port or scheme does not fail a call that the other URL can serve.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from dataclasses import dataclass

from waiting import until

from ..authority import Authority
from ..checks import expect
from ..stage import Play, Stage, scene

# An SDK needs about a second to tell a cause. The rest is for a busy machine.
AT_ONCE = 10
# An SDK that tells the cause only when the call is over is far too late.
CALL_TIMEOUT_MS = 60_000
# A candidate must outlast the mistake for so many seconds after its warning.
GOES_ON = 1
ELECTION_TIMEOUT = 30


@dataclass
class Mistake:
    """A client that cannot work, the pattern of the cause, and the function that mends the mistake from outside."""

    url: str
    options: dict[str, str]
    cause: str
    mend: Callable[[], object]


def other_authority(stage: Stage) -> Mistake:
    world = stage.world
    options = stage.credentials(world.secure)
    stage.file(world.stranger.file.read_text(), replacing=options["ca"])
    right = world.authority.file.read_text()
    return Mistake(stage.direct(world.secure), options, "certificate", lambda: stage.file(right, options["ca"]))


def user_of_other_authority(stage: Stage) -> Mistake:
    world = stage.world
    options = stage.credentials(world.secure)

    def install(authority: Authority) -> None:
        for option, text in zip(("cert", "key"), authority.pair("alice"), strict=True):
            stage.file(text, replacing=options[option])

    install(world.stranger)
    return Mistake(stage.direct(world.secure), options, "certificate", lambda: install(world.authority))


def unknown_name(stage: Stage) -> Mistake:
    name = stage.name(stage.relay(stage.world.plain))
    names = stage.world.name_server.names
    del names[name.host]
    cause = r"\bname\b|lookup|look up|resolve|no such host|UnknownHost|ENOTFOUND"
    return Mistake(stage.url(name.host), {}, cause, lambda: names.update({name.host: name}))


def nothing_listens(stage: Stage) -> Mistake:
    relay = stage.relay()
    return Mistake(stage.url(relay.host), {}, "refused", lambda: relay.open(stage.api(stage.world.plain)))


def other_protocol(stage: Stage) -> Mistake:
    relay = stage.relay().open(stage.other_api(stage.world.plain))
    return Mistake(stage.url(relay.host), {}, r"\bport\b", lambda: relay.open(stage.api(stage.world.plain)))


def tls_is_missing(stage: Stage) -> Mistake:
    relay = stage.relay(stage.world.secure)
    return Mistake(stage.url(relay.host), {}, r"https://|\bTLS\b", lambda: relay.open(stage.api(stage.world.plain)))


def tls_is_not_spoken(stage: Stage) -> Mistake:
    relay, secure = stage.relay(stage.world.plain), stage.world.secure
    url = stage.url(stage.name(relay).host, tls=True)
    return Mistake(url, stage.credentials(secure), r"http://|\bTLS\b", lambda: relay.open(stage.api(secure)))


def scenes_of_mistakes(play: Play) -> Play:
    """Adds a function to the scenes of all mistakes."""
    scene("wrong-ca", [other_authority, user_of_other_authority])(play)
    scene("wrong-host", [unknown_name])(play)
    scene("wrong-port", [nothing_listens, other_protocol])(play)
    return scene("wrong-scheme", [tls_is_missing, tls_is_not_spoken])(play)


@scenes_of_mistakes
def acquire_is_told_at_once(stage: Stage, make: Callable[[Stage], Mistake]) -> None:
    mistake = make(stage)
    driver = stage.connected(mistake.url, timeout_ms=CALL_TIMEOUT_MS, **mistake.options)
    driver.send("acquire", name=stage.lease_name())

    def warns() -> bool:
        return bool(re.search(mistake.cause, driver.warnings(), re.IGNORECASE))

    until(lambda: warns() or driver.has_answered(), f"something says /{mistake.cause}/", AT_ONCE)
    if not warns():
        error = driver.answer().get("error", "")
        expect(re.search(mistake.cause, error, re.IGNORECASE), f"the failure does not say /{mistake.cause}/: {error}")


@scenes_of_mistakes
def candidate_warns_and_goes_on(stage: Stage, make: Callable[[Stage], Mistake]) -> None:
    mistake = make(stage)
    driver = stage.connected(mistake.url, timeout_ms=CALL_TIMEOUT_MS, **mistake.options)
    driver.send("campaign", name=stage.lease_name())
    until(
        lambda: re.search(mistake.cause, driver.warnings(), re.IGNORECASE) or driver.has_answered(),
        f"a warning says /{mistake.cause}/",
        AT_ONCE,
    )
    time.sleep(GOES_ON)
    expect(not driver.has_answered(), "the campaign has ended")
    mistake.mend()
    expect(driver.answer(ELECTION_TIMEOUT)["ok"], "the campaign has failed after the mistake was mended")


@scene("one-wrong-url")
def other_url_serves_the_call(stage: Stage) -> None:
    plain, secure, driver = stage.world.plain, stage.world.secure, stage.driver()
    wrong_urls = [
        (secure, stage.url(stage.name(stage.relay(secure), domain="other.test").host, tls=True)),
        (secure, stage.url(stage.name(stage.relay(plain)).host, tls=True)),
        (plain, stage.url(*stage.api(secure))),
        (plain, stage.url(*stage.other_api(plain))),
    ]
    # A client begins with a random endpoint.
    for replica, wrong in wrong_urls * 5:
        driver.must("connect", urls=[wrong, stage.direct(replica)], timeout_ms=20_000, **stage.credentials(replica))
        driver.must("acquire", name=stage.lease_name())
