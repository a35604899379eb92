"""The gaps that the SDKs of 0.1.4 have with their own server too. After the healing, they are held to every rule."""

from __future__ import annotations

from .checker import Rule
from .faults import Fault, empty


def known_gaps(fault: Fault, route: str) -> set[Rule]:
    """Returns the rules that a released SDK may break while this fault lasts."""
    if fault.is_outage:
        # Its observers have no way to report lost contact.
        return {Rule.STALE}
    if fault.delay > 3:
        # It abandons every attempt after 3 s, except for renewals, and a watch that cannot reopen fails.
        return {Rule.NO_SUCCESSOR, Rule.VACANCY, Rule.STALE, Rule.EXIT}
    if fault.is_silent and route in ("service", "nginx"):
        # Each of its few, slow attempts meets the silent replica again with a probability of a third.
        return {Rule.LOST, Rule.NO_SUCCESSOR, Rule.VACANCY, Rule.STALE, Rule.EXIT}
    if fault.is_stuck and route in ("service", "nginx"):
        # A replica does not shed its watches behind a balancer, because they could not resume without a quorum.
        return {Rule.STALE}
    if fault.inject is empty and route in ("service", "nginx"):
        # A watch can spend all of its 10 s at a replica that has just started.
        return {Rule.EXIT}
    return set()
