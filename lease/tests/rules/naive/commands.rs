//! All commands of the naive table except acquire, replace, yield and complete.

use tenure_lease::{
    Command, Delete, Detach, EndReason, LeaseTime, Put, Refusal, Release, ReleaseBy, ReleaseOutcome, Revoke, SetData,
};

use super::{
    CREATED, DELETED, Ended, Lease, NaiveTable, NoticeSummary, OutcomeSummary, Request, UPDATED, sharing::parent,
};

impl NaiveTable {
    pub(super) fn run(&mut self, command: &Command) -> OutcomeSummary {
        match command {
            Command::Renew(renew) => {
                let items = renew.items.iter();
                let results =
                    items.map(|item| self.renew(item.token, item.duration_ms, item.key.as_ref().map(|key| &*key.name)));
                OutcomeSummary::Renewed(results.collect())
            }
            Command::Release { release, successor, .. } => self.release(release, successor.as_deref()),
            Command::KeepSession { session, close: false } => {
                self.keep_session(session.0);
                OutcomeSummary::Done
            }
            Command::KeepSession { session, close: true } => {
                self.close_session(session.0);
                OutcomeSummary::Done
            }
            Command::Acquire(request) => self.acquire(&request.0, request.1),
            Command::Detach(detach) => {
                self.detach(detach);
                OutcomeSummary::Done
            }
            Command::Put(put) => self.put(put),
            Command::Replace(replace) => self.replace(replace),
            Command::Delete(delete) => self.delete(delete),
            Command::Complete(hold) => self.complete(hold),
            Command::Yield(hold) => self.ask_to_yield(hold),
            Command::Revoke(revoke) => self.revoke(revoke),
            Command::SetData(set) => self.set_data(set),
            Command::SetLimits { leases_per_namespace, waiters_per_lease } => {
                if let Some(limit) = leases_per_namespace {
                    self.limits.leases_per_namespace = *limit;
                }
                if let Some(limit) = waiters_per_lease {
                    self.limits.waiters_per_lease = *limit;
                }
                OutcomeSummary::Done
            }
            Command::Bootstrap { .. } => OutcomeSummary::Done,
            Command::Abandon(_)
            | Command::AcquireRun(_)
            | Command::UpdateJob(_)
            | Command::Report
            | Command::SetResult { .. } => {
                panic!("the naive table does not know {command:?}")
            }
        }
    }

    pub(super) fn renew(
        &mut self,
        token: u64,
        duration: Option<u32>,
        named: Option<&str>,
    ) -> Result<u32, (EndReason, Option<String>)> {
        let holder = named.and_then(|name| Some(self.leases.get(name)?.hold.as_ref()?.request.holder.clone()));
        let name = self.renewable(token, named).map_err(|reason| (reason, holder))?;
        let (now, revision) = (self.clock, self.next_revision());
        let lease = self.lease(&name);
        let duration = duration.unwrap_or(lease.duration);
        lease.duration = duration;
        lease.renew_revision = revision;
        let hold = lease.hold.as_mut().expect("the lease is held");
        hold.deadline = hold.deadline.max(now + u64::from(duration));
        (hold.claim, hold.renewed_at) = (None, now);
        Ok(duration)
    }

    /// Returns the name of the lease that a renewal changes, or the reason for which the hold is lost.
    pub(super) fn renewable(&self, token: u64, named: Option<&str>) -> Result<String, EndReason> {
        let mut held = self.leases.iter().filter_map(|(name, lease)| Some((name, lease, lease.hold.as_ref()?)));
        let Some((name, _, hold)) = held.find(|(_, lease, _)| lease.token == token && self.may_use(lease)) else {
            let ended = self.ended.iter().find(|ended| ended.token == token && token != 0);
            return Err(ended.map_or(EndReason::UnknownToken, |ended| ended.reason));
        };
        if named.is_some_and(|named| named != name && named != parent(name)) {
            return Err(EndReason::WrongLease);
        }
        if hold.is_preempted(self.clock) { Err(EndReason::Preempted) } else { Ok(name.clone()) }
    }

    fn release(&mut self, release: &Release, successor: Option<&str>) -> OutcomeSummary {
        let name = &*release.key.name;
        let outcome = match &release.by {
            ReleaseBy::Token(token) => self.release_token(name, *token, successor),
            ReleaseBy::Undelivered(token) if self.was_renewed(*token) || self.needs_its_token(*token) => {
                ReleaseOutcome::NotHolder
            }
            ReleaseBy::Undelivered(token) => self.release_token(name, *token, None),
            ReleaseBy::Request { holder, request_id } => self.release_request(name, holder, request_id),
        };
        OutcomeSummary::Released { outcome, token: self.leases.get(name).map(|lease| lease.token) }
    }

    fn revoke(&mut self, revoke: &Revoke) -> OutcomeSummary {
        let (name, token) = (&self.meant(&revoke.key.name, revoke.token), revoke.token);
        let Some(lease) = self.leases.get(name) else { return OutcomeSummary::Refused(Refusal::NotFound) };
        if lease.is_shared() && lease.token == token {
            return OutcomeSummary::Refused(self.held_by_another(lease));
        }
        if lease.hold.is_some() && lease.token == token {
            self.end_hold(name, EndReason::Revoked, false);
        }
        let is_revoked = self.ended.iter().any(|ended| ended.token == token && ended.reason == EndReason::Revoked);
        let outcome = if is_revoked { ReleaseOutcome::Released } else { ReleaseOutcome::NotHolder };
        OutcomeSummary::Released { outcome, token: Some(self.lease(name).token) }
    }

    fn set_data(&mut self, set: &SetData) -> OutcomeSummary {
        let name = &match self.renewable(set.token, Some(&set.key.name)) {
            Ok(name) => name,
            Err(reason) => return OutcomeSummary::Ended { token: set.token, reason },
        };
        let is_late = set.sequence != 0 && self.lease(name).data_sequences.iter().any(|seen| *seen > set.sequence);
        if self.version != 0 {
            self.lease(name).data_sequences.push(set.sequence);
        }
        if !is_late && self.lease(name).data != *set.holder_data {
            let revision = self.next_revision();
            let lease = self.lease(name);
            (lease.data, lease.revision, lease.renew_revision) = (set.holder_data.to_vec(), revision, revision);
            self.events.push((revision, UPDATED, name.into(), None));
        }
        OutcomeSummary::Done
    }

    fn was_renewed(&self, token: u64) -> bool {
        self.leases.values().any(|lease| lease.hold.is_some() && lease.token == token && lease.renew_revision > token)
    }

    /// Tells whether a token has reclaimed a hold, and the lease shows no renewal since.
    fn needs_its_token(&self, token: u64) -> bool {
        let lease = self.leases.values().find(|lease| lease.token == token && lease.renew_revision == lease.revision);
        let hold = lease.and_then(|lease| lease.hold.as_ref());
        self.version >= 8 && hold.is_some_and(|hold| hold.reclaimed_at == Some(hold.renewed_at))
    }

    fn release_token(&mut self, name: &str, token: u64, successor: Option<&str>) -> ReleaseOutcome {
        let name = &self.meant(name, token);
        let was_released = |ended: &Ended| ended.token == token && ended.reason == EndReason::Released;
        match self.leases.get(name) {
            Some(lease) if lease.token == token && token != 0 => {
                if !self.may_use(lease) {
                    return ReleaseOutcome::NotHolder;
                }
                if lease.hold.is_none() {
                    return ReleaseOutcome::AlreadyReleased;
                }
                if let Some(successor) = successor {
                    self.name_successor(name, successor);
                }
                self.end_hold(name, EndReason::Released, false);
                ReleaseOutcome::Released
            }
            _ if token != 0 && self.ended.iter().any(was_released) => ReleaseOutcome::AlreadyReleased,
            _ => ReleaseOutcome::NotHolder,
        }
    }

    fn release_request(&mut self, name: &str, holder: &str, id: &str) -> ReleaseOutcome {
        let sender = self.sender.clone();
        let is_named = |request: &Request| request.principal == sender && request.holder == holder && request.id == id;
        if let Some((held, _)) = self.holds(name).into_iter().find(|(_, hold)| is_named(&hold.request)) {
            if self.needs_its_token(self.leases[&held].token) {
                return ReleaseOutcome::NotHolder;
            }
            self.end_hold(&held, EndReason::Released, false);
            return ReleaseOutcome::Released;
        }
        let waiter = self.leases.get(name).and_then(|lease| lease.waiters.iter().find(|it| is_named(&it.request)));
        let bar = |request, reason, at| Ended {
            name: name.into(),
            principal: sender.clone(),
            holder: holder.into(),
            id: id.into(),
            request,
            token: 0,
            reason,
            at,
            number: None,
        };
        if let Some(waiter) = waiter.map(|waiter| waiter.id) {
            let removed = self.end_wait(name, waiter, EndReason::Released);
            self.lease(name).is_missed = false;
            self.bar(bar(Some(removed.request), EndReason::Released, self.clock));
            self.settle(name, None);
            return ReleaseOutcome::Released;
        }
        if let Some(ended) = self.find_ended(name, holder, id) {
            let barred = ended.request.is_none();
            return if barred { ReleaseOutcome::Barred } else { ReleaseOutcome::AlreadyReleased };
        }
        self.bar(bar(None, EndReason::Barred, self.clock));
        ReleaseOutcome::Barred
    }

    pub(super) fn keep_session(&mut self, session: u64) {
        let had_lapsed = self.sessions.insert(session, (self.clock, false)).is_some_and(|(_, lapsed)| lapsed);
        if !had_lapsed {
            return;
        }
        let waiters = self.leases.values_mut().flat_map(|lease| &mut lease.waiters);
        for waiter in waiters.filter(|waiter| waiter.session == session) {
            waiter.detached.take_if(|detached| detached.by_lapse);
        }
        self.settle_session(session);
    }

    fn close_session(&mut self, session: u64) {
        let now = self.clock;
        let waiters = self.leases.values_mut().flat_map(|lease| &mut lease.waiters);
        waiters.filter(|waiter| waiter.session == session).for_each(|waiter| waiter.detach(now));
        if let Some((_, lapsed)) = self.sessions.get_mut(&session) {
            *lapsed = true;
        }
        self.settle_session(session);
    }

    fn detach(&mut self, detach: &Detach) {
        let (now, name) = (self.clock, &*detach.key.name);
        let (id, session) = (detach.waiter.0, detach.session.0);
        let Some(lease) = self.leases.get_mut(name) else { return };
        if let Some(waiter) = lease.waiters.iter_mut().find(|waiter| waiter.id == id) {
            if waiter.session == session {
                waiter.detach(now);
                self.settle(name, None);
            }
        } else if self.version < 7 && lease.hold.as_ref().is_some_and(|hold| hold.claim == Some((id, session))) {
            self.end_hold(name, EndReason::Unclaimed, false);
        }
    }

    fn put(&mut self, put: &Put) -> OutcomeSummary {
        let (now, name) = (self.clock, &*put.key.name);
        let Some(lease) = self.leases.get_mut(name) else {
            if put.if_revision.is_some() {
                return OutcomeSummary::Refused(Refusal::NotFound);
            }
            if let Some(refused) = self.namespace_full(name, 1) {
                return refused;
            }
            let revision = self.next_revision();
            let retention = put.retention_ms.flatten();
            let lease = Lease { revision, renew_revision: revision, retention, ..self.new_lease(revision) };
            self.leases.insert(name.into(), lease);
            self.events.push((revision, CREATED, name.into(), None));
            return OutcomeSummary::Put { revision };
        };
        if put.must_not_exist {
            return OutcomeSummary::Refused(Refusal::AlreadyExists);
        }
        if put.if_revision.is_some_and(|revision| revision != lease.revision) {
            return OutcomeSummary::Refused(Refusal::RevisionMismatch { current: lease.revision });
        }
        if lease.token == 0 {
            lease.idle_since = now;
        }
        if let Some(retention) = put.retention_ms.filter(|retention| *retention != lease.retention) {
            let revision = self.next_revision();
            let lease = self.lease(name);
            lease.retention = retention;
            lease.revision = revision;
            lease.renew_revision = revision;
            self.events.push((revision, UPDATED, name.into(), None));
        }
        OutcomeSummary::Put { revision: self.lease(name).revision }
    }

    fn delete(&mut self, delete: &Delete) -> OutcomeSummary {
        let name = &*delete.key.name;
        let Some(lease) = self.leases.get(name).cloned() else {
            return OutcomeSummary::Refused(Refusal::NotFound);
        };
        if delete.if_revision.is_some_and(|revision| revision != lease.revision) {
            return OutcomeSummary::Refused(Refusal::RevisionMismatch { current: lease.revision });
        }
        if delete.if_renew_revision.is_some_and(|revision| revision != lease.renew_revision) {
            return OutcomeSummary::Refused(Refusal::Changed { current: lease.renew_revision });
        }
        if !delete.force && (lease.hold.is_some() || !lease.waiters.is_empty()) {
            return OutcomeSummary::Refused(Refusal::InUse { until: lease.deadline(self.clock).map(LeaseTime) });
        }
        if lease.is_shared() {
            return OutcomeSummary::Refused(self.held_by_another(&lease));
        }
        let revision = self.next_revision();
        let ended = lease.hold.is_some().then(|| self.close_hold(name, EndReason::Revoked, revision));
        for waiter in &lease.waiters {
            self.notices.push(NoticeSummary::Denied(waiter.session, waiter.id));
        }
        self.leases.remove(name);
        self.events.push((revision, DELETED, name.into(), ended));
        OutcomeSummary::Deleted { token: lease.token, waiters: lease.waiters.len() as u32 }
    }
}
