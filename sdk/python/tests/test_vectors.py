"""The vectors that all SDKs share."""

import json

import pytest
from support import SDK

import tenure
from tenure._core import clock
from tenure._core.hold import Hold, Terms, safe_duration
from tenure._core.keepalive import batches
from tenure._durations import microseconds
from tenure._errors import error_of


def cases(file, key="cases"):
    return pytest.mark.parametrize("case", json.loads((SDK / f"../../sdk-tests/{file}.json").read_text())[key])


def at(microseconds):
    return clock.Instant(microseconds * 1000, microseconds * 1000)


@pytest.fixture
def set_clock(monkeypatch):
    return lambda instant: monkeypatch.setattr(clock, "now", lambda: instant)


@cases("deadlines", "terms")
def test_the_default_terms_are_the_shared_ones(case):
    terms = Terms.of(case["duration_ms"] / 1e3)
    found = [round(time * 1e9) // 1000 for time in (safe_duration(terms.duration), *terms[1:3])]
    assert found == [case["safe_us"], case["stop_before_us"], case["renew_every_us"]]


@cases("deadlines", "holds")
def test_a_hold_lasts_as_long_as_in_other_sdks(case, set_clock):
    hold = Hold("a", "b", "c", 1, Terms.of(case["duration_ms"] / 1e3, case["stop_before_us"] / 1e6), at(0))
    for step in case["steps"]:
        set_clock(at(step["at_us"]))
        if renewed := step.get("renewed"):
            hold.renewed(at(renewed["sent_us"]), renewed["duration_ms"] / 1e3)
        if step.get("lost"):
            hold.end("EXPIRED")
        assert hold.remaining() == step["remaining_us"] / 1e6


@cases("claims")
def test_the_same_grants_need_no_claim_first_as_in_other_sdks(case):
    terms = Terms.of(case["duration_ms"] / 1e3, case["stop_before_us"] / 1e6)
    assert terms.may_act_before_claim(case["valid_for_ms"] / 1e3, case["elapsed_us"] / 1e6) == case["acts"]


@pytest.mark.parametrize("later", [clock.Instant(10**10, 0), clock.Instant(0, 10**10)])
def test_either_clock_ends_a_hold(later, set_clock):
    set_clock(later)
    assert Hold("a", "b", "c", 1, Terms.of(10), at(0)).reason() == "NOT_RENEWED"


@cases("batching")
def test_renewals_share_messages(case, set_clock):
    set_clock(at(0))
    due = {}
    for group in case["holds"]:
        terms = Terms(15, 0, group["renew_every_ms"] / 1e3)
        sent = at(group["remaining_ms"] * 1000).plus(-safe_duration(15))
        time = None if group["due_in_ms"] is None else at(group["due_in_ms"] * 1000)
        due.update({Hold("a", "b", "c", 1, terms, sent): time for _ in range(group["count"])})
    assert [len(batch) for batch in batches(due)] == case["messages"]


@cases("retries")
def test_each_error_has_its_class(case):
    details, prefix = [], "type.googleapis.com/google.rpc."
    if case["reason"]:
        details.append({"@type": prefix + "ErrorInfo", "reason": case["reason"], "domain": "tenure.dev"})
    if case["retry_after_ms"] is not None:
        details.append({"@type": prefix + "RetryInfo", "retryDelay": f"{case['retry_after_ms'] / 1e3}s"})
    error = error_of(case["http"], {"error": {"status": case["status"], "details": details}})
    assert isinstance(error, getattr(tenure, case["class"].title().replace("_", "")))


@cases("durations", "taken")
def test_a_duration_is_read_as_by_the_command_line(case):
    assert microseconds(case["text"]) == case["us"]


@cases("durations", "refused")
def test_a_wrong_duration_is_refused_with_its_cause(case):
    causes = {"no_unit": "no unit", "ambiguous": " may ", "too_long": "too long", "syntax": "such as 15s"}
    with pytest.raises(tenure.Misuse, match=f"request_timeout.*{causes[case['cause']]}"):
        tenure.Client(request_timeout=case["text"])


@cases("safe-names")
def test_safe_names_are_the_shared_ones(case):
    assert tenure.safe_name(bytes.fromhex(case["hex"])) == case["name"]
