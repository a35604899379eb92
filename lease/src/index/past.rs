//! The holds that a lease remembers after their end. They have their facts too, in no more memory than a [`Hold`] takes.

use std::{num::NonZeroU64, sync::Arc};

use crate::types::{EndReason, Hold, HoldFacts, UnixMillis, Work};

/// What outlasts the holds of a lease. With the counts of its `Arc` it has 48 bytes, which the allocator would also take for
/// the holds alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Past {
    /// The last holds that have ended, oldest first.
    pub(crate) holds: Vec<PastHold>,
    pub(crate) work: Option<Arc<Work>>,
}

/// A hold that has ended.
#[derive(Clone, Debug)]
pub(crate) struct PastHold {
    holder: Arc<str>,
    principal: Option<Arc<str>>,
    pub(crate) token: u64,
    acquire_time: UnixMillis,
    end_time: UnixMillis,
    pub(crate) end_reason: EndReason,
    end_revision: u64,
    /// The due time in milliseconds since 1970.
    pub(crate) due_time: Option<NonZeroU64>,
    pub(crate) is_done: bool,
    /// The milliseconds from the last renewal to the end, if the hold ran out; otherwise 0.
    pub(crate) silent_ms: u32,
}

const _: () = assert!(size_of::<PastHold>() == size_of::<Hold>(), "the facts cost no memory");

impl PastHold {
    /// Returns `None` for a hold that has not ended.
    pub(crate) fn of(hold: Hold, facts: HoldFacts) -> Option<Self> {
        let end_time = hold.end_time?;
        let silent_ms = facts.renew_time.map_or(0, |renewed| end_time.0.saturating_sub(renewed.0).max(1));
        Some(Self {
            holder: hold.holder,
            principal: hold.principal,
            token: hold.token,
            acquire_time: hold.acquire_time,
            end_time,
            end_reason: hold.end_reason?,
            end_revision: hold.end_revision,
            due_time: facts.due_time.and_then(|due| NonZeroU64::new(due.0)),
            is_done: facts.is_done,
            silent_ms: u32::try_from(silent_ms).unwrap_or(u32::MAX),
        })
    }

    pub(crate) fn hold(&self) -> Hold {
        Hold {
            holder: self.holder.clone(),
            principal: self.principal.clone(),
            token: self.token,
            acquire_time: self.acquire_time,
            end_time: Some(self.end_time),
            end_reason: Some(self.end_reason),
            end_revision: self.end_revision,
        }
    }

    pub(crate) const fn principal(&self) -> Option<&Arc<str>> {
        self.principal.as_ref()
    }

    /// Returns the holder if it has missed its claim.
    pub(crate) fn missed_by(&self) -> Option<&str> {
        (self.end_reason == EndReason::Unclaimed).then_some(&self.holder)
    }

    pub(crate) fn facts(&self) -> HoldFacts {
        let renew_time = UnixMillis(self.end_time.0.saturating_sub(self.silent_ms.into()));
        HoldFacts {
            due_time: self.due_time.map(|due| UnixMillis(due.get())),
            is_done: self.is_done,
            renew_time: (self.silent_ms != 0).then_some(renew_time),
        }
    }

    /// Estimates the memory of this hold.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.holder.len()
    }
}
