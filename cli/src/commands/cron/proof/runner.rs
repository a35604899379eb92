//! A runner in simulated time. Every decision is that of the real plan; only its calls and its command are simulated.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use rand::{RngExt as _, rngs::SmallRng};
use tenure_lease::{
    Acquire, Attend, Command, Complete, HoldResult, JobAction, Outcome, Release, ReleaseBy, Renew, RenewItem,
    RenewResult, SessionId, Terms, Yield,
};

use super::{
    Build,
    cluster::{Cluster, key, left_out_from_wire, millis, next_from_wire},
};
use crate::{
    commands::cron::{
        Overlap,
        plan::{Flags, Move, Plan, Step, Times, digest, minus},
        seen::{Run, Seen},
        timetable::Timetable,
    },
    output::results::NOT_STARTED,
};

/// The number of steps that a runner takes in a second at most.
const MAX_STEPS: usize = 12;

struct Work {
    run: Run,
    token: u64,
    seconds_left: u32,
    fails: bool,
}

pub(super) struct Runner {
    name: String,
    flags: Flags,
    schedules: Vec<String>,
    plan: Plan,
    started: Timestamp,
    attended: Timestamp,
    seen: Seen,
    timetable: Timetable,
    work: Option<Work>,
    has_planned: bool,
}

fn result(failed: bool, message: &str) -> Option<Arc<HoldResult>> {
    Some(Arc::new(HoldResult { failed, code: 0, message: message.into() }))
}

fn release(cluster: &mut Cluster, token: u64, result: Option<Arc<HoldResult>>) {
    let release = Box::new(Release { key: key(), by: ReleaseBy::Token(token) });
    cluster.send(Command::Release { release, successor: None, result });
}

impl Runner {
    pub(super) fn start(cluster: &mut Cluster, name: String, flags: Flags, interval: u64) -> Self {
        let schedules = vec![format!("@every {interval}s")];
        let mut runner = Self {
            plan: Plan::new(flags, name.clone(), digest(&schedules, "UTC")),
            timetable: Timetable::parse(&schedules, None).unwrap(),
            name,
            flags,
            schedules,
            started: cluster.now(),
            attended: cluster.now(),
            seen: Seen::default(),
            work: None,
            has_planned: false,
        };
        runner.register(cluster);
        runner
    }

    pub(super) fn stop(mut self, cluster: &mut Cluster) {
        self.cut_short(cluster);
        cluster.update(JobAction::Leave(self.name.into()));
    }

    /// Tells whether it has read the present record in this second.
    pub(super) fn has_planned(&self) -> bool {
        self.has_planned
    }

    fn read(&mut self, cluster: &Cluster) {
        let seen = cluster.seen();
        if let Some(job) = seen.job().filter(|_| seen.period_revision() != self.seen.period_revision()) {
            self.timetable = Timetable::of(&job.periods).unwrap();
        }
        self.seen = seen;
    }

    fn attend(&mut self, cluster: &mut Cluster, attend: Attend) {
        let mut attend = Attend {
            runner: self.name.as_str().into(),
            if_period_revision: self.seen.period_revision(),
            if_due_time: self.seen.next_due().map(millis),
            schedule_digest: digest(&self.schedules, "UTC"),
            ..attend
        };
        if cluster.table.version() < 9 {
            (attend.left_out, attend.schedule_digest, attend.request) = (None, 0, 0);
        }
        cluster.update(JobAction::Attend(attend));
        self.attended = cluster.now();
        self.read(cluster);
    }

    fn register(&mut self, cluster: &mut Cluster) {
        self.read(cluster);
        let schedules = vec![self.schedules[0].as_str().into()];
        self.attend(cluster, Attend { schedules, time_zone: "UTC".into(), ..Attend::default() });
    }

    pub(super) fn act(&mut self, cluster: &mut Cluster, rng: &mut SmallRng, build: Build, is_calm: bool) {
        // Now and then the news of a change is late, and the runner acts on an old record.
        self.has_planned = is_calm || rng.random_bool(0.85);
        if self.has_planned {
            self.read(cluster);
        }
        if cluster.now().duration_since(self.attended).as_secs() >= 60 {
            self.attend(cluster, Attend::default());
        }
        self.go_on_working(cluster);
        for _ in 0..MAX_STEPS {
            self.plan.holding = self.work.as_ref().map(|work| work.run);
            if self.plan.holding == Some(Run::Requested) && !build.plans_during_requests {
                return;
            }
            let (now, uptime) =
                (cluster.now(), Duration::try_from(cluster.now().duration_since(self.started)).unwrap());
            let times = Times { now: minus(now, self.flags.delay), cluster_now: now, uptime };
            match self.plan.step(&self.seen, &self.timetable, times) {
                Step::Wait(_) => return,
                Step::Move(step) => self.move_next(cluster, step),
                Step::GiveUpRequest(request) => self.attend(cluster, Attend { request, ..Attend::default() }),
                Step::Restore => self.register(cluster),
                Step::Ask(run) if self.ask(cluster, rng, run, is_calm) => {}
                Step::Ask(_) => return,
            }
        }
        self.has_planned = false;
    }

    fn move_next(&mut self, cluster: &mut Cluster, step: Move) {
        let next = Some(next_from_wire(self.flags.expected(&self.timetable, step.next)));
        let left_out = step.left_out.map(left_out_from_wire);
        self.attend(cluster, Attend { next, left_out, gives_up: step.gives_up, ..Attend::default() });
    }

    /// Asks for a run, and starts its command. Tells whether the runner has anything more to do in this second.
    fn ask(&mut self, cluster: &mut Cluster, rng: &mut SmallRng, run: Run, is_calm: bool) -> bool {
        let terms = Terms { due_time: run.due().map(millis), ..Terms::default() };
        let acquire = Acquire {
            key: key(),
            holder: self.name.as_str().into(),
            duration_ms: 3_000,
            request_id: cluster.wall().0.to_string().into(),
            wait_ms: 0,
            reclaim: false,
            holder_data: Arc::default(),
            session: SessionId(1),
            retention_ms: 0,
            labels: Arc::default(),
            annotations: Arc::default(),
        };
        let token = match cluster.send(Command::AcquireRun(Box::new((acquire, terms)))) {
            Outcome::Granted { lease, .. } => lease.token,
            Outcome::Denied { lease } => {
                // In the queue, the priority of a later due time would do this.
                if self.flags.overlap == Overlap::Replace && lease.standing().due_time < terms.due_time {
                    let request = Yield { key: key(), token: lease.token, drain_ms: Some(30_000), successor: None };
                    cluster.send(Command::Yield(Box::new(request)));
                }
                return false;
            }
            _ => {
                self.read(cluster);
                return true;
            }
        };
        self.read(cluster);
        if !is_calm && rng.random_bool(0.03) {
            release(cluster, token, result(true, NOT_STARTED));
            self.read(cluster);
            return false;
        }
        let seconds_left = match rng.random_range(0..100) {
            _ if is_calm => 0,
            0..50 => 0,
            50..94 => rng.random_range(1..12),
            _ => rng.random_range(12..200),
        };
        self.work = Some(Work { run, token, seconds_left, fails: !is_calm && rng.random_bool(0.25) });
        if self.flags.at_most_once {
            self.complete(cluster, run, token, None);
        }
        self.go_on_working(cluster);
        self.read(cluster);
        true
    }

    fn complete(&self, cluster: &mut Cluster, run: Run, token: u64, result: Option<Arc<HoldResult>>) {
        let next = self.flags.after_completion(&self.seen, &self.timetable, run);
        let next = next.map(|next| (next_from_wire(next), self.seen.period_revision()));
        cluster.send(Command::Complete(Box::new(Complete { key: key(), token, result, next })));
    }

    fn go_on_working(&mut self, cluster: &mut Cluster) {
        let Some(Work { run, token, seconds_left, fails }) = &mut self.work else { return };
        let (run, token, fails) = (*run, *token, *fails);
        if let Some(left) = seconds_left.checked_sub(1) {
            *seconds_left = left;
            let renewal = Renew { items: vec![RenewItem { token, duration_ms: None, key: None }] };
            let Outcome::Renewed { results, .. } = cluster.send(Command::Renew(renewal)) else {
                panic!("it is refused")
            };
            if matches!(results[0], RenewResult::Lost(_)) || cluster.table.yield_at(token).is_some() {
                self.cut_short(cluster);
                self.read(cluster);
            }
            return;
        }
        self.work = None;
        if !fails {
            cluster.judge.succeeded.insert(token);
        }
        let is_retried = fails && self.flags.is_retried(&cluster.seen(), run);
        if !self.flags.at_most_once && !is_retried {
            self.complete(cluster, run, token, result(fails, ""));
        }
        release(cluster, token, result(fails, ""));
        self.read(cluster);
    }

    /// Ends the command before it has finished. The run has failed if nobody will make it up.
    fn cut_short(&mut self, cluster: &mut Cluster) {
        let Some(Work { run, token, .. }) = self.work.take() else { return };
        let is_passed = run.due().is_some_and(|due| self.seen.next_due() > Some(due));
        release(cluster, token, result(true, "interrupted").filter(|_| self.flags.at_most_once || is_passed));
    }
}
