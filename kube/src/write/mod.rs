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
    atomic::{AtomicUsize, Ordering},
};

use serde_json::Value;
use tenure_lease::{Command, HoldChange, Lease, LeaseKey, Outcome, Refusal, Replace, UnixMillis};

pub(crate) use delete::Deletion;
pub use hold::MAX_HOLD_SECONDS;

use crate::{
    Failure, errors,
    object::{self, ExpiredHolder},
    ownership,
    rights::Rights,
    routes::names,
    size,
    store::{Freshness, LeaseRead, Store},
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
    /// Nothing is left to do.
    Done(Written),
    /// A command has to take effect.
    Send(Command),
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
            return Ok(Step::Done(Written::Changed(State::Real(Arc::clone(lease)))));
        }
        if before.is_none() && LeaseKey::check_namespace(&self.key.namespace).is_err() {
            return Err(errors::namespace_not_found(&self.key.namespace));
        }
        let hold = hold::change(present.as_ref().map(|(lease, object)| (&***lease, object)), &after, read.clock)?;
        self.rights.check_write(self.key, before, &after, &hold)?;
        Ok(match present {
            Some((lease, _)) if delete::is_final(&after) => self.final_deletion(lease)?,
            Some(_) if self.dry_run => Step::Done(Written::Changed(State::Tried(after))),
            None if self.dry_run => Step::Done(Written::Created(State::Tried(self.as_if_created(after)?))),
            _ => Step::Send(self.command(read, &after, hold)),
        })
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

    /// Takes steps until one succeeds or is refused for good.
    async fn attempt(
        &self,
        step: impl Fn(&LeaseRead) -> Result<Step, Failure> + Send + Sync,
    ) -> Result<Written, Failure> {
        let (store, caller) = (self.rights.store, self.rights.caller);
        let mut is_new_enough = false;
        for _ in 0..MAX_ATTEMPTS {
            let read = store.read(self.key);
            let next = step(&read);
            if !is_new_enough && !matches!(next, Ok(Step::Send(_)) | Err(Failure { code: 429, .. })) {
                store.caught_up(Freshness::Linearizable).await?;
                is_new_enough = true;
                continue;
            }
            let command = match next? {
                Step::Done(written) => return Ok(written),
                Step::Send(command) => command,
            };
            match store.submit(caller, command).await? {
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
}

/// Returns a time as Kubernetes writes it in metadata.
pub(crate) fn time_text(time: UnixMillis) -> String {
    let micros = i64::try_from(time.0.saturating_mul(1000)).unwrap_or(i64::MAX);
    time::seconds(micros).unwrap_or_default()
}
