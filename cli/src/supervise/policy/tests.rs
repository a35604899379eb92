//! Examples of the policy. Times are milliseconds since the start of the command.

use super::{Action::*, *};

pub(super) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn at(millis: u64) -> Readings {
    Readings::default().plus(ms(millis))
}

pub(super) fn held(remaining: u64) -> LeaseReport {
    LeaseReport { loss: None, remaining: ms(remaining), is_overdue: false }
}

pub(super) fn lost(remaining: u64) -> LeaseReport {
    let loss = Loss { place: "default/job".into(), reason: LostReason::NotRenewed(None), is_final: false };
    LeaseReport { loss: Some(loss), ..held(remaining) }
}

/// Returns the default rules: TERM 5 s before the deadline, and KILL 500 ms before it.
fn rules() -> Rules {
    Rules::new(ms(15_000), None, false)
}

fn signal(policy: &mut Policy, millis: u64, signal: Signal) -> Vec<Action> {
    policy.on_signal(at(millis), signal, true).continue_value().unwrap()
}

#[track_caller]
fn assert_killed_at(policy: &mut Policy, millis: u64) {
    assert_eq!(policy.on_wake(at(millis - 1), held(15_000)), []);
    assert_eq!(policy.on_wake(at(millis), held(15_000)), [Kill]);
}

#[test]
fn undisturbed_command_needs_no_timer_unless_it_waits_for_the_terminal() {
    let mut policy = Policy::new(rules(), at(0));
    assert_eq!(signal(&mut policy, 0, Signal::USR1), [Forward(Signal::USR1)]);
    assert_eq!(policy.next_wake(at(0), ms(15_000), false), None);
    assert_eq!(policy.next_wake(at(0), ms(15_000), true), Some(NOTICE_DELAY));
}

#[test]
fn loss_sends_term_and_then_kill_before_the_deadline() {
    let mut policy = Policy::new(rules(), at(0));
    assert_eq!(policy.on_wake(at(10_000), lost(5_000)), [Send(Signal::TERM), Send(Signal::CONT)]);
    assert_eq!(policy.on_wake(at(14_499), lost(501)), []);
    assert_eq!(policy.outcome(at(14_499), false), Outcome::Terminated);
    assert_eq!(policy.on_wake(at(14_500), lost(500)), [Kill, DisarmWatchdog]);
    assert_eq!(policy.outcome(at(14_510), false), Outcome::Killed);
    assert_eq!(policy.outcome(at(14_510), true), Outcome::OutlastedKill);
    assert_eq!(policy.outcome(at(15_500), false), Outcome::OutlastedKill);
}

#[test]
fn command_that_was_suspended_beyond_its_lease_is_killed_without_running_again() {
    let mut policy = Policy::new(rules(), at(0));
    assert_eq!(signal(&mut policy, 0, Signal::TSTP), [Suspend]);
    assert_eq!(policy.on_signal(at(60_000), Signal::CONT, false), ControlFlow::Continue(Vec::new()));
    assert_eq!(policy.on_wake(at(60_000), lost(0)), [Kill, DisarmWatchdog]);
}

#[test]
fn renewal_that_reaches_the_watchdog_too_late_does_not_save_the_command() {
    let mut policy = Policy::new(rules(), at(0));
    let report = LeaseReport { is_overdue: true, ..lost(9_000) };
    assert!(policy.on_wake(at(15_000), report).ends_with(&[Kill, DisarmWatchdog]));
}

#[test]
fn yield_sends_one_term_although_a_timeout_and_a_loss_follow() {
    let mut policy = Policy::new(Rules { timeout: Some((ms(100), ms(9_000))), ..rules() }, at(0));
    assert_eq!(policy.on_yield(at(0), "a".into()), [AnnounceYield("a".into()), Send(Signal::TERM), Send(Signal::CONT)]);
    assert_eq!(policy.on_yield(at(1), "b".into()), []);
    assert_eq!(policy.on_tick(at(100)), []);
    assert_eq!(policy.on_wake(at(200), lost(5_000)), []);
}

#[test]
fn kill_after_begins_when_the_drain_ends() {
    for (kill_after, killed_at) in [(300, 1_300), (5_000, 6_000)] {
        let rules = Rules { finish_within: Some(ms(1_000)), kill_after: Some(ms(kill_after)), ..rules() };
        let mut policy = Policy::new(rules, at(0));
        assert_eq!(signal(&mut policy, 0, Signal::TERM), [AnnounceDrain(ms(1_000))]);
        assert_eq!(policy.on_tick(at(999)), []);
        assert!(policy.is_interrupted() && policy.was_left_to_finish());
        assert_eq!(policy.on_tick(at(1_000)), TERMINATE);
        assert!(policy.was_asked_to_end() && !policy.was_left_to_finish());
        assert_killed_at(&mut policy, killed_at);
    }
}

#[test]
fn timeout_kills_after_its_grace_period_unless_kill_after_is_set() {
    for (kill_after, killed_at) in [(None, 3_000), (Some(ms(7_000)), 8_000)] {
        let mut policy = Policy::new(Rules { timeout: Some((ms(1_000), ms(2_000))), kill_after, ..rules() }, at(0));
        assert_eq!(policy.on_tick(at(1_000)), TERMINATE);
        assert!(policy.has_timed_out() && !policy.is_interrupted());
        assert_killed_at(&mut policy, killed_at);
    }
}

#[test]
fn leftovers_of_an_interrupted_command_get_one_term_and_then_kill() {
    let mut policy = Policy::new(rules(), at(0));
    assert_eq!(signal(&mut policy, 0, Signal::INT), [Send(Signal::INT)]);
    policy.on_exit(at(1_000), ExitStatus::default());
    assert_eq!(policy.on_leftovers(at(2_999)), [TerminateRest]);
    assert_eq!(policy.on_leftovers(at(3_000)), [TerminateRest, Send(Signal::TERM)]);
    assert_eq!(policy.on_leftovers(at(3_001)), [TerminateRest]);
    assert_killed_at(&mut policy, 11_000);
}

#[test]
fn cleanup_stops_leftovers_and_cuts_no_run_short() {
    let limits = Rules { timeout: Some((ms(500), ms(1))), finish_within: Some(ms(500)), ..rules() };
    let mut policy = Policy::new(limits, at(0));
    signal(&mut policy, 0, Signal::TERM);
    policy.on_exit(at(0), ExitStatus::default());
    policy.on_cleanup(at(100));
    assert_eq!(policy.on_leftovers(at(100)), [TerminateRest, Send(Signal::TERM)]);
    assert_eq!(policy.on_tick(at(600)), []);
    assert_eq!(signal(&mut policy, 700, Signal::INT), [Send(Signal::INT)]);
    assert!(policy.was_left_to_finish() && !policy.was_asked_to_end() && !policy.has_timed_out());
    assert_killed_at(&mut policy, 10_100);
}

#[test]
fn leftovers_of_a_command_that_ended_by_itself_have_time_to_follow_it() {
    let mut policy = Policy::new(rules(), at(0));
    policy.on_exit(at(0), ExitStatus::default());
    assert_eq!(policy.on_leftovers(at(999)), []);
    assert!(!policy.are_leftovers_in_background(at(999)));
    assert!(policy.are_leftovers_in_background(at(1_000)));
}

#[test]
fn command_whose_state_is_unknown_is_killed() {
    let mut policy = Policy::new(rules(), at(0));
    policy.on_wait_error(at(0));
    assert_eq!(policy.on_leftovers(at(0)), [TerminateRest, Send(Signal::TERM)]);
    assert_eq!(policy.on_wake(at(10), held(15_000)), [Kill]);
}

#[test]
fn survivors_are_abandoned_only_when_no_renewal_can_keep_the_lease() {
    let mut policy = Policy::new(rules(), at(0));
    policy.on_wake(at(0), lost(0));
    assert!(!policy.on_scan(at(49), false) && !policy.renews_for_survivors());
    assert!(!policy.on_scan(at(50), false) && policy.renews_for_survivors());
    assert!(policy.on_scan(at(1_000), false));
    policy.on_survivors_named();
    assert!(policy.on_signal(at(1_000), Signal::TERM, false).is_continue());
    policy.on_renewals_refused();
    assert!(!policy.renews_for_survivors());
    assert!(policy.on_signal(at(1_000), Signal::TERM, false).is_break());
}
