//! The way of a write: a replica reads the lease, computes the whole object that the client wants, and has it replicated
//! on the condition that nothing has changed the lease since. If something has, the write is computed anew.
//!
//! The replica reads its own table, which may be behind. That is enough for a command with such a condition. An answer
//! that needs no command, such as an error, is only given after a linearizable read.

mod delete;
mod hold;
mod renewal;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use serde_json::{Value, json};
use tenure_lease::{Command, Delete, HoldChange, Lease, LeaseKey, Outcome, Refusal, Replace, UnixMillis};

pub(crate) use delete::Deletion;
pub use hold::MAX_HOLD_SECONDS;

use crate::{
    Failure, errors,
    object::{self, ExpiredHolder},
    ownership,
    rights::{Rights, of_lease},
    routes::names,
    size,
    store::{Change, Decision, Freshness, LeaseRead, Need, Store, Verb},
    time,
};

/// The number of times that a write is computed. Each time another write of the same lease came first.
const MAX_ATTEMPTS: usize = 16;

/// A write of one lease.
pub(crate) struct Write<'a, S: Store> {
    pub(crate) rights: Rights<'a, S>,
    pub(crate) key: &'a LeaseKey,
    pub(crate) expired_holder: ExpiredHolder,
    /// True if the write is only tried: it fails as it would otherwise, and changes nothing.
    pub(crate) dry_run: bool,
}

/// The result of a write.
#[derive(Clone, Debug)]
pub(crate) enum Written {
    /// The write created this lease.
    Created(State),
    /// The write changed the lease to this, or left it as it was.
    Changed(State),
    /// The write deleted the lease, which was like this.
    Deleted(State),
}

/// The state of a lease after a write, or before its deletion.
#[derive(Clone, Debug)]
pub(crate) enum State {
    /// The lease in the table.
    Real(Arc<Lease>),
    /// The state that a lease would have if the write had not only been tried.
    Tried(Value),
}

/// The next step of a write, after a read.
enum Step {
    /// Nothing is left to do, if the caller has this right.
    Done(Written, Option<Verb>),
    /// The lease becomes this object. The other one is the lease as it was read, if it exists.
    Replace { before: Option<Value>, after: Value, hold: HoldChange },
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
    ) -> Result<Step, Failure> {
        let present = read.lease.as_ref().map(|lease| (lease, self.shown(lease)));
        let before = present.as_ref().map(|(_, object)| object);
        let after = propose(before)?;
        if let Some((lease, before)) = &present
            && ownership::unchanged(before, &after)
        {
            return Ok(Step::Done(Written::Changed(State::Real(Arc::clone(lease))), None));
        }
        if before.is_none() && LeaseKey::check_namespace(&self.key.namespace).is_err() {
            return Err(errors::namespace_not_found(&self.key.namespace));
        }
        let hold = hold::change(present.as_ref().map(|(lease, object)| (&***lease, object)), &after, read.clock)?;
        Ok(match present {
            Some((lease, _)) if delete::is_final(&after) => delete::last_step(lease),
            present => Step::Replace { before: present.map(|(_, object)| object), after, hold },
        })
    }

    /// Returns the change that a step asks the server for. `None`: the step needs none.
    fn change<'s>(&'s self, read: &LeaseRead, step: &'s Step) -> Option<Change<'s>> {
        let need = |verb: &Verb| of_lease(*verb, self.key);
        let change = match step {
            Step::Done(..) => return None,
            Step::Replace { before, after, hold } => {
                self.rights.of_write(self.key, before.as_ref(), after, hold, self.command(read, after, hold.clone()))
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
    fn without_effect(&self, step: Step) -> Result<Written, Failure> {
        Ok(match step {
            Step::Done(written, verb) => {
                verb.map_or(Ok(()), |verb| self.rights.check(&of_lease(verb, self.key)))?;
                written
            }
            Step::Replace { before: None, after, .. } => Written::Created(State::Tried(self.as_if_created(after)?)),
            Step::Replace { after, .. } | Step::Mark(after, _) => Written::Changed(State::Tried(after)),
            Step::Delete { lease, .. } => Written::Deleted(State::Real(lease)),
        })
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
            Ok(Written::Deleted(_)) => Ok(Written::Deleted(only_name)),
            Ok(Written::Created(_) | Written::Changed(_)) => Ok(Written::Changed(only_name)),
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
        Command::Replace(Box::new(Replace {
            key: self.key.clone(),
            if_renew_revision: read.lease.as_ref().map_or(0, |lease| lease.renew_revision),
            labels: Arc::new(object::labels(object)),
            annotations: Arc::new(object::annotations(object, read.lease.as_deref())),
            attachment: Some(Arc::new(object::attachment(object))),
            hold,
        }))
    }

    /// Returns the lease as a read shows it.
    fn shown(&self, lease: &Lease) -> Value {
        object::from_lease(lease, self.expired_holder)
    }

    /// Makes the write, and returns as much of the result as the caller may see.
    async fn attempt(
        &self,
        step: impl Fn(&LeaseRead) -> Result<Step, Failure> + Send + Sync,
    ) -> Result<Written, Failure> {
        let exists = AtomicBool::new(false);
        let result = self.take_steps(|read| {
            exists.store(read.lease.is_some(), Ordering::Relaxed);
            step(read)
        });
        let result = result.await;
        self.readable(result, exists.into_inner())
    }

    /// Takes steps until one succeeds or is refused for good.
    async fn take_steps(
        &self,
        step: impl Fn(&LeaseRead) -> Result<Step, Failure> + Send + Sync,
    ) -> Result<Written, Failure> {
        let store = self.rights.store;
        let mut is_new_enough = false;
        for _ in 0..MAX_ATTEMPTS {
            let read = store.read(self.key);
            let next = step(&read);
            let change = next.as_ref().ok().and_then(|next| self.change(&read, next));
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
            match outcome {
                Outcome::Put { lease } if read.lease.is_none() => return Ok(Written::Created(State::Real(lease))),
                Outcome::Put { lease } => return Ok(Written::Changed(State::Real(lease))),
                Outcome::Deleted { lease } => return Ok(Written::Deleted(State::Real(lease))),
                Outcome::Refused(Refusal::Changed { current: 0 } | Refusal::NotFound) => {
                    store.caught_up(Freshness::Linearizable).await?;
                }
                Outcome::Refused(Refusal::Changed { current }) => {
                    store.caught_up(Freshness::AtLeast(current)).await?;
                }
                Outcome::Refused(refusal) => return Err(errors::refused(&refusal, &self.key.name)),
                other => return Err(errors::unexpected(&other)),
            }
            is_new_enough = true;
        }
        Err(errors::modified(&self.key.name))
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
