//! A run of the liveness mode: faults last, and the cluster must go on beside them.
//!
//! 1. Passing faults disturb the cluster, as in the safety mode, all replicas pause and the raft leader's connections
//!    close. An operator's call is interrupted.
//! 2. Lasting faults begin. They spare a **core**: a majority of each set of voters, and the links among them.
//! 3. When the bound of L3 has passed, the core must serve, and the readiness of each replica must agree with a call.
//!    Candidates that have waited at each replica must take over, and observers must see that.
//! 4. If health says that one failure is survived, a voter dies, and the others must serve.
//! 5. All faults end. Every member must become healthy, and more candidates must take over. The run then ends as one of
//!    the safety mode does.

pub(crate) mod calls;
mod elections;
mod failover;
pub(crate) mod judge;
mod lasting;
mod pause;
mod scenario;

use std::{cell::RefCell, path::Path, rc::Rc, time::Duration};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use tenure_proto::v1::{StatusResponse, member::Role};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

pub(crate) use self::scenario::Scenario;
use self::{
    calls::{Operator, PROBE_INTERVAL, Probes, name_of},
    elections::{Broken, Elections},
    judge::{HEALTH, L1, L3, L4, READINESS},
    lasting::{HOLDER, LastingFaults},
    scenario::{Change, Fault, RISEN_ROUND_TRIP, SLOW_SYNC, Shape, pairs},
};
use crate::{
    clock::nanoseconds,
    net::Dialer,
    operator,
    users::UserMachine,
    world::{Report, Stop, World},
};

/// The time in which a cluster without faults must be healthy, and have finished what an operator began.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which writes may be committed while the voters change.
const LONGEST_CHANGE: Duration = Duration::from_secs(5);
/// The longest time without a write when the round trip rises.
const LONGEST_OUTAGE: Duration = Duration::from_secs(5);
/// The time in which the probes begin that judge readiness.
const OBSERVATION: Duration = Duration::from_secs(3);

/// The time in which a candidate must take over, without the round trips between the replicas.
const HANDOVER: Duration = Duration::from_secs(15);

/// The result of a program on a machine of its own, once it has ended.
type Answer<T> = Rc<RefCell<Option<T>>>;

/// Elections that wait for their handover, and their verdict.
type Pending = (Rc<Elections>, Answer<Result<(), Broken>>);

struct Run {
    world: World,
    scenario: Scenario,
    lasting: LastingFaults,
    probes: Probes,
    rng: StdRng,
    /// The number of machines that have asked something so far.
    callers: u32,
}

/// Runs a scenario.
///
/// # Errors
/// The trace cannot be written, or a simulated program ended that must not end.
pub(crate) fn run(scenario: Scenario, trace: Option<&Path>) -> anyhow::Result<Report> {
    println!("{scenario:?}");
    let world = World::new(scenario.plan.clone(), trace)?;
    let lasting = LastingFaults::new(&world);
    let rng = scenario.plan.rng("judge");
    let mut run = Run { world, scenario, lasting, probes: Probes::default(), rng, callers: 0 };
    let outcome = run.all_phases();
    run.world.report(outcome)
}

impl Run {
    fn all_phases(&mut self) -> Result<(), Stop> {
        self.prepare()?;
        let mut during = self.start_elections("during")?;
        let after = self.start_elections("after")?;
        if let Some(change) = self.scenario.change {
            self.interrupt(change)?;
        }
        if self.judge_lasting_faults()? {
            self.hand_over(during.take())?;
        }
        self.take_health_at_its_word()?;
        self.lasting.heal_all(&self.world);
        let members = self.until_recovered()?.members;
        self.hand_over(during)?;
        self.hand_over(after)?;
        let proving = operator::prove(self.world.user("operator"));
        self.world.sim.client("operator", proving);
        self.world.wind_down(&Vec::from_iter(members.iter().map(|member| name_of(member.node_id))))
    }

    /// Brings the cluster into the state in which the lasting faults meet it.
    fn prepare(&mut self) -> Result<(), Stop> {
        let Scenario { round_trip, begins_healthy, has_learner, change, raft_leader, .. } = self.scenario;
        let spare = self.scenario.spare();
        if !round_trip.is_zero() {
            for (a, b) in pairs(&self.scenario.all()) {
                lasting::set_round_trip(&self.world, a, b, round_trip);
            }
        }
        self.world.disturb()?;
        if !begins_healthy {
            return Ok(());
        }
        self.until_recovered()?;
        if self.scenario.pauses_all() {
            self.pause_all()?;
            self.until_recovered()?;
            self.reset_connections()?;
            self.kill_raft_leader()?;
            self.until_recovered()?;
        }
        if has_learner || change == Some(Change::RemoveSpare) {
            self.insist("add the spare", async move |operator| operator.add(spare, has_learner).await)?;
        }
        if let Some(to) = raft_leader {
            self.insist("transfer raft leadership", async move |operator| operator.transfer(to).await)?;
        }
        Ok(())
    }

    /// Begins a call of the operator, and ends it at some step: the caller goes, or a replica crashes.
    fn interrupt(&mut self, change: Change) -> Result<(), Stop> {
        // Slow disks make each step long enough to be hit.
        for id in self.scenario.all() {
            self.lasting.begin(&mut self.world, Fault::SlowDisk(id, SLOW_SYNC));
        }
        let spare = self.scenario.spare();
        let through = self.rng.random_range(1..spare);
        let (caller, caller_goes) = oneshot::channel::<()>();
        let answer = self.start(async move |dialer| {
            tokio::select! {
                biased;
                _ = caller_goes => {}
                _ = Operator::at(&dialer, through).change(change, spare) => {}
            }
        });
        let waits_for_joint_membership = self.rng.random_bool(0.5);
        let delay = Duration::from_millis(self.rng.random_range(0..2_000)) + self.scenario.round_trip;
        let moment = self.world.now() + nanoseconds(delay);
        self.until(|run| match waits_for_joint_membership {
            true => run.world.committed.durability.has_appended_joint_membership() || answer.borrow().is_some(),
            false => run.world.now() >= moment,
        })?;
        let leader = self.world.committed.leader();
        if let Some(crashes) =
            *[None, None, Some(leader), Some(through), Some(spare)].choose(&mut self.rng).unwrap_or(&None)
        {
            lasting::crash(&mut self.world, crashes);
        }
        drop(caller);
        self.lasting.heal_all(&self.world);
        Ok(())
    }

    /// Connects a candidate and an observer to each founder, if the cluster is healthy.
    fn start_elections(&mut self, machine: &str) -> Result<Option<Pending>, Stop> {
        if !self.scenario.begins_healthy {
            return Ok(None);
        }
        let replicas = Vec::from_iter(self.scenario.all().into_iter().map(name_of));
        let elections = Rc::new(Elections {
            user: UserMachine::new(machine.to_owned(), &self.world.run, &replicas),
            replicas: self.scenario.plan.replicas,
            bound: HANDOVER + 20 * self.scenario.round_trip,
            connected: 0.into(),
            handover: CancellationToken::new(),
        });
        let verdict = self.start_on(machine, Rc::clone(&elections).run());
        self.until(|_| elections.connected.get() == elections.replicas || verdict.borrow().is_some())?;
        Ok(Some((elections, verdict)))
    }

    fn hand_over(&mut self, pending: Option<Pending>) -> Result<(), Stop> {
        let Some((elections, verdict)) = pending else { return Ok(()) };
        elections.handover.cancel();
        if let Err((rule, how)) = self.wait_for(&verdict)? {
            self.violation(rule, how);
        }
        self.stop_if_violated()
    }

    /// Returns true if the faults spare a core.
    fn judge_lasting_faults(&mut self) -> Result<bool, Stop> {
        let all = self.scenario.all();
        let probing = calls::probe_all(self.world.user("judge"), all.clone(), Rc::clone(&self.probes));
        self.world.sim.client("judge", probing);
        let is_rising = self.scenario.shape == Shape::RisingRoundTrip;
        let early_holder = is_rising.then(|| self.start_holder());
        if self.scenario.begins_healthy && self.scenario.change.is_none() {
            // The faults meet the writes of the second probes at some step.
            let delay = Duration::from_millis(self.rng.random_range(0..10)) + self.scenario.round_trip * 3 / 4;
            self.until_time(self.world.now() + nanoseconds(PROBE_INTERVAL + delay))?;
        }

        let leader = self.world.committed.leader().max(1);
        let strike = self.scenario.strike(leader);
        let struck = self.world.now();
        println!("n{leader} leads at {struck}: {strike:?}");
        for fault in &strike.faults {
            self.lasting.begin(&mut self.world, *fault);
        }
        let due = struck + judge::bound(if is_rising { RISEN_ROUND_TRIP } else { self.scenario.round_trip });
        self.until_time(due)?;
        let holder = early_holder.or_else(|| self.scenario.has_holder.then(|| self.start_holder()));
        let observed = due..due + nanoseconds(OBSERVATION);
        self.until_time(observed.end)?;
        self.until(|run| run.probes.borrow().iter().rev().all(|it| it.ended.is_some() || it.begun >= observed.end))?;

        let probes = self.probes.borrow().clone();
        // A call that passed before the faults had an effect does not count, and the core must not stop again.
        let just_before = due - nanoseconds(OBSERVATION)..due;
        let serves = [just_before, due..u64::MAX].map(|time| judge::has_served(&probes, &strike.core, time));
        if !strike.core.is_empty() && serves != [true; 2] {
            self.violation(L3, format!("{:?} serve before and after the bound: {serves:?}", strike.core));
        }
        let outage = judge::longest_outage(&probes, struck..due);
        if is_rising && outage > LONGEST_OUTAGE {
            self.violation(L3, format!("no write passed for {outage:?} after the round trip had risen"));
        }
        let changing_for = self.world.committed.durability.joint_membership_for();
        if changing_for > LONGEST_CHANGE {
            self.violation(L4, format!("writes have been committed under a joint membership for {changing_for:?}"));
        }
        // Behind a disk that crawls, some calls pass in time and others do not.
        let crawls = |node: u64| {
            strike.faults.iter().any(|it| matches!(it, Fault::SlowDisk(id, sync) if *id == node && *sync > SLOW_SYNC))
        };
        for wrong in all
            .iter()
            .filter(|node| !crawls(**node))
            .filter_map(|node| judge::wrong_readiness(&probes, *node, &observed))
        {
            self.violation(READINESS, wrong);
        }
        self.stop_if_violated()?;
        if let Some(holder) = holder
            && let Err(what) = self.wait_for(&holder)?
        {
            self.violation(L1, format!("the holder {what}"));
        }
        self.stop_if_violated().map(|()| !strike.core.is_empty())
    }

    /// Kills a voter if health says that this is survived, and demands that the others go on.
    fn take_health_at_its_word(&mut self) -> Result<(), Stop> {
        let Some(status) = self.health()? else { return Ok(()) };
        let Some(healthy) = judge::dispensable_voters(&status) else { return Ok(()) };
        let leader = status.members.iter().find(|member| member.is_raft_leader).map(|member| member.node_id);
        let any = healthy.choose(&mut self.rng).copied();
        let Some(victim) = leader.filter(|_| self.rng.random_bool(0.7)).or(any) else { return Ok(()) };
        self.lasting.begin(&mut self.world, Fault::Dead(victim));
        let killed = self.world.now();
        // The healthy voters need not be those of the core, and may be far from each other.
        let due = killed + judge::bound(Duration::from_millis(500));
        let serves = |run: &Self| run.probes.borrow().iter().rev().any(|it| it.begun > killed && it.has_served);
        self.until(|run| serves(run) || run.world.now() >= due)?;
        if !serves(self) {
            self.violation(
                HEALTH,
                format!("health promised that {healthy:?} survive a failure, and n{victim} was needed"),
            );
        }
        self.stop_if_violated()
    }

    /// Waits until every member is healthy, and no change of the operator is half done.
    fn until_recovered(&mut self) -> Result<StatusResponse, Stop> {
        let due = self.world.now() + nanoseconds(RECOVERY_TIMEOUT);
        loop {
            let status = self.health()?;
            let members = status.iter().flat_map(|status| &status.members);
            let is_healthy = status.is_some() && members.clone().all(judge::is_healthy);
            let is_half_added = !self.scenario.has_learner && members.clone().any(|it| it.role() == Role::Learner);
            if self.world.now() > due {
                let rule = if is_healthy { L4 } else { HEALTH };
                self.violation(
                    rule,
                    format!("after {RECOVERY_TIMEOUT:?} without faults: {:?}", Vec::from_iter(members)),
                );
                return Err(Stop::Violated);
            }
            match status {
                Some(status) if is_healthy && !is_half_added => return Ok(status),
                _ => self.until_time(self.world.now() + nanoseconds(PROBE_INTERVAL))?,
            }
        }
    }

    fn health(&mut self) -> Result<Option<StatusResponse>, Stop> {
        let all = self.scenario.all();
        let answer = self.start(async move |dialer| calls::health(dialer, all).await);
        self.wait_for(&answer)
    }

    /// Repeats a call of the operator until it passes, as it must in a cluster without faults.
    fn insist(&mut self, what: &str, call: impl AsyncFn(Operator) -> bool + Copy + 'static) -> Result<(), Stop> {
        for _ in 0..3 {
            let answer = self.start(async move |dialer| call(Operator::at(&dialer, 1)).await);
            if self.wait_for(&answer)? {
                return Ok(());
            }
        }
        self.violation(L4, format!("the operator cannot {what}"));
        Err(Stop::Violated)
    }

    fn start_holder(&mut self) -> Answer<Result<(), String>> {
        let replicas = Vec::from_iter(self.scenario.all().into_iter().map(name_of));
        let user = UserMachine::new(HOLDER.to_owned(), &self.world.run, &replicas);
        self.start_on(HOLDER, calls::hold(user))
    }

    /// Starts a program on a new machine.
    fn start<T: 'static>(&mut self, program: impl AsyncFnOnce(Dialer) -> T + 'static) -> Answer<T> {
        self.callers += 1;
        let name = format!("caller{}", self.callers);
        let dialer = self.world.user(&name).dialer();
        self.start_on(&name, async move { program(dialer).await })
    }

    fn start_on<T: 'static>(&mut self, name: &str, program: impl Future<Output = T> + 'static) -> Answer<T> {
        let answer = Answer::default();
        let slot = Rc::clone(&answer);
        self.world.sim.client(name, async move {
            let result = program.await;
            *slot.borrow_mut() = Some(result);
            Ok(())
        });
        answer
    }

    fn wait_for<T>(&mut self, answer: &Answer<T>) -> Result<T, Stop> {
        loop {
            if let Some(result) = answer.take() {
                return Ok(result);
            }
            self.step()?;
        }
    }

    fn pass(&mut self, time: Duration) -> Result<(), Stop> {
        self.until_time(self.world.now() + nanoseconds(time))
    }

    fn until_time(&mut self, moment: u64) -> Result<(), Stop> {
        self.until(|run| run.world.now() >= moment)
    }

    fn until(&mut self, is_over: impl Fn(&Self) -> bool) -> Result<(), Stop> {
        while !is_over(self) {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Stop> {
        self.lasting.step(&self.world);
        self.world.step().map(drop)
    }

    fn violation(&self, rule: &'static str, text: String) {
        self.world.run.violation(self.world.now(), rule, text);
    }

    fn stop_if_violated(&self) -> Result<(), Stop> {
        if self.world.run.is_violated() { Err(Stop::Violated) } else { Ok(()) }
    }
}
