//! The real lease table with one job, as runners call it. The judge sees it after every command.

use jiff::Timestamp;
use tenure_client::v1;
use tenure_lease::{
    Attempts, Command, Entry, HoldResult, Job, JobAction, LeaseKey, LeaseTable, LeaseTime, LeaseView, LeftOut,
    LeftOutReason, Limits, NextRun, Outcome, RaftLeaderId, UnixMillis,
};

use super::judge::Judge;
use crate::{
    base::text::{timestamp, wire_time},
    commands::cron::seen::Seen,
};

const EPOCH_MS: u64 = 1_800_000_000_000;

pub(super) fn key() -> LeaseKey {
    LeaseKey::trusted("default", "job")
}

pub(super) fn millis(time: Timestamp) -> UnixMillis {
    UnixMillis(time.as_millisecond().unsigned_abs())
}

fn time(time: UnixMillis) -> Timestamp {
    Timestamp::from_millisecond(time.0.cast_signed()).unwrap()
}

fn to_wire(millis: UnixMillis) -> prost_types::Timestamp {
    wire_time(time(millis))
}

fn from_wire(time: Option<prost_types::Timestamp>) -> UnixMillis {
    millis(timestamp(time.as_ref()).unwrap())
}

pub(super) fn next_from_wire(next: v1::NextRun) -> NextRun {
    NextRun {
        due_time: from_wire(next.due_time),
        start_by: from_wire(next.start_by),
        finish_by: from_wire(next.finish_by),
    }
}

pub(super) fn left_out_from_wire(it: v1::LeftOut) -> LeftOut {
    let reason = LeftOutReason::ALL.into_iter().find(|reason| *reason as i32 == it.reason).unwrap();
    LeftOut::new(from_wire(it.first), from_wire(it.last), it.count, reason)
}

pub(super) struct Cluster {
    pub(super) table: LeaseTable,
    pub(super) judge: Judge,
    elapsed_ms: u64,
}

impl Cluster {
    pub(super) fn new(version: u32) -> Self {
        let mut cluster = Self { table: LeaseTable::new(), judge: Judge::default(), elapsed_ms: 0 };
        cluster.table.use_version(version);
        cluster.send(Command::Bootstrap { counter_start: 1, limits: Limits::default() });
        cluster
    }

    pub(super) fn wall(&self) -> UnixMillis {
        UnixMillis(EPOCH_MS + self.elapsed_ms)
    }

    pub(super) fn now(&self) -> Timestamp {
        time(self.wall())
    }

    fn execute(&mut self, commands: Vec<Command>) -> Option<Outcome> {
        let (proposer, stamp) = (RaftLeaderId::default(), LeaseTime(self.elapsed_ms));
        let entry = Entry { proposer, stamp, wall: self.wall(), commands, senders: Vec::new() };
        let mut applied = self.table.apply(proposer, entry, false);
        applied.events.iter().for_each(|event| self.judge.see(event));
        applied.outcomes.pop()
    }

    pub(super) fn pass(&mut self, ms: u64) {
        self.elapsed_ms += ms;
        self.execute(Vec::new());
    }

    pub(super) fn send(&mut self, command: Command) -> Outcome {
        // No two commands have the same time, so that the judge can tell their order.
        self.elapsed_ms += 1;
        self.execute(vec![command]).unwrap()
    }

    /// Tells whether the action has changed the job.
    pub(super) fn update(&mut self, action: JobAction) -> bool {
        matches!(self.send(Command::UpdateJob(Box::new((key(), action)))), Outcome::Job { changed: true, .. })
    }

    pub(super) fn operate(&mut self, action: JobAction) {
        let acknowledges = matches!(action, JobAction::Acknowledge) && self.table.version() >= 9;
        self.judge.is_skipping = matches!(action, JobAction::Skip(_));
        self.update(action);
        self.judge.is_skipping = false;
        if acknowledges {
            self.judge.end_attention();
        }
    }

    pub(super) fn job(&self) -> Job {
        self.table.get(&key()).and_then(|lease| lease.work().job.as_deref().cloned()).unwrap_or_default()
    }

    pub(super) fn judge_states(&mut self, is_attended: bool) {
        self.judge.check_states(&self.table.get(&key()).unwrap(), self.wall(), is_attended);
    }

    pub(super) fn end(mut self) -> Judge {
        self.table.check_invariants();
        let restored = {
            let mut bytes = Vec::new();
            self.table.freeze().write_to(&mut bytes).unwrap();
            LeaseTable::restore(&mut &bytes[..]).unwrap()
        };
        assert_eq!(restored.get(&key()).unwrap().work(), self.table.get(&key()).unwrap().work());
        self.judge.check_end(self.wall());
        self.judge
    }

    /// Returns those parts of the answer to a Get that a plan reads.
    pub(super) fn seen(&self) -> Seen {
        let Some(lease) = self.table.get(&key()) else { return Seen::default() };
        let lease = v1::Lease {
            holder: lease.holder.as_deref().unwrap_or_default().to_owned(),
            due_time: lease.standing().due_time.map(to_wire),
            done_until: lease.standing().done_until.map(to_wire),
            recent_holds: self.holds(&lease),
            job: lease.work().job.as_ref().map(|job| Box::new(self.job_to_wire(job))),
            ..Default::default()
        };
        Seen { lease, ..Seen::default() }
    }

    fn holds(&self, lease: &LeaseView) -> Vec<v1::Hold> {
        let result =
            |it: &HoldResult| v1::HoldResult { failed: it.failed, code: it.code, message: it.message.to_string() };
        let holds = self.table.recent_holds(&key()).into_iter().map(|hold| {
            let note = lease.work().note(hold.token);
            v1::Hold {
                acquire_time: Some(to_wire(hold.acquire_time)),
                end_time: hold.end_time.map(to_wire),
                due_time: self.table.hold_facts(&key(), hold.token).due_time.map(to_wire),
                result: note.and_then(|note| note.result.as_deref()).map(result),
                request: note.map_or(0, |note| note.request),
                ..Default::default()
            }
        });
        holds.collect()
    }

    fn job_to_wire(&self, job: &Job) -> v1::Job {
        let attempts = |Attempts { holds, failures }| Some(v1::job::Attempts { holds, failures });
        let periods = job.periods.iter().map(|period| v1::job::Period {
            since: Some(to_wire(period.since)),
            revision: period.revision,
            schedules: period.schedules.iter().map(ToString::to_string).collect(),
            time_zone: period.time_zone.to_string(),
            paused: period.paused,
        });
        let runners = job.runners(self.wall()).map(|runner| v1::job::Runner {
            name: runner.name.to_string(),
            schedule_digest: runner.schedule_digest,
            ..Default::default()
        });
        v1::Job {
            periods: periods.collect(),
            next: job.next_due().map(|due| v1::NextRun { due_time: Some(to_wire(due)), ..Default::default() }),
            attempts: attempts(job.attempts),
            settled_until: Some(to_wire(job.settled_until)),
            request: job.request,
            request_attempts: attempts(job.request_attempts),
            runners: runners.collect(),
            account: job.account.as_ref().map(|_| v1::job::Account::default()),
            ..Default::default()
        }
    }
}
