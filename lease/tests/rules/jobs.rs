//! Results, and the records of jobs. Times are seconds since the start of a test.

mod accounts;
mod removal;

use tenure_lease::{
    Acquire, Attend, Command, Complete, EndReason, Entry, Job, JobAction,
    JobState::{self, *},
    LeaseView, NextRun, NoticeKind, Outcome, Quota, Quotas, Refusal, Sender, Terms, UnixMillis,
};

use super::fixture::{Fixture, LEADER, entry, key, release_with, result, waiting};

const ALREADY_DONE: Outcome = Outcome::Ended { token: 0, reason: EndReason::AlreadyDone };

fn wall(second: u64) -> UnixMillis {
    entry(second * 1000, []).wall
}

fn run_at(second: u64) -> NextRun {
    NextRun { due_time: wall(second), start_by: wall(second), finish_by: wall(second + 100) }
}

fn update(action: JobAction) -> Command {
    Command::UpdateJob(Box::new((key("a"), action)))
}

struct Cron(Fixture);

impl Cron {
    /// Returns a job whose first run is due at 10.
    fn new() -> Self {
        Self::of_version(8)
    }

    fn of_version(version: u32) -> Self {
        let mut cron = Self(Fixture::of_version(version));
        assert!(cron.attend(0, &["first"], Some(10)));
        cron
    }

    fn send(&mut self, second: u64, command: Command) -> Outcome {
        self.0.execute(second * 1000, vec![command]).outcomes.remove(0)
    }

    fn view(&self) -> LeaseView {
        self.0.table.get(&key("a")).expect("the lease exists")
    }

    fn job(&self) -> Job {
        self.0.table.get(&key("a")).and_then(|lease| lease.work().job.as_deref().cloned()).unwrap_or_default()
    }

    fn states(&self, second: u64) -> Vec<JobState> {
        self.view().job_states(wall(second))
    }

    fn act(&mut self, second: u64, action: JobAction) -> bool {
        let Outcome::Job { changed, .. } = self.send(second, update(action)) else { panic!("it is refused") };
        changed
    }

    fn attendance(&self, schedules: &[&str], next: Option<u64>) -> Attend {
        Attend {
            runner: "r".into(),
            schedules: schedules.iter().map(|text| (*text).into()).collect(),
            next: next.map(run_at),
            if_period_revision: self.job().period_revision(),
            if_due_time: self.job().next_due(),
            ..Attend::default()
        }
    }

    fn attend(&mut self, second: u64, schedules: &[&str], next: Option<u64>) -> bool {
        self.act(second, JobAction::Attend(self.attendance(schedules, next)))
    }

    fn request(&self, due: Option<u64>) -> Box<(Acquire, Terms)> {
        let terms = Terms { due_time: due.map(wall), ..Terms::default() };
        Box::new((waiting("a", "r", &self.0.table.revision().to_string(), 60_000, 1), terms))
    }

    fn ask(&mut self, second: u64, due: Option<u64>) -> Outcome {
        self.send(second, Command::AcquireRun(self.request(due)))
    }

    #[track_caller]
    fn begin(&mut self, second: u64, due: Option<u64>) -> u64 {
        let Outcome::Granted { lease, .. } = self.ask(second, due) else { panic!("it is not granted") };
        lease.token
    }

    fn finish(&mut self, second: u64, token: u64, failed: bool, next: Option<(NextRun, u64)>) {
        // The second command is a repeat, and must count for nothing.
        for _ in 0..2 {
            let complete = Complete { key: key("a"), token, result: result(failed), next };
            assert!(matches!(self.send(second, Command::Complete(Box::new(complete))), Outcome::Completed { .. }));
        }
        self.send(second, release_with(token, result(!failed)));
    }

    fn failures(&self) -> u32 {
        self.view().work().results.as_ref().map_or(0, |results| results.failures)
    }
}

#[test]
fn lease_counts_its_failures_in_a_row_and_keeps_the_result_of_each_hold() {
    let mut cron = Cron(Fixture::of_version(8));
    for (second, (reported, failures)) in
        (0..).zip([(result(true), 1), (None, 1), (result(true), 2), (result(false), 0)])
    {
        cron.send(second, Command::Acquire(cron.request(None)));
        let token = cron.view().token;
        cron.send(second, release_with(token, reported.clone()));
        assert_eq!((cron.failures(), cron.0.table.hold_note(&key("a"), token).result), (failures, reported));
    }
    assert_eq!(
        (cron.view().work().results.as_ref().and_then(|it| it.last_success_time), cron.states(3)),
        (Some(wall(3)), vec![])
    );
}

#[test]
fn failure_of_a_hold_that_is_left_to_expire_counts_at_once_and_only_once() {
    let mut cron = Cron::of_version(12);
    let failure = |token| Command::SetResult { key: Box::new(key("a")), token, result: result(true).unwrap() };
    let token = cron.begin(10, Some(10));
    cron.send(10, failure(token + 1));
    assert_eq!(cron.failures(), 0, "another token has no result");
    cron.send(10, failure(token));
    cron.send(10, failure(token));
    assert_eq!((cron.failures(), cron.states(10)), (1, vec![Failing, Running]));
    let retry = cron.begin(100, Some(10));
    cron.send(100, failure(token));
    assert_eq!((cron.failures(), cron.0.table.hold_note(&key("a"), token).result), (1, result(true)));
    assert_eq!(cron.0.table.hold_note(&key("a"), retry).result, None);
}

#[test]
fn job_is_failing_from_a_failed_or_expired_run_until_a_run_succeeds() {
    let mut cron = Cron::new();
    cron.begin(10, Some(10));
    let token = cron.begin(20, Some(10));
    assert_eq!((cron.states(20), cron.0.table.hold_note(&key("a"), token).attempt), (vec![Failing, Running], 2));
    cron.finish(20, token, true, Some((run_at(30), cron.job().period_revision())));
    cron.send(21, Command::Acquire(cron.request(None)));
    cron.send(21, release_with(cron.view().token, result(false)));
    assert_eq!((cron.failures(), cron.job().next), (2, Some(run_at(30))), "a plain hold leaves the job alone");
    let token = cron.begin(30, Some(30));
    cron.finish(30, token, false, None);
    assert_eq!(cron.states(30), [Idle]);
}

#[test]
fn job_is_overdue_when_its_run_does_not_begin_or_does_not_end() {
    let mut cron = Cron::new();
    assert_eq!([70, 71, 181].map(|at| cron.states(at)), [vec![Idle], vec![Overdue], vec![Overdue, WithoutRunner]]);
    cron.begin(10, Some(10));
    assert_eq!([170, 171].map(|at| cron.states(at)), [vec![Running], vec![Overdue, Running]]);
}

#[test]
fn runners_are_bounded_and_hearing_of_them_is_no_change() {
    let mut cron = Cron::new();
    let revision = cron.0.table.revision();
    for n in 0..40 {
        assert!(
            !cron.act(
                n,
                JobAction::Attend(Attend { runner: n.to_string().into(), ..cron.attendance(&["first"], None) })
            )
        );
    }
    cron.act(40, JobAction::Leave("39".into()));
    assert_eq!(
        (cron.0.table.revision(), [40, 218, 219].map(|at| cron.job().runners(wall(at)).count())),
        (revision, [15, 1, 0])
    );
}

#[test]
fn run_that_has_begun_outlasts_a_new_runner_and_a_new_schedule() {
    let mut cron = Cron::new();
    let token = cron.begin(10, Some(10));
    cron.send(11, release_with(token, None));
    assert!(!cron.attend(12, &[], Some(20)) && cron.attend(12, &["second"], Some(25)));
    assert_eq!((cron.job().next_due(), cron.ask(25, Some(25))), (Some(wall(10)), ALREADY_DONE));
    assert!(cron.act(25, JobAction::Attend(Attend { gives_up: true, ..cron.attendance(&[], Some(25)) })));
    assert_eq!(cron.ask(25, Some(10)), ALREADY_DONE);
}

#[test]
fn runner_that_has_missed_a_change_of_the_schedule_writes_nothing() {
    let mut cron = Cron::new();
    let (old, late) = (cron.job().period_revision(), cron.attendance(&["late"], Some(7)));
    assert!(cron.attend(5, &["second"], Some(15)) && !cron.act(6, JobAction::Attend(late)));
    assert_eq!(cron.ask(10, Some(10)), ALREADY_DONE);
    let token = cron.begin(15, Some(15));
    cron.finish(15, token, false, Some((run_at(20), old)));
    assert_eq!((cron.job().next, cron.job().settled_until), (None, wall(15)));
}

#[test]
fn pause_grants_no_due_time_to_any_runner_and_makes_none_up() {
    let mut cron = Cron::new();
    assert!(cron.act(5, JobAction::Pause) && !cron.act(5, JobAction::Pause));
    assert_eq!((cron.ask(10, Some(10)), cron.states(100)), (ALREADY_DONE, vec![Paused]));
    cron.act(100, JobAction::Resume);
    assert_eq!((cron.ask(100, Some(10)), cron.states(170)), (ALREADY_DONE, vec![Idle]));
    assert_eq!(cron.send(100, Command::Acquire(cron.request(Some(90)))), ALREADY_DONE);
    assert!(matches!(cron.send(110, Command::Acquire(cron.request(Some(110)))), Outcome::Granted { .. }));
}

#[test]
fn request_is_one_run_also_in_a_pause_and_uses_no_due_time_up() {
    let mut cron = Cron::new();
    assert_eq!(cron.ask(1, None), ALREADY_DONE);
    assert!(cron.act(20, JobAction::Pause) && cron.act(20, JobAction::Run) && !cron.act(20, JobAction::Run));
    let (request, token) = (cron.job().request, cron.begin(20, None));
    assert!(matches!(cron.ask(20, None), Outcome::Queued { .. }));
    cron.finish(20, token, false, None);
    let lease = cron.view();
    assert_eq!(
        (&lease.holder, lease.waiters, lease.work().results.as_ref().map(|it| it.last_request)),
        (&None, 0, Some(request))
    );
    cron.act(21, JobAction::Resume);
    cron.begin(21, Some(10));
}

#[test]
fn cancellation_fails_the_run_asks_its_holder_to_yield_and_ends_the_standbys() {
    let mut cron = Cron::new();
    assert!(!cron.act(1, JobAction::Cancel));
    let token = cron.begin(10, Some(10));
    cron.ask(10, Some(10));
    assert_eq!(
        cron.0.execute(10_000, vec![update(JobAction::Cancel)]).notices[0].kind,
        NoticeKind::Ended(EndReason::AlreadyDone)
    );
    assert!(cron.0.table.yield_at(token).is_some() && !cron.act(10, JobAction::Cancel));
    cron.finish(11, token, false, None);
    assert_eq!((cron.failures(), cron.ask(11, Some(10))), (1, ALREADY_DONE));
}

#[test]
fn record_counts_for_quotas_and_only_schedules_create_it() {
    let mut cron = Cron(Fixture::of_version(8));
    for action in [JobAction::Pause, JobAction::Run, JobAction::Attend(cron.attendance(&[], Some(10)))] {
        assert_eq!(cron.send(0, update(action)), Outcome::Refused(Refusal::NotFound));
    }
    for (schedule, leases, fits) in [("12345", 0, false), ("12345", 1, true), ("54321", 1, false), ("12345", 0, true)] {
        let quotas =
            Quotas { principal: Quota { leases: Some(leases), bytes: Some(10), waiters: None }, ..Quotas::default() };
        let senders = vec![Sender { principal: Some("user".into()), quotas: Some(quotas.into()), request_id: None }];
        let commands = vec![update(JobAction::Attend(cron.attendance(&[schedule], None)))];
        let outcome = cron
            .0
            .table
            .apply(LEADER, Entry { proposer: LEADER, commands, senders, ..Entry::default() }, false)
            .outcomes
            .remove(0);
        assert_eq!(!matches!(outcome, Outcome::Refused(Refusal::QuotaExceeded { .. })), fits, "{outcome:?}");
    }
    assert_eq!(cron.0.table.usage_of("user").bytes, 6);
}

#[test]
fn run_that_was_completed_before_its_work_names_the_next_one_afterwards() {
    let mut cron = Cron::new();
    let token = cron.begin(10, Some(10));
    cron.send(10, Command::Complete(Box::new(Complete { key: key("a"), token, result: None, next: None })));
    assert_eq!(cron.job().next, None);
    cron.finish(11, token, false, Some((run_at(30), cron.job().period_revision())));
    assert_eq!(cron.job().next, Some(run_at(30)));
}
