//! The reader of the format. It does not trust the bytes: counts and lengths allocate no more than is really there, and
//! data that would break an invariant of the table is reported as damage.

use std::{
    io::{ErrorKind, Read},
    sync::Arc,
};

use super::{
    ADDITIONS, END, FORMAT, FORMAT_WITH_RELAXED_JOBS, FORMAT_WITH_TERMS, FORMAT_WITH_WORK, FORMAT_WITHOUT_NUMBERS,
    FORMAT_WITHOUT_PRINCIPALS, FORMAT_WITHOUT_VERSION, RestoreError, format_of,
    reader::{Reader, Result, check},
    work::Stored,
};
use crate::{
    Attachment, Event, EventKind, Hold, HoldFacts, Lease, LeaseState, LeaseTable, LeaseTime, Limits, SessionId, Share,
    Terms, WaiterId,
    engine::{EventView, LeaseView},
    table::{
        Bid, COUNTER_END, Presence, Waiter,
        attachments::Attached,
        index::{
            ended::Ended,
            numbered::{Floor, queue_of},
            past::{Past, PastHold},
            slots::{Claim, Cold, Hot, Mark, RECENT_HOLDS, Rare, Retention, Slot},
            tail::{MAX_EVENTS, Tail},
            troubles::Troubles,
        },
        requests::{NO_NAMESPACE, NamespaceKey, Numbered, RequestKey, uid},
        sessions::Session,
    },
};

pub(super) fn table(r: &mut dyn Read) -> Result<LeaseTable> {
    let mut r = Reader::new(r);
    r.format = r.u32()?;
    if !(FORMAT_WITHOUT_PRINCIPALS..=FORMAT).contains(&r.format) {
        return Err(RestoreError::Version(r.format, FORMAT));
    }
    let mut table = LeaseTable::new();
    table.has_principals = r.format != FORMAT_WITHOUT_PRINCIPALS;
    table.has_attachments = r.format >= FORMAT_WITHOUT_VERSION;
    if r.format >= FORMAT_WITHOUT_NUMBERS {
        table.version = r.u32()?;
        check(table.version != 0, "the cluster version is missing")?;
        check(r.format <= format_of(table.version), "the cluster version is older than the format")?;
    }
    table.bootstrapped = r.flag()?;
    table.clock = LeaseTime(r.u64()?);
    table.counter = r.u64()?;
    check(table.counter < COUNTER_END, "the counter is beyond 2^53")?;
    table.limits = Limits { leases_per_namespace: r.u64()?, waiters_per_lease: r.u32()? };

    sessions(&mut r, &mut table)?;
    leases(&mut r, &mut table)?;
    if r.format >= FORMAT_WITH_RELAXED_JOBS {
        table.deleted_pauses = Stored::read(&mut r)?;
    }
    check(
        table.sessions.values().all(|session| !session.lapsed || !session.waiters.is_empty()),
        "a lapsed session has no waiters",
    )?;
    let (mut last, mut all_ended) = (LeaseTime(0), Vec::new());
    for _ in 0..r.u64()? {
        let ended = r.ended(&table)?;
        check(last <= ended.ended_at && ended.ended_at <= table.clock, "ended requests are out of order")?;
        last = ended.ended_at;
        check(!table.is_live(&ended), "an ended request is live")?;
        all_ended.push(ended);
    }
    if r.format >= FORMAT_WITH_TERMS {
        r.numbered_state(&mut table)?;
    }
    table.tail = r.tail(table.counter)?;
    check(r.u32()? == END, "the end mark is missing")?;
    table.first_rules = !r.additions(&mut all_ended)?;
    if !table.follows_first_rules() {
        table.tail.bound_bytes();
    }
    table.shared_parts = r.shared_parts;
    for ended in all_ended {
        check(table.ended.remember(ended), "an ended request appears twice")?;
    }
    check_uniqueness(&table)?;
    check(table.are_placeholders_used(), "a placeholder has no subleases")?;
    for slot in table.queues.keys().copied().collect::<Vec<_>>() {
        table.arm_settling(slot);
    }
    if crate::bug!("bug_tokens_reset") {
        // The counter is derived from the leases that exist, not from all changes that were made (etcd#17780: the
        // revision went back after a crash).
        table.counter =
            table.slots.iter().map(|(_, hot, cold)| hot.renew_revision.max(cold.revision)).max().unwrap_or(0);
    }
    Ok(table)
}

fn sessions(r: &mut Reader<'_>, table: &mut LeaseTable) -> Result<()> {
    let mut before = None;
    for _ in 0..r.u64()? {
        let id = r.u64()?;
        check(before < Some(id), "sessions are out of order")?;
        before = Some(id);
        let session = Session { last: r.past(table.clock)?, lapsed: r.flag()?, ..Session::default() };
        table.insert_session(SessionId(id), session);
    }
    Ok(())
}

fn leases(r: &mut Reader<'_>, table: &mut LeaseTable) -> Result<()> {
    let mut troubles = Vec::new();
    let mut before: Option<(Arc<str>, Arc<str>)> = None;
    for _ in 0..r.u64()? {
        let (hot, cold) = r.slot(table)?;
        let key = Some((cold.namespace.clone(), cold.name.clone()));
        check(before < key, "leases are out of order")?;
        before = key;
        let slot = r.queue(table, hot, cold)?;
        if hot.is_placeholder() {
            troubles.extend(r.of_work::<Option<Troubles>>()?.map(|stored| (slot, stored)));
        }
    }
    check(
        troubles.iter().all(|(group, stored)| table.restore_troubles(*group, stored)),
        "troubles do not fit their group",
    )
}

/// Checks what only the whole table shows: that everything which must be unique is unique. Duplicates would be mistaken
/// for one another later.
fn check_uniqueness(table: &LeaseTable) -> Result<()> {
    let leases = || table.slots.iter().map(|(_, hot, cold)| (hot, cold));
    check(are_distinct(leases().map(|(_, cold)| cold.create_revision)), "two leases were created by one change")?;
    check(
        are_distinct(table.queues.values().flat_map(|queue| queue.iter().map(|(id, _)| *id))),
        "a waiter appears twice",
    )?;
    let held = || leases().filter(|(hot, _)| hot.held).map(|(_, cold)| cold);
    let tokens = || leases().filter(|(hot, _)| hot.held).map(|(hot, _)| hot.token);
    check(
        !leases().any(|(hot, _)| hot.is_placeholder()) || are_distinct(tokens()),
        "a placeholder has the token of another hold",
    )?;
    check(are_distinct(held().map(|cold| cold.request)), "a request holds two leases")?;
    let has_ended = |cold: &Cold| table.ended.by_request(NamespaceKey::of(&cold.namespace), cold.request).is_some();
    check(
        held().all(|cold| !table.is_waiting(cold.request) && !has_ended(cold)),
        "a request that holds a lease also waits or has ended",
    )
}

fn are_distinct<T: Ord>(all: impl Iterator<Item = T>) -> bool {
    let mut all: Vec<T> = all.collect();
    all.sort_unstable();
    all.is_sorted_by(|one, next| one < next)
}

impl Reader<'_> {
    fn slot(&mut self, table: &LeaseTable) -> Result<(Hot, Cold)> {
        let counter = table.counter;
        let namespace = self.shared_text()?;
        let name = self.text()?;
        let mut hot = Hot::default();
        let mut cold = Cold {
            namespace,
            name,
            labels: self.labels()?,
            annotations: self.labels()?,
            create_revision: self.revision(counter)?,
            create_time: self.wall()?,
            revision: self.revision(counter)?,
            transitions: self.u64()?,
            retention: Retention::new(self.optional(Self::u64)?),
            idle_since: self.past(table.clock)?,
            owner: self.principal()?,
            holder: self.optional(Self::text)?,
            holder_data: self.bytes()?.into(),
            data_sequence: self.data_sequence()?,
            acquire_time: self.wall()?,
            request: RequestKey::default(),
            fingerprint: 0,
            numbered: None,
            rare: None,
            past: None,
            attached: None,
        };
        check(cold.transitions < COUNTER_END, "a lease has too many transitions")?;
        hot.token = self.revision(counter)?;
        hot.duration_ms = self.u32()?;
        hot.renew_revision = self.revision(counter)?;
        hot.renew_time = self.wall()?;
        hot.held = self.flag()?;
        hot.expired = self.flag()?;
        check(cold.revision <= hot.renew_revision, "a lease's revisions contradict each other")?;
        check(cold.holder.is_some() == (hot.token != 0), "a lease has only one of token and holder")?;
        if hot.held {
            check(hot.token != 0, "a held lease has no token")?;
            hot.deadline = LeaseTime(self.u64()?);
            hot.filed_at = hot.deadline;
            cold.request = self.request()?;
            cold.fingerprint = self.u64()?;
            cold.numbered = self.maybe_numbered()?;
            cold.rare = self.rare(&mut hot)?.stored();
            check(!hot.is_placeholder() || cold.numbered.is_none(), "a placeholder has a request")?;
        }
        if self.format >= FORMAT_WITH_TERMS && self.flag()? {
            let done_until = Some(self.due_time()?);
            cold.change_rare(|rare| rare.done_until = done_until);
        }
        cold.past = self.past_holds()?;
        if let Some((attachment, revision)) = self.attachment()? {
            check(revision <= hot.renew_revision, "an attachment is newer than its lease")?;
            cold.attached = Some(Arc::new(Attached { attachment, revision }));
        }
        Ok((hot, cold))
    }

    fn past_holds(&mut self) -> Result<Option<Arc<Past>>> {
        let holds = self.u32()? as usize;
        check(holds <= RECENT_HOLDS, "a lease has too many holds")?;
        let past = (0..holds).map(|_| self.past_hold()).collect::<Result<Vec<_>>>()?;
        let past = Past { holds: past, work: self.of_work()? };
        Ok((holds > 0 || past.work.is_some()).then(|| Arc::new(past)))
    }

    fn of_work<T: Stored + Default>(&mut self) -> Result<T> {
        if self.format >= FORMAT_WITH_WORK { T::read(self) } else { Ok(T::default()) }
    }

    fn past_hold(&mut self) -> Result<PastHold> {
        let past = PastHold::of(self.hold()?, HoldFacts::default());
        let mut past = past.ok_or(RestoreError::Damaged("a past hold has no end"))?;
        if self.format >= FORMAT_WITH_TERMS {
            past.due_time = self.optional(Self::due_time)?;
            past.is_done = past.due_time.is_some() && self.flag()?;
            past.silent_ms = self.u32()?;
        }
        Ok(past)
    }

    /// Reads the fields that few holds have, and marks the hot part to match them.
    fn rare(&mut self, hot: &mut Hot) -> Result<Rare> {
        let claim = self.optional(|r| Ok(Claim { waiter: WaiterId(r.u64()?), session: SessionId(r.u64()?) }))?;
        let is_placeholder = self.format >= FORMAT_WITH_TERMS && self.flag()?;
        let yield_at = if self.format >= FORMAT_WITH_TERMS { self.optional(Self::u64)?.map(LeaseTime) } else { None };
        let mut rare = Rare { claim, bid: self.bid()?, yield_at, ..Rare::NONE };
        if is_placeholder {
            let bid = Bid { terms: Terms { shards: rare.bid.terms.shards, ..Terms::NONE }, ..Bid::NONE };
            let is_bare = rare == Rare { bid, ..Rare::NONE } && hot.deadline == LeaseTime(u64::MAX);
            check(is_bare, "a placeholder has what only a holder can have")?;
            (rare.paused_until, rare.pauses_grants) = (LeaseTime(self.u64()?), self.flag()?);
        }
        hot.unclaimed = claim.is_some();
        hot.mark = match yield_at {
            _ if is_placeholder => Mark::Placeholder,
            Some(_) => Mark::Yields,
            None => Mark::Plain,
        };
        Ok(rare)
    }

    fn bid(&mut self) -> Result<Bid> {
        if self.format < FORMAT_WITH_TERMS || !self.flag()? {
            return Ok(Bid::NONE);
        }
        let terms = Terms {
            share: self.optional(|r| Ok(Share { limit: r.u32()?, weight: r.u32()? }))?,
            priority: self.u64()?.cast_signed(),
            preempt_after_ms: self.optional(Self::u32)?,
            drain_ms: self.optional(Self::u32)?,
            shards: self.u32()?,
            due_time: self.optional(Self::wall)?,
        };
        check(terms == terms.consistent(), "the terms of a request exclude each other")?;
        let bid = Bid { terms, is_successor: self.flag()?, reclaims: self.flag()?, follows_job: self.of_work()? };
        check(!bid.follows_job || (terms.shards == 0 && terms.share.is_none()), "a run is shared")?;
        Ok(bid)
    }

    /// Reads the waiters of a lease, and inserts the lease and its waiters into the table.
    fn queue(&mut self, table: &mut LeaseTable, hot: Hot, cold: Cold) -> Result<Slot> {
        let waiters = self.u32()?;
        let Some(slot) = table.insert_lease(hot, cold) else {
            return Err(RestoreError::Damaged("two leases have the same name or the same live token"));
        };
        check(table.join_restored_group(slot), "a hold has a share, and no placeholder stands for it")?;
        let mut before = None;
        for _ in 0..waiters {
            let id = self.revision(table.counter)?;
            let waiter = self.waiter(table.clock)?;
            let place = Some(waiter.bid.place(WaiterId(id)));
            check(before < place, "waiters are out of order")?;
            before = place;
            let session = table.sessions.get(&waiter.session);
            check(session.is_some(), "a waiter has no session")?;
            let attached = waiter.presence == Presence::Attached;
            check(
                !attached || (hot.held && session.is_some_and(|session| !session.lapsed)),
                "an attached waiter has no held lease or no live session",
            )?;
            check(
                session.is_some_and(|session| !session.waiters.contains_key(&WaiterId(id))),
                "a waiter appears twice",
            )?;
            check(!table.is_waiting(waiter.request), "a request waits twice")?;
            check(!table.has_timers_of(WaiterId(id), &waiter), "a waiter appears twice")?;
            check(table.fits_queue(slot, &waiter), "a waiter does not fit into its group")?;
            table.insert_waiter(slot, WaiterId(id), waiter);
        }
        check(table.arm_restored_retention(slot), "a lease appears twice")?;
        Ok(slot)
    }

    fn waiter(&mut self, clock: LeaseTime) -> Result<Waiter> {
        Ok(Waiter {
            request: self.request()?,
            fingerprint: self.u64()?,
            numbered: self.maybe_numbered()?,
            bid: self.bid()?,
            principal: self.principal()?,
            holder: self.text()?,
            holder_data: self.bytes()?.into(),
            duration_ms: self.u32()?,
            session: SessionId(self.u64()?),
            since: if self.format >= FORMAT_WITHOUT_NUMBERS { self.optional(|r| r.past(clock))? } else { None },
            until: LeaseTime(self.u64()?),
            presence: match (self.u8()?, self.past(clock)?) {
                (0, _) => Presence::Attached,
                (1, since) => Presence::Lapsed(since),
                (2, since) => Presence::Detached(since),
                _ => return Err(RestoreError::Damaged("a waiter has an unknown presence")),
            },
        })
    }

    fn ended(&mut self, table: &LeaseTable) -> Result<Ended> {
        Ok(Ended {
            namespace: NO_NAMESPACE,
            request: self.request()?,
            token: self.revision(table.counter)?,
            reason: self.reason()?.ok_or(RestoreError::Damaged("an ended request has no end reason"))?,
            fingerprint: self.u64()?,
            ended_at: LeaseTime(self.u64()?),
        })
    }

    /// Reads the ended holds of numbered requests and the floors of their clients into the table.
    fn numbered_state(&mut self, table: &mut LeaseTable) -> Result<()> {
        let mut before = None;
        for _ in 0..self.u64()? {
            let namespace = NamespaceKey(self.u64()?);
            let ended = Ended { namespace, ..self.ended(table)? };
            let place = Some((queue_of(&ended), ended.ended_at));
            check(before <= place && ended.ended_at <= table.clock, "ended requests are out of order")?;
            before = place;
            check(ended.token != 0 && !table.is_live(&ended), "a numbered hold has no token, or is live")?;
            check(table.ended.remember_numbered(ended, self.numbered()?), "an ended request appears twice")?;
        }
        let mut before = None;
        for _ in 0..self.u64()? {
            let namespace = NamespaceKey(self.u64()?);
            let floor = Floor { namespace, highest: self.numbered()?, ended_at: self.past(table.clock)? };
            check(before < Some(floor.highest.client), "clients are out of order")?;
            before = Some(floor.highest.client);
            table.ended.numbered.raise(floor);
        }
        Ok(())
    }

    fn numbered(&mut self) -> Result<Numbered> {
        let client = self.u64()?;
        let number = self.u64()?.try_into().map_err(|_| RestoreError::Damaged("the number of a request is 0"))?;
        Ok(Numbered { client, number })
    }

    fn maybe_numbered(&mut self) -> Result<Option<Numbered>> {
        if self.format >= FORMAT_WITH_TERMS { self.optional(Self::numbered) } else { Ok(None) }
    }

    /// Reads the data that early versions of Tenure did not write. Returns whether the snapshot has it.
    fn additions(&mut self, all_ended: &mut [Ended]) -> Result<bool> {
        let mut first = [0];
        match self.r.read_exact(&mut first) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(false),
            other => other?,
        }
        check(first == [ADDITIONS], "unknown data follows the end mark")?;
        for ended in all_ended {
            ended.namespace = NamespaceKey(self.u64()?);
        }
        check(self.u32()? == END, "the end mark of the additions is missing")?;
        Ok(true)
    }

    fn tail(&mut self, counter: u64) -> Result<Tail> {
        let floor = self.revision(counter)?;
        let mut tail = Tail::starting_at(floor);
        let events = self.u64()?;
        check(events <= MAX_EVENTS as u64, "the snapshot has too many events")?;
        let mut newest = floor;
        for _ in 0..events {
            let event = self.event(counter)?;
            check(newest < event.revision, "events are out of order")?;
            newest = event.revision;
            tail.push(event);
        }
        Ok(tail)
    }

    fn event(&mut self, counter: u64) -> Result<EventView> {
        let revision = self.revision(counter)?;
        let kind = match self.u8()? {
            1 => EventKind::Created,
            2 => EventKind::Acquired,
            4 => EventKind::Released,
            5 => EventKind::Expired,
            6 => EventKind::Updated,
            7 => EventKind::Deleted,
            _ => return Err(RestoreError::Damaged("an event has an unknown kind")),
        };
        let mut lease = LeaseView::from_released(self.lease()?);
        lease.work = self.of_work()?;
        let (ended, previous_labels) = (self.optional(Self::hold)?, self.optional(Self::labels)?);
        Ok(lease.map(|lease| Arc::new(Event { revision, kind, lease, ended, previous_labels })))
    }

    fn lease(&mut self) -> Result<Lease> {
        let (namespace, name) = (self.shared_text()?, self.text()?);
        let (labels, annotations) = (self.labels()?, self.labels()?);
        let state = match self.u8()? {
            1 => LeaseState::Free,
            2 => LeaseState::Held,
            3 => LeaseState::Expired,
            _ => return Err(RestoreError::Damaged("a lease has an unknown state")),
        };
        let holder = self.optional(Self::text)?;
        let (holder, last_holder) = if state == LeaseState::Held { (holder, None) } else { (None, holder) };
        let mut lease = Lease {
            namespace,
            name,
            uid: 0,
            labels,
            annotations,
            state,
            holder,
            last_holder,
            holder_data: self.bytes()?.into(),
            token: self.u64()?,
            duration_ms: self.u32()?,
            deadline: self.optional(|r| Ok(LeaseTime(r.u64()?)))?,
            unclaimed: self.flag()?,
            create_time: self.wall()?,
            acquire_time: self.optional(Self::wall)?,
            renew_time: self.optional(Self::wall)?,
            transitions: self.u64()?,
            retention_ms: self.optional(Self::u64)?,
            waiters: self.u32()?,
            revision: self.u64()?,
            renew_revision: self.u64()?,
            create_revision: self.u64()?,
            attachment: None,
            attachment_revision: 0,
        };
        if let Some((attachment, revision)) = self.attachment()? {
            (lease.attachment, lease.attachment_revision) = (Some(attachment), revision);
        }
        lease.uid = uid(lease.create_revision, &lease.namespace, &lease.name);
        Ok(lease)
    }

    fn hold(&mut self) -> Result<Hold> {
        Ok(Hold {
            principal: self.principal()?,
            holder: self.text()?,
            token: self.u64()?,
            acquire_time: self.wall()?,
            end_time: self.optional(Self::wall)?,
            end_reason: self.reason()?,
            end_revision: self.u64()?,
        })
    }

    fn data_sequence(&mut self) -> Result<u64> {
        let sequence = if self.format >= FORMAT_WITHOUT_NUMBERS { self.optional(Self::u64)? } else { None };
        check(sequence != Some(0), "the sequence number of holder data is 0")?;
        Ok(sequence.unwrap_or(0))
    }

    /// Reads an attachment and the number of the change that wrote it.
    fn attachment(&mut self) -> Result<Option<(Arc<Attachment>, u64)>> {
        if self.format < FORMAT_WITHOUT_VERSION || !self.flag()? {
            return Ok(None);
        }
        let attachment = Attachment { shared: self.bytes()?.into(), own: self.bytes()?.into() };
        Ok(Some((self.shared_parts.share(&Arc::new(attachment), None), self.u64()?)))
    }
}
