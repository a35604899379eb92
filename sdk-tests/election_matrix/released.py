"""What the SDKs of 0.1.4 cannot do with any server. They are held to all other rules, and to all after the healing."""

from __future__ import annotations

from .checker import Rule
from .faults import Fault


def known_gaps(fault: Fault, route: str) -> set[Rule]:
    """Returns the rules that a released SDK may break while this fault lasts."""
    if fault.is_outage:
        # Its observers have no way to report lost contact.
        return {Rule.STALE}
    if fault.delay > 3:
        # It abandons every attempt after 3 s, except for renewals.
        return {Rule.NO_SUCCESSOR, Rule.VACANCY, Rule.STALE}
    if fault.is_silent and route in ("service", "nginx"):
        # Each of its few, slow attempts meets the silent replica again with a probability of a third.
        return {Rule.LOST, Rule.NO_SUCCESSOR, Rule.VACANCY, Rule.STALE, Rule.EXIT}
    return set()
