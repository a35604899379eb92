//! The put and delete commands. They leave holds alone, with two exceptions: a forced delete ends the hold, and a put
//! that declares a hold grants the lease in the same change or changes nothing.

use std::sync::Arc;

use super::acquire::REQUEST_MISMATCH;
use crate::table::{
    ApplyContext, LeaseTable,
    attachments::Attached,
    hold::Grant,
    index::slots::{Retention, Slot},
    requests::{RequestKey, put_fingerprint},
    usage::{Usage, attachment_bytes, bytes_of, holder_bytes},
};
use crate::{
    Attachment, Delete, EndReason, EventKind, Labels, LeaseKey, Put, PutHold, Refusal,
    engine::{LeaseView, NoticeKind, Outcome},
};

impl LeaseTable {
    pub(in crate::table) fn put(&mut self, put: &Put, context: &mut ApplyContext) -> Outcome {
        let grant = match &put.hold {
            None => None,
            Some(hold) => match self.declared_hold(put, hold, context) {
                Ok(grant) => Some(grant),
                Err(answer) => return answer,
            },
        };
        let Some(slot) = self.slot(&put.key) else { return self.put_new(put, grant, context) };
        if put.must_not_exist {
            return Outcome::Refused(Refusal::AlreadyExists);
        }
        self.expire_on_touch(slot, context);
        if let Some(refusal) = self.revision_mismatch(slot, put.if_revision) {
            return Outcome::Refused(refusal);
        }
        if let Some(refusal) = grant.as_ref().and_then(|grant| self.held_or_waited_for(slot, &grant.holder, context)) {
            return Outcome::Refused(refusal);
        }
        if let Some(refusal) =
            self.edit_over_quota(slot, put, context).or_else(|| self.grant_over_quota(slot, grant.as_ref()?, context))
        {
            return Outcome::Refused(refusal);
        }
        let (labels, annotations) = (put.labels.as_ref(), put.annotations.as_ref());
        let edited = self.edit(slot, labels, annotations, put.retention_ms, context);
        let Some(grant) = grant else {
            if edited {
                self.record_update(slot, context);
            }
            return Outcome::Put { lease: self.view(slot) };
        };
        let revision = self.next_revision();
        Outcome::Put { lease: self.take_over(slot, grant, revision, context) }
    }

    /// Returns the hold that a put declares. The error is the outcome of the put if the request is known already or
    /// nothing can be granted in this namespace.
    fn declared_hold(&mut self, put: &Put, hold: &PutHold, context: &mut ApplyContext) -> Result<Grant, Outcome> {
        let request = RequestKey::of(&put.key, &hold.holder, &hold.request_id, context.sender.principal.as_ref());
        let fingerprint = put_fingerprint(put, hold);
        if let Some(slot) = self.slot(&put.key) {
            self.expire_on_touch(slot, context);
        }
        if let Some(slot) = self.held_by_request(&put.key, request) {
            // The edit of this put was made together with its grant.
            return Err(if self.slots.cold(slot).fingerprint == fingerprint {
                Outcome::Put { lease: self.view(slot) }
            } else {
                REQUEST_MISMATCH
            });
        }
        if self.requests.contains_key(&request) {
            return Err(REQUEST_MISMATCH);
        }
        if let Some(outcome) = self.answer_ended(&put.key, request, fingerprint) {
            return Err(outcome);
        }
        let numbered = self.admit(&put.key, &hold.request_id, context)?;
        let principal = context.sender.principal.clone();
        let plain = Grant::for_request(principal, hold.holder.clone(), hold.duration_ms, request, fingerprint);
        Ok(Grant { holder_data: hold.holder_data.clone(), numbered, ..plain })
    }

    /// Returns the refusal for a command that grants the lease to `holder`, if another holder or a waiter comes first.
    pub(in crate::table) fn held_or_waited_for(
        &self,
        slot: Slot,
        holder: &Arc<str>,
        context: &ApplyContext,
    ) -> Option<Refusal> {
        let hot = self.slots.hot(slot);
        match hot.held {
            true if self.is_held_by(slot, holder, context) => None,
            true => self.held_by_another(slot),
            // Waiters of a free lease are all detached. They keep their places, so a put does not overtake them.
            false => match self.queue_len(slot) {
                0 => None,
                waiters => Some(Refusal::WaitedFor { waiters: u32::try_from(waiters).unwrap_or(u32::MAX) }),
            },
        }
    }

    /// Returns the refusal that names the present holder of a lease.
    pub(in crate::table) fn held_by_another(&self, slot: Slot) -> Option<Refusal> {
        let hot = self.slots.hot(slot);
        let holder = self.slots.cold(slot).holder.clone().filter(|_| hot.held)?;
        let left_ms = hot.shown_deadline(self.clock).remaining_at(self.clock);
        Some(Refusal::HeldByAnother { holder, token: hot.token, left_ms })
    }

    /// Replaces the given fields where they differ, as part of a change whose number the caller takes. Returns whether
    /// any did.
    pub(in crate::table) fn edit(
        &mut self,
        slot: Slot,
        labels: Option<&Arc<Labels>>,
        annotations: Option<&Arc<Labels>>,
        retention_ms: Option<Option<u64>>,
        context: &mut ApplyContext,
    ) -> bool {
        let cold = self.slots.cold(slot);
        let labels = labels.filter(|labels| **labels != cold.labels).map(|labels| self.shared(labels));
        let annotations = annotations
            .filter(|annotations| **annotations != cold.annotations)
            .map(|annotations| self.shared(annotations));
        let retention = retention_ms.map(Retention::new).filter(|retention| *retention != cold.retention);
        let changed = labels.is_some() || annotations.is_some() || retention.is_some();
        let never_held = self.slots.hot(slot).token == 0;
        if !changed && !never_held {
            return false;
        }
        self.disarm_retention(slot);
        self.discharge(slot);
        let now = self.clock;
        let cold = self.slots.cold_mut(slot);
        if let Some(labels) = labels {
            context.previous_labels = Some(std::mem::replace(&mut cold.labels, labels));
        }
        if let Some(annotations) = annotations {
            cold.annotations = annotations;
        }
        if let Some(retention) = retention {
            cold.retention = retention;
        }
        if never_held {
            cold.idle_since = now;
        }
        self.charge(slot);
        self.arm_retention(slot);
        changed
    }

    /// Replaces the attachment of a lease, as part of a change whose number is `revision`.
    pub(in crate::table) fn attach(&mut self, slot: Slot, attachment: Option<&Arc<Attachment>>, revision: u64) {
        let present = self.slots.cold(slot).attached.as_deref().map(|attached| &*attached.attachment);
        let counts_as_before =
            attachment_bytes(present) == attachment_bytes(attachment.map(|attachment| &**attachment));
        let attached = attachment.map(|new| {
            let attachment = self.shared_parts.share(new, present);
            Arc::new(Attached { attachment, revision })
        });
        self.has_attachments |= attached.is_some();
        if counts_as_before {
            self.slots.cold_mut(slot).attached = attached;
        } else {
            self.discharge(slot);
            self.slots.cold_mut(slot).attached = attached;
            self.charge(slot);
        }
    }

    fn put_new(&mut self, put: &Put, grant: Option<Grant>, context: &mut ApplyContext) -> Outcome {
        if put.if_revision.is_some() {
            return Outcome::Refused(Refusal::NotFound);
        }
        let maps = [&put.labels, &put.annotations].map(|map| map.as_ref().unwrap_or(&self.no_labels));
        let holder = grant.as_ref().map_or(0, |grant| holder_bytes(&grant.holder, &grant.holder_data));
        let new = Usage { leases: 1, bytes: bytes_of(&put.key.name, maps) + holder, waiters: 0 };
        if let Some(refusal) = self.namespace_full(&put.key, 1).or_else(|| self.over_quota(&put.key, new, new, context))
        {
            return Outcome::Refused(refusal);
        }
        let revision = self.next_revision();
        let labels = put.labels.as_ref().map_or_else(|| self.no_labels.clone(), |labels| self.shared(labels));
        let annotations =
            put.annotations.as_ref().map_or_else(|| self.no_labels.clone(), |annotations| self.shared(annotations));
        let slot = self.create(&put.key, labels, annotations, put.retention_ms.flatten(), context, revision);
        if let Some(grant) = grant {
            return Outcome::Put { lease: self.grant(slot, grant, revision, None, context) };
        }
        self.arm_retention(slot);
        let lease = self.view(slot);
        self.record(context, EventKind::Created, lease.clone(), None);
        Outcome::Put { lease }
    }

    pub(in crate::table) fn delete(&mut self, delete: &Delete, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot(&delete.key) else { return Outcome::Refused(Refusal::NotFound) };
        self.expire_on_touch(slot, context);
        if let Some(refusal) = self.revision_mismatch(slot, delete.if_revision) {
            return Outcome::Refused(refusal);
        }
        let hot = *self.slots.hot(slot);
        if delete.if_renew_revision.is_some_and(|wanted| wanted != hot.renew_revision) {
            return Outcome::Refused(Refusal::Changed { current: hot.renew_revision });
        }
        if !delete.force && (hot.held || self.queues.contains_key(&slot)) {
            return Outcome::Refused(Refusal::InUse { until: hot.held.then(|| hot.shown_deadline(self.clock)) });
        }
        if let Some(refusal) = self.placeholder_stays(slot, hot.token) {
            return Outcome::Refused(refusal);
        }
        if !delete.force && !self.preserve_pause(slot, context.wall) {
            return Outcome::Refused(Refusal::InUse { until: None });
        }
        let lease = self.view(slot);
        let revision = self.next_revision();
        self.disarm_retention(slot);
        let granted_by = self.granted_by(slot);
        let ended = hot.held.then(|| self.close_hold(slot, EndReason::Revoked, revision, context));
        let waiters: Vec<_> =
            self.queues.get(&slot).into_iter().flat_map(|queue| queue.iter().map(|(id, _)| *id)).collect();
        for id in waiters {
            let waiter = self.take_waiter(slot, id);
            context.notify(waiter.session, id, NoticeKind::Denied(lease.clone()));
        }
        self.remove_lease(slot);
        self.record(context, EventKind::Deleted, lease.clone(), ended);
        if granted_by != slot {
            self.settle(granted_by, None, context);
        }
        Outcome::Deleted { lease }
    }

    /// Removes a lease that has neither a holder nor waiters from the table and its indexes.
    pub(in crate::table) fn remove_lease(&mut self, slot: Slot) -> LeaseView {
        assert!(
            !self.slots.hot(slot).held && !self.queues.contains_key(&slot),
            "only a lease without holder and waiters can be removed"
        );
        let lease = self.view(slot);
        self.disarm_retention(slot);
        self.arm_settling(slot);
        self.discharge(slot);
        if let Some(names) = self.names.get_mut(&lease.namespace) {
            names.remove(&lease.name);
            if names.is_empty() {
                self.names.remove(&lease.namespace);
            }
        }
        let family = [Some(self.key_of(slot)), self.parent_key(slot)];
        self.slots.remove(slot);
        self.watched.remove(&slot);
        family.into_iter().flatten().for_each(|key| self.note_orphans(key));
        lease
    }

    fn revision_mismatch(&self, slot: Slot, wanted: Option<u64>) -> Option<Refusal> {
        let current = self.slots.cold(slot).revision;
        wanted.filter(|wanted| *wanted != current).map(|_| Refusal::RevisionMismatch { current })
    }

    /// Returns the refusal if the namespace of a lease has no room for this many more, beside the shards that its groups
    /// have yet to create.
    pub(in crate::table) fn namespace_full(&self, key: &LeaseKey, more: u64) -> Option<Refusal> {
        let reserved = if self.has_safeguards() { self.census.missing(&key.namespace) } else { 0 };
        self.over_limit(key, more + reserved)
    }

    /// Returns the refusal if the leases that exist in the namespace of a lease, and this many more, exceed its limit.
    pub(in crate::table) fn over_limit(&self, key: &LeaseKey, more: u64) -> Option<Refusal> {
        let limit = self.limits.leases_per_namespace;
        let count = self.names.get(&key.namespace).map_or(0, |names| names.len() as u64);
        (count + more > limit).then_some(Refusal::NamespaceFull { limit })
    }
}
