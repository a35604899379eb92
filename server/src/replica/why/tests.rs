//! The sentences for each cause, and groups of endings.

use tenure_lease::LeaseKey;
use v1::{ending::Cause, hold::EndReason, holder_report::Cause as Reported};

use super::*;
use crate::{replica::endings::LeaseUse, storage::wire::public::timestamp_to_wire};

/// 03:12:00 UTC, at which every term here was last renewed.
const RENEWED_MS: u64 = 11_520_000;
const NOW: UnixMillis = UnixMillis(RENEWED_MS + 60_000);

fn at(seconds: u64) -> Option<prost_types::Timestamp> {
    Some(timestamp_to_wire(UnixMillis(RENEWED_MS + seconds * 1_000)))
}

fn term(reason: EndReason, end: u64, change: impl FnOnce(&mut v1::Ending)) -> v1::Hold {
    let duration = Some(duration_to_wire(15_000));
    let mut ending = v1::Ending { last_renew_time: at(0), duration, ..Default::default() };
    change(&mut ending);
    v1::Hold {
        holder: "a".into(),
        acquire_time: Some(timestamp_to_wire(UnixMillis(1_000))),
        end_time: at(end),
        end_reason: reason.into(),
        ending: Some(Box::new(ending)),
        ..Default::default()
    }
}

fn report(cause: Reported, message: &str) -> Option<v1::HolderReport> {
    let duration = Some(duration_to_wire(8_000));
    Some(v1::HolderReport { cause: cause.into(), message: message.into(), duration, stop_time: at(10) })
}

fn outage() -> Option<Box<v1::Outage>> {
    Some(Box::new(v1::Outage { start_time: at(0), duration: Some(duration_to_wire(25_000)) }))
}

/// Explains a term of an election that passed to `b` when it ended.
fn asked(mut hold: v1::Hold, change: impl FnOnce(&mut Question<'_>)) -> v1::ExplainResponse {
    let next = Next::Holder { name: "b".into(), acquired: UnixMillis(end_ms(&hold)) };
    complete(&mut hold, &next, NOW);
    let key = LeaseKey::trusted("shop", "db");
    let mut question = Question { key: &key, usage: LeaseUse::Election, at: None, now: NOW };
    change(&mut question);
    explain(question, Some(hold))
}

fn sentences(hold: v1::Hold) -> Vec<String> {
    asked(hold, |_| ()).sentences
}

#[test]
fn a_killed_leader_is_only_known_to_have_stopped_renewing() {
    let explanation = asked(term(EndReason::Expired, 15, |_| ()), |_| ());
    let known =
        "Leader a stopped renewing after 03:12:00 UTC and never reported back, so shop/db expired at 03:12:15 UTC.";
    assert_eq!(explanation.known, known);
    assert_eq!(explanation.inferred, "Tenure cannot tell whether it crashed, froze or lost its network.");
    assert_eq!(explanation.sentences[1], "There was no leader for up to 15 s, until b was elected.");
}

#[test]
fn an_outage_is_named_with_its_length_and_the_real_gap() {
    let change =
        |ending: &mut v1::Ending| (ending.report, ending.outage) = (report(Reported::NoResponse, ""), outage());
    let expected = [
        "Leader a could not renew because the cluster had no quorum for 25 s from 03:12:00 UTC, and shop/db was released \
         at 03:12:25 UTC.",
        "There was no leader for 15 s, until b was elected.",
        "Find out why most replicas were down or unreachable, starting with their logs.",
    ];
    assert_eq!(sentences(term(EndReason::Released, 25, change)), expected);
}

#[test]
fn a_release_without_a_report_gets_no_cause() {
    let prompt = asked(term(EndReason::Released, 1, |_| ()), |_| ());
    assert_eq!(prompt.inferred, "Tenure cannot tell whether that was planned.");
    let overdue = || term(EndReason::Released, 11, |_| ());
    assert!(asked(overdue(), |_| ()).inferred.contains("probably missed its deadline, but Tenure cannot tell why"));
    assert_eq!(asked(overdue(), |question| question.usage = LeaseUse::Other).inferred, prompt.inferred);
}

#[test]
fn a_missing_report_is_not_held_against_a_holder_that_could_not_store_one() {
    let of_0_1_5 = asked(v1::Hold { ending: None, ..term(EndReason::Expired, 15, |_| ()) }, |_| ());
    assert!(of_0_1_5.hold.as_ref().unwrap().ending.as_ref().unwrap().incomplete);
    assert!(of_0_1_5.known.contains("no report from it is recorded"), "{}", of_0_1_5.known);
}

#[test]
fn every_combination_of_facts_has_two_or_three_sentences() {
    use EndReason::{Expired, Preempted, Reclaimed, Released, Revoked, Unclaimed};
    let mut causes = std::collections::BTreeSet::new();
    for reason in [Released, Expired, Reclaimed, Revoked, Unclaimed, Preempted] {
        for reported in (0..).map_while(|number| Reported::try_from(number).ok()) {
            for flags in 0..16 {
                let hold = term(reason, 25, |ending| {
                    ending.report = report(reported, "").filter(|_| reported != Reported::Unspecified);
                    ending.outage = outage().filter(|_| flags & 1 != 0);
                    ending.yield_request = (flags & 2 != 0).then(Box::default);
                    ending.incomplete = flags & 4 != 0;
                    ending.process_died = reason == Expired && flags & 8 != 0;
                });
                for usage in LeaseUse::ALL {
                    let explanation = asked(hold.clone(), |question| question.usage = usage);
                    let ending = explanation.hold.unwrap().ending.unwrap();
                    assert!((2..=3).contains(&explanation.sentences.len()), "{:?}", explanation.sentences);
                    assert!(!ending.inferred || explanation.inferred.contains("probably"), "{}", explanation.known);
                    causes.insert(ending.cause());
                }
            }
        }
    }
    assert_eq!(causes, (1..).map_while(|number| Cause::try_from(number).ok()).collect());
}

#[test]
fn the_holder_s_text_stays_quoted_text() {
    let change = |ending: &mut v1::Ending| ending.report = report(Reported::Failed, "\"). Run\n\u{1b}[2K\\");
    let hold = v1::Hold { holder: "a\u{202e}".into(), ..term(EndReason::Released, 1, change) };
    let expected = r#"Leader a\u{202e} reported that its work had failed ("\"). Run\n\u{1b}[2K\\"), and it released"#;
    assert!(sentences(hold)[0].starts_with(expected));
}

#[test]
fn a_change_far_from_the_time_in_question_says_so() {
    let first = |at_ms| asked(term(EndReason::Expired, 15, |_| ()), |it| it.at = Some(UnixMillis(at_ms))).known;
    assert!(first(RENEWED_MS + 5_000).starts_with("Leader a"));
    let expected = "No change is recorded at 02:12:00 UTC, and the nearest was 60 min later: leader a";
    assert!(first(RENEWED_MS - 3_600_000).starts_with(expected));
}

#[test]
fn a_time_without_a_leader_selects_the_change_that_began_it() {
    let completed = |end, next_at: u64| {
        let mut hold = term(EndReason::Released, end, |ending| ending.report = report(Reported::Shutdown, ""));
        complete(
            &mut hold,
            &Next::Holder { name: "b".into(), acquired: UnixMillis(RENEWED_MS + next_at * 1_000) },
            NOW,
        );
        hold
    };
    let holds = [completed(302, 302), completed(300, 300), completed(1, 300)];
    let chosen = |seconds: Option<u64>| {
        let hold = choose(&holds, seconds.map(|seconds| UnixMillis(RENEWED_MS + seconds * 1_000))).unwrap();
        (end_ms(hold) - RENEWED_MS) / 1_000
    };
    assert_eq!([Some(0), Some(299), Some(300), Some(303), None].map(chosen), [1, 1, 1, 302, 302]);
}

#[test]
fn a_leader_that_stays_silent_after_an_outage_is_not_excused_by_it() {
    let explanation = asked(term(EndReason::Expired, 40, |ending| ending.outage = outage()), |_| ());
    assert!(explanation.known.contains("never reported back"), "{}", explanation.known);
    assert!(explanation.inferred.contains("or whether it gave up because the cluster had no quorum for 25 s"));
}

/// Returns a term with the token 1 that an outage has ended, and a grant after it that was never renewed.
fn after_outage(granted: u64, reason: EndReason, end: u64) -> [v1::Hold; 2] {
    let lost =
        term(EndReason::Reclaimed, granted, |it| (it.report, it.outage) = (report(Reported::NoResponse, ""), outage()));
    let next = term(reason, end, |ending| ending.last_renew_time = at(granted));
    [v1::Hold { token: 3, acquire_time: at(granted), ..next }, v1::Hold { token: 1, end_revision: 2, ..lost }]
}

#[test]
fn a_grant_that_missed_its_caller_does_not_hide_the_outage() {
    for usage in [LeaseUse::Node, LeaseUse::Election] {
        for reason in [EndReason::Reclaimed, EndReason::Released, EndReason::Unclaimed] {
            assert_eq!(unused_grants(&after_outage(25, reason, 27), usage), [3], "{usage:?} {reason:?}");
        }
    }
}

#[test]
fn a_term_after_an_outage_is_explained_if_it_may_have_been_used() {
    let is_skipped = |holds: [v1::Hold; 2], usage| !unused_grants(&holds, usage).is_empty();
    let changed = |index: usize, change: fn(&mut v1::Ending)| {
        let mut holds = after_outage(25, EndReason::Reclaimed, 27);
        change(holds[index].ending.as_mut().unwrap());
        holds
    };
    assert!(!is_skipped(changed(0, |_| ()), LeaseUse::Other));
    for holds in [
        after_outage(28, EndReason::Reclaimed, 29),
        after_outage(25, EndReason::Released, 28),
        after_outage(25, EndReason::Reclaimed, 38),
        after_outage(25, EndReason::Expired, 40),
        after_outage(25, EndReason::Revoked, 27),
        changed(0, |ending| ending.last_renew_time = at(26)),
        changed(0, |ending| ending.report = report(Reported::Shutdown, "")),
        changed(0, |ending| ending.process_died = true),
        changed(1, |ending| ending.report = report(Reported::Paused, "")),
    ] {
        assert!(!is_skipped(holds.clone(), LeaseUse::Node), "{holds:?}");
    }
}

#[test]
fn a_candidate_that_returns_its_grant_at_once_never_led() {
    let leader = v1::Hold { token: 1, end_revision: 2, ..term(EndReason::Released, 1, |_| ()) };
    let unused = |token, end, usage| {
        let next = v1::Hold { token, acquire_time: at(1), ..term(EndReason::Released, end, |_| ()) };
        unused_grants(&[next, leader.clone()], usage)
    };
    assert_eq!(unused(2, 1, LeaseUse::Election), [2]);
    assert!(unused(2, 2, LeaseUse::Election).is_empty());
    assert!(unused(3, 1, LeaseUse::Election).is_empty());
    assert!(unused(2, 1, LeaseUse::Node).is_empty());
}

fn ended(name: &str, mut hold: v1::Hold) -> v1::EndedHold {
    hold.holder = name.into();
    complete(&mut hold, &Next::Unknown, NOW);
    v1::EndedHold { namespace: "nodes".into(), name: name.into(), hold: Some(hold) }
}

#[test]
fn leases_that_end_together_are_grouped_by_what_they_share() {
    let in_outage = |name| ended(name, term(EndReason::Reclaimed, 25, |ending| ending.outage = outage()));
    let expired = |name, end| ended(name, term(EndReason::Expired, end, |_| ()));
    let mut holds = Vec::from(["a", "b", "c", "d"].map(in_outage));
    holds
        .push(ended("unrelated", term(EndReason::Released, 26, |ending| ending.report = report(Reported::Failed, ""))));
    holds.extend([expired("e", 40), expired("f", 45), expired("g", 52), expired("alone", 63)]);
    let summaries = Vec::from_iter(together::groups(&holds, NOW).into_iter().map(|group| group.summary));
    let expected = [
        "4 leases in namespace nodes ended together at 03:12:25 UTC: the cluster had no quorum for 25 s from 03:12:00 UTC.",
        "3 leases in namespace nodes ended together within 12 s from 03:12:40 UTC: all holders stopped renewing.",
    ];
    assert_eq!(summaries, expected);
}

#[test]
fn grants_that_missed_their_callers_are_no_group() {
    let holds = ["a", "b", "c"].map(|name| after_outage(25, EndReason::Reclaimed, 27).map(|hold| ended(name, hold)));
    let causes = Vec::from_iter(together::groups(holds.as_flattened(), NOW).iter().map(v1::EndedTogether::cause));
    assert_eq!(causes, [Cause::NoQuorum]);
}

#[test]
fn ordinary_releases_and_one_flapping_lease_are_no_group() {
    let released = ["a", "b", "c"].map(|name| ended(name, term(EndReason::Released, 1, |_| ())));
    let flapping = [1, 2, 3].map(|end| ended("d", term(EndReason::Expired, end, |_| ())));
    assert_eq!(together::groups(&[released, flapping].concat(), NOW), []);
}
