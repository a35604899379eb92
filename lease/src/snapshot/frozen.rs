//! The copy of a table from which a snapshot is written.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    index::{
        ended::FrozenEnded,
        queue::Queue,
        session::Session,
        slots::{Slot, Slots},
        tail::Tail,
    },
    jobs::DeletedPause,
    shards::GroupHealth,
    types::{LeaseTime, Limits, SessionId},
};

/// A table at one revision. [`crate::LeaseTable::freeze`] makes it cheaply; writing it is slow and meant for another
/// thread.
#[derive(Debug)]
pub struct Frozen {
    /// The version of the format in which this table is written. It follows from the table, so that equal tables have
    /// equal hashes whatever build they are in.
    pub(super) format: u32,
    pub(super) version: u32,
    pub(super) first_rules: bool,
    pub(super) bootstrapped: bool,
    pub(super) clock: LeaseTime,
    pub(super) counter: u64,
    pub(super) limits: Limits,
    pub(super) slots: Slots,
    pub(super) queues: BTreeMap<Slot, Arc<Queue>>,
    pub(super) health: BTreeMap<Slot, Arc<GroupHealth>>,
    pub(super) deleted_pauses: Vec<DeletedPause>,
    /// The sessions without their waiters, which are in `queues`.
    pub(super) sessions: Vec<(SessionId, Session)>,
    pub(super) ended: FrozenEnded,
    pub(super) tail: Tail,
}
