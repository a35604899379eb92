//! The way of a write: a replica reads the lease, computes the whole object that the client wants, and has it replicated
//! on the condition that nothing has changed the lease since. If something has, the write is computed anew.
//!
//! The replica reads its own table, which may be behind. That is enough for a command with such a condition. An answer
//! that needs no command, such as an error, is only given after a linearizable read.

mod delete;
mod edit;
mod heartbeat;
mod hold;
mod holders;
mod owner;
mod renewal;
mod turns;
mod waits;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tenure_lease::{Command, Delete, HoldChange, Lease, LeaseKey, Outcome, Refusal, Replace, UnixMillis};

pub(crate) use delete::{Deletion, Propagation};
pub use hold::MAX_HOLD_SECONDS;
use holders::Unreleased;
pub(crate) use owner::Client;
use owner::Owner;
pub(crate) use turns::Turns;

use crate::{
    Failure, errors,
    object::{self, ExpiredHolder},
    ownership,
    rights::{Rights, of_lease},
    routes::names,
    size,
    store::{Change, Decision, Freshness, LeaseRead, Need, Store, Verb, lease_of},
    time,
};

/// The number of times that a write is computed, and the time for that. Each time another write of the same lease came
/// first.
const MAX_ATTEMPTS: usize = 4_096;
const ATTEMPTS_MS: u64 = 30_000;

/// The warning for a release that may be late. It is no error, because client-go would send it again and again.
const NOT_RELEASED: &str = "this release names no holder and may come from a former holder, so ownership ends at \
    the deadline unless the lease is renewed; to end it now, clear only holderIdentity, in a write with the \
    resourceVersion";

/// A write of one lease.
pub(crate) struct Write<'a, S: Store> {
    pub(crate) rights: Rights<'a, S>,
    pub(crate) key: &'a LeaseKey,
    pub(crate) sender: Client,
    pub(crate) expired_holder: ExpiredHolder,
    /// True if the write is only tried: it fails as it would otherwise, and changes nothing.
    pub(crate) dry_run: bool,
    /// The turns to take if the write is blind: it does not say which state of the lease its sender has seen.
    pub(crate) blind: Option<&'a Turns>,
}

/// The result of a write.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) effect: Effect,
    pub(crate) state: State,
    /// Says how the effect differs from what the client may expect.
    pub(crate) warning: Option<String>,
}

/// The effect of a write on the existence of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Created,
    /// The write changed the lease, or left it as it was.
    Changed,
    Deleted,
}

/// The state of a lease after a write, or before its deletion.
#[derive(Clone, Debug)]
pub(crate) enum State {
    /// The lease in the table.
    Real(Arc<Lease>),
    /// The state that a lease would have if the write had not only been tried.
    Tried(Value),
}

/// The next step of a write, with the warning that the client gets if it succeeds.
struct Plan {
    step: Step,
    warning: Option<String>,
}

/// The next step of a write, after a read.
enum Step {
    /// The lease stays like this, if the caller has this right.
    Done(Arc<Lease>, Option<Verb>),
    /// The lease becomes this object. The other one is the lease as it was read, if it exists.
    Replace { before: Option<Value>, after: Value, hold: HoldChange },
    /// The write would be this replacement, but it is a release that may be late. So it is only checked.
    Doubt { lease: Arc<Lease>, before: Value, after: Value },
    /// The lease has finalizers, and becomes this object, which is marked as being deleted. That needs this right.
    Mark(Value, Verb),
    /// The lease is deleted, which needs these rights. With `force`, its hold ends, and its waiters are denied.
    Delete { lease: Arc<Lease>, force: bool, verbs: Vec<Verb> },
}

impl<S: Store> Write<'_, S> {
    /// Writes the object that `propose` makes from the present one, which is `None` if there is no lease. `propose` is
    /// called again if the lease changes in the meantime.
    pub(crate) async fn replace(
        &self,
        propose: impl Fn(Option<&Value>) -> Result<Value, Failure> + Send + Sync,
    ) -> Result<Written, Failure> {
        self.rights.check_may_write(self.key)?;
        let counted = AtomicUsize::new(0);
        self.attempt(|read| {
            let memory = read.lease.as_deref().map_or(0, size::memory_of_write);
            let more = memory.saturating_sub(counted.fetch_max(memory, Ordering::Relaxed));
            self.rights.store.count_memory(self.rights.caller, more)?;
            self.replacement(read, &propose)
        })
        .await
    }

    fn replacement(
        &self,
        read: &LeaseRead,
        propose: &impl Fn(Option<&Value>) -> Result<Value, Failure>,
    ) -> Result<Plan, Failure> {
        let Some(lease) = &read.lease else {
            let after = propose(None)?;
            if LeaseKey::check_namespace(&self.key.namespace).is_err() {
                return Err(errors::namespace_not_found(&self.key.namespace));
            }
            let hold = hold::change(None, &after, read.clock)?;
            let warning = hold::duration_warning(None, &after, &hold, false);
            return Ok(Plan { step: Step::Replace { before: None, after, hold }, warning });
        };
        let before = self.shown(lease);
        let mut after = propose(Some(&before))?;
        let kept = edit::keep_hold(lease, &before, &mut after, self.sender, read.clock)?;
        if ownership::unchanged(&before, &after) {
            return Ok(Plan { step: Step::Done(Arc::clone(lease), None), warning: kept });
        }
        heartbeat::name_sender(lease, &before, &mut after, self.blind.is_some(), read.clock);
        let hold = hold::change(Some((lease, &before)), &after, read.clock)?;
        if delete::is_final(&after) {
            return Ok(Plan { step: delete::last_step(lease), warning: waits::deleted(self.key, lease, read.clock) });
        }
        if hold == HoldChange::Release && self.may_be_late(read, lease, &after) {
            let step = Step::Doubt { lease: Arc::clone(lease), before, after };
            return Ok(Plan { step, warning: Some(NOT_RELEASED.to_owned()) });
        }
        let warning = kept.or_else(|| hold::duration_warning(Some(&before), &after, &hold, lease.holder.is_some()));
        Ok(Plan { step: Step::Replace { before: Some(before), after, hold }, warning })
    }

    /// Tells whether a release may come from a former holder that has not looked whose hold it ends.
    fn may_be_late(&self, read: &LeaseRead, lease: &Lease, after: &Value) -> bool {
        (self.blind.is_some() || hold::is_release_of_client_go(after))
            && Unreleased::of(Some(lease), read.clock)
                .may_be_late(lease.holder.as_deref().unwrap_or_default(), &self.rights.store.origin(self.rights.caller))
    }

    /// Returns the change that a step asks the server for. `None`: the step needs none.
    fn change<'s>(&'s self, read: &LeaseRead, step: &'s Step) -> Option<Change<'s>> {
        let need = |verb: &Verb| of_lease(*verb, self.key);
        let change = match step {
            Step::Done(..) => return None,
            Step::Replace { before, after, hold } => {
                self.rights.of_write(self.key, before.as_ref(), after, hold, self.command(read, after, hold.clone()))
            }
            Step::Doubt { before, after, .. } => {
                let command = self.command(read, after, HoldChange::Release);
                let release = self.rights.of_write(self.key, Some(before), after, &HoldChange::Release, command);
                return Some(Change { dry_run: true, ..release });
            }
            Step::Mark(marked, verb) => Change::new(self.command(read, marked, HoldChange::Keep), vec![need(verb)]),
            Step::Delete { lease, force, verbs } => {
                let (key, if_renew_revision) = (self.key.clone(), Some(lease.renew_revision));
                let delete = Delete { key, if_revision: None, if_renew_revision, force: *force };
                Change::new(Command::Delete(Box::new(delete)), verbs.iter().map(need).collect())
            }
        };
        Some(Change { dry_run: self.dry_run, ..change })
    }

    /// Returns the result of a step that has changed nothing, because it need not or because it is a dry run.
    fn without_effect(&self, Plan { step, warning }: Plan) -> Result<Written, Failure> {
        let (effect, state) = match step {
            Step::Done(lease, verb) => {
                verb.map_or(Ok(()), |verb| self.rights.check(&of_lease(verb, self.key)))?;
                (Effect::Changed, State::Real(lease))
            }
            Step::Replace { before: None, after, .. } => (Effect::Created, State::Tried(self.as_if_created(after)?)),
            Step::Replace { after, .. } | Step::Mark(after, _) => (Effect::Changed, State::Tried(after)),
            Step::Doubt { lease, .. } => (Effect::Changed, State::Real(lease)),
            Step::Delete { lease, .. } => (Effect::Deleted, State::Real(lease)),
        };
        Ok(Written { effect, state, warning })
    }

    /// Takes out of the result of a dry run what its caller may not read. A real write shows the lease that it has
    /// written, as over gRPC, but a dry run leaves no trace.
    fn readable(&self, result: Result<Written, Failure>, exists: bool) -> Result<Written, Failure> {
        let may_read = || self.rights.may(&of_lease(Verb::Get, self.key)) || self.rights.may_list(&self.key.namespace);
        if !self.dry_run || !exists || may_read() {
            return result;
        }
        let metadata = json!({ "name": &*self.key.name, "namespace": &*self.key.namespace });
        let only_name = State::Tried(
            json!({ "kind": "Lease", "apiVersion": object::API_VERSION, "metadata": metadata, "spec": {} }),
        );
        match result {
            Ok(Written { effect, .. }) => Ok(Written { effect, state: only_name, warning: None }),
            Err(failure) if [400, 409, 422].contains(&failure.code) => Err(errors::without_details(failure, "get")),
            Err(failure) => Err(failure),
        }
    }

    /// Gives an object the metadata that a lease gets when it is created.
    fn as_if_created(&self, mut object: Value) -> Result<Value, Failure> {
        let store = self.rights.store;
        object["metadata"]["uid"] = names::uuid([store.random(), store.random()]).into();
        object["metadata"]["creationTimestamp"] = time_text(store.now().wall_clock).into();
        object::normalize(object)
    }

    /// Returns the command that writes an object, if the lease is still as it was read.
    fn command(&self, read: &LeaseRead, object: &Value, hold: HoldChange) -> Command {
        let mut attachment = object::attachment(object);
        let mut own = attachment.own.to_vec();
        self.unreleased_after(read, object, &hold).write(&mut own);
        if let Some(owner) = Owner::after(read.lease.as_deref(), &hold, &object["spec"], self.sender) {
            owner.write(&mut own);
        }
        attachment.own = own.into();
        Command::Replace(Box::new(Replace {
            key: self.key.clone(),
            if_renew_revision: read.lease.as_ref().map_or(0, |lease| lease.renew_revision),
            labels: Arc::new(object::labels(object)),
            annotations: Arc::new(object::annotations(object, read.lease.as_deref())),
            attachment: Some(Arc::new(attachment)),
            hold,
        }))
    }

    /// Returns the holders that have not released the lease once this object is written. Only those of elections count,
    /// which have an `acquireTime`.
    fn unreleased_after(&self, read: &LeaseRead, object: &Value, hold: &HoldChange) -> Unreleased {
        let mut holders = Unreleased::of(read.lease.as_deref(), read.clock);
        let is_election = object["spec"]["acquireTime"].is_string() && *self.key.namespace != *heartbeat::NODES;
        match (hold, read.lease.as_ref().and_then(|lease| lease.holder.as_deref())) {
            (HoldChange::Grant { holder, duration_ms }, _) if is_election => {
                holders.granted(holder, &self.rights.store.origin(self.rights.caller), *duration_ms, read.clock);
            }
            (HoldChange::Release, Some(holder)) => holders.released(holder),
            _ => {}
        }
        holders
    }

    /// Returns the lease as a read shows it.
    fn shown(&self, lease: &Lease) -> Value {
        object::from_lease(lease, self.expired_holder)
    }

    /// Makes the write, and returns as much of the result as the caller may see.
    async fn attempt(
        &self,
        plan: impl Fn(&LeaseRead) -> Result<Plan, Failure> + Send + Sync,
    ) -> Result<Written, Failure> {
        let exists = AtomicBool::new(false);
        let result = self.take_steps(|read| {
            exists.store(read.lease.is_some(), Ordering::Relaxed);
            plan(read)
        });
        let result = result.await;
        self.readable(result, exists.into_inner())
    }

    /// Takes steps until one succeeds or is refused for good.
    async fn take_steps(
        &self,
        plan: impl Fn(&LeaseRead) -> Result<Plan, Failure> + Send + Sync,
    ) -> Result<Written, Failure> {
        let store = self.rights.store;
        let turn = match self.blind.filter(|_| !self.dry_run) {
            Some(turns) => Some(turns.take(self.key).await?),
            None => None,
        };
        let (mut is_new_enough, first_ms) = (false, store.now().wall_clock.0);
        for _ in 0..MAX_ATTEMPTS {
            let (read, begun_ms) = (store.read(self.key), store.now().wall_clock.0);
            if is_new_enough && begun_ms.saturating_sub(first_ms) > ATTEMPTS_MS {
                break;
            }
            let next = plan(&read);
            let change = next.as_ref().ok().and_then(|next| self.change(&read, &next.step));
            let reaches_the_table = change.as_ref().is_some_and(|change| {
                !change.dry_run && !change.edits_hold && change.needs.iter().all(|need| self.rights.may(need))
            });
            if !is_new_enough && !reaches_the_table && !matches!(next, Err(Failure { code: 429, .. })) {
                store.caught_up(Freshness::Linearizable).await?;
                is_new_enough = true;
                continue;
            }
            let Some(change) = change else { return self.without_effect(next?) };
            let Some(outcome) = self.send(change).await? else { return self.without_effect(next?) };
            let Plan { step, warning } = next?;
            let is_coordinated = matches!(&step, Step::Replace { after, .. } if after["spec"]["strategy"].is_string());
            let written = |effect, lease| Ok(Written { effect, state: State::Real(lease_of(lease)), warning });
            match outcome {
                Outcome::Put { lease } if read.lease.is_none() => return written(Effect::Created, lease),
                Outcome::Put { lease } => {
                    if let Some(turn) = turn {
                        let took = Duration::from_millis(store.now().wall_clock.0.saturating_sub(begun_ms));
                        turn.end(took, store.random());
                    }
                    return written(Effect::Changed, lease);
                }
                Outcome::Deleted { lease } => return written(Effect::Deleted, lease),
                Outcome::Refused(Refusal::Changed { current: 0 } | Refusal::NotFound) => {
                    store.caught_up(Freshness::Linearizable).await?;
                }
                Outcome::Refused(Refusal::Changed { current }) => {
                    store.caught_up(Freshness::AtLeast(current)).await?;
                }
                Outcome::Refused(Refusal::HeldByAnother { holder, left_ms, .. }) => {
                    let failure = waits::held(self.key, read.lease.as_deref(), &holder, left_ms);
                    // After a conflict, the coordinator of an election would not try again to create its lease.
                    let must_retry = is_coordinated && read.lease.is_none();
                    return Err(if must_retry { errors::too_early(failure, left_ms) } else { failure });
                }
                Outcome::Refused(refusal) => return Err(errors::refused(&refusal, &self.key.name)),
                other => return Err(errors::unexpected(&other)),
            }
            is_new_enough = true;
        }
        Err(errors::contended(&self.key.name))
    }

    /// Has the server decide on a change. Returns `None` for a dry run that nothing stands in the way of.
    async fn send(&self, change: Change<'_>) -> Result<Option<Outcome>, Failure> {
        let needs: Vec<Need<'_>> = change.needs.clone();
        match self.rights.store.change(self.rights.caller, change).await? {
            Decision::Outcome(outcome) => Ok(Some(outcome)),
            Decision::OnlyTried => Ok(None),
            Decision::RightMissing { need, missing } => Err(match needs.get(need) {
                Some(need) => self.rights.refusal(need, &missing),
                None => errors::forbidden(&self.key.name, &missing),
            }),
        }
    }
}

/// Returns a time as Kubernetes writes it in metadata.
pub(crate) fn time_text(time: UnixMillis) -> String {
    let micros = i64::try_from(time.0.saturating_mul(1000)).unwrap_or(i64::MAX);
    time::seconds(micros).unwrap_or_default()
}
