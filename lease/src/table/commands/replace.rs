//! The replace command. It edits a lease and changes its hold in one change, if nothing has changed the lease since the
//! caller has read it.

use std::sync::Arc;

use crate::{
    EndReason, EventKind, HoldChange, Refusal, Replace,
    engine::Outcome,
    table::{
        ApplyContext, LeaseTable,
        hold::Grant,
        index::slots::Slot,
        usage::{Usage, attachment_bytes, bytes_of, holder_bytes},
    },
};

impl LeaseTable {
    pub(in crate::table) fn replace(&mut self, replace: &Replace, context: &mut ApplyContext) -> Outcome {
        let slot = self.slot(&replace.key);
        if let Some(slot) = slot.filter(|_| !replace.hold.runs_before_expiry()) {
            self.expire_on_touch(slot, context);
        }
        let current = slot.map_or(0, |slot| self.slots.hot(slot).renew_revision);
        // bug_replaces_changed: the last write wins, whatever its sender has read (a read-modify-write without a
        // comparison).
        if replace.if_renew_revision != current && !crate::bug!("bug_replaces_changed") {
            return Outcome::Refused(Refusal::Changed { current });
        }
        if let Some(refusal) = self.hold_change_refusal(slot, replace, context) {
            return Outcome::Refused(refusal);
        }
        match slot {
            Some(slot) => self.replace_present(slot, replace, context),
            None => self.replace_absent(replace, context),
        }
    }

    /// Returns the refusal for a change of the hold that the lease does not allow. `slot` is the lease, if it exists.
    fn hold_change_refusal(
        &mut self,
        slot: Option<Slot>,
        replace: &Replace,
        context: &ApplyContext,
    ) -> Option<Refusal> {
        let held = slot.filter(|slot| self.slots.hot(*slot).held);
        match &replace.hold {
            HoldChange::Keep => None,
            // bug_replace_takes_over: whoever writes its name into a lease has it (Kubernetes, where only the clients
            // know of deadlines).
            HoldChange::Grant { holder, .. } => slot
                .and_then(|slot| self.held_or_waited_for(slot, holder, context))
                .filter(|_| !crate::bug!("bug_replace_takes_over"))
                .or_else(|| self.too_many_ended(&replace.key)),
            HoldChange::Renew { .. } if held.is_none() => {
                Some(Refusal::Changed { current: slot.map_or(0, |slot| self.slots.hot(slot).renew_revision) })
            }
            HoldChange::Renew { .. } if held.is_some_and(|slot| self.is_preempted(slot)) => self.held_by_another(held?),
            HoldChange::Renew { .. } | HoldChange::Release => {
                let of_another = |slot: &Slot| !self.may_use_hold(*slot, context.sender.principal.as_ref());
                held.filter(of_another).and_then(|slot| self.held_by_another(slot))
            }
        }
    }

    fn replace_absent(&mut self, replace: &Replace, context: &mut ApplyContext) -> Outcome {
        let attachment = replace.attachment.as_deref();
        let bytes = bytes_of(&replace.key.name, [&replace.labels, &replace.annotations])
            + attachment_bytes(attachment)
            + replace.hold.holder().map_or(0, |holder| holder_bytes(holder, &[]));
        let new = Usage { leases: 1, bytes, waiters: 0 };
        if let Some(refusal) =
            self.namespace_full(&replace.key, 1).or_else(|| self.over_quota(&replace.key, new, new, context))
        {
            return Outcome::Refused(refusal);
        }
        let revision = self.next_revision();
        let (labels, annotations) = (self.shared(&replace.labels), self.shared(&replace.annotations));
        let slot = self.create(&replace.key, labels, annotations, None, context, revision);
        self.attach(slot, replace.attachment.as_ref(), revision);
        let lease = match replace.hold.grant(revision, context) {
            Some(grant) => self.grant(slot, grant, revision, None, context),
            None => {
                let lease = self.view(slot);
                self.record(context, EventKind::Created, lease.clone(), None);
                lease
            }
        };
        Outcome::Put { lease }
    }

    fn replace_present(&mut self, slot: Slot, replace: &Replace, context: &mut ApplyContext) -> Outcome {
        if let Some(refusal) = self.replace_over_quota(slot, replace, context) {
            return Outcome::Refused(refusal);
        }
        let edited = self.edit(slot, Some(&replace.labels), Some(&replace.annotations), None, context);
        let held = self.slots.hot(slot).held;
        let ends_hold = held && replace.hold == HoldChange::Release;
        let changes_hold = ends_hold || matches!(replace.hold, HoldChange::Grant { .. } | HoldChange::Renew { .. });
        let present = self.slots.cold(slot).attached.as_deref().map(|attached| &attached.attachment);
        if !edited && !changes_hold && present == replace.attachment.as_ref() {
            return Outcome::Put { lease: self.view(slot) };
        }

        let revision = self.next_revision();
        // The attachment describes the hold as its sender wants it, and not that of a waiter.
        let hands_over = ends_hold && self.first_attached(slot).is_some();
        self.attach(slot, replace.attachment.as_ref(), if hands_over { 0 } else { revision });
        if let Some(grant) = replace.hold.grant(revision, context) {
            return Outcome::Put { lease: self.take_over(slot, grant, revision, context) };
        }
        if ends_hold {
            self.end_hold_in(revision, slot, EndReason::Released, false, context);
            return Outcome::Put { lease: self.view(slot) };
        }
        if let HoldChange::Renew { duration_ms } = replace.hold {
            self.extend_hold(slot, Some(duration_ms), revision, context);
            if !edited {
                let lease = self.view(slot);
                if context.want_renewals {
                    context.report_renewal(lease.clone());
                }
                return Outcome::Put { lease };
            }
        }
        self.slots.cold_mut(slot).revision = revision;
        self.slots.hot_mut(slot).renew_revision = revision;
        let lease = self.view(slot);
        self.record(context, EventKind::Updated, lease.clone(), None);
        Outcome::Put { lease }
    }
}

impl HoldChange {
    /// Tells whether the change takes effect before the expiries of its entry, like the commands that only renew or
    /// release.
    pub(in crate::table) const fn runs_before_expiry(&self) -> bool {
        matches!(self, Self::Renew { .. } | Self::Release)
    }

    /// Returns the new holder, if the change grants the lease.
    pub(in crate::table) const fn holder(&self) -> Option<&Arc<str>> {
        if let Self::Grant { holder, .. } = self { Some(holder) } else { None }
    }

    /// Returns the hold that begins with the change `revision`, if one does.
    fn grant(&self, revision: u64, context: &ApplyContext) -> Option<Grant> {
        let Self::Grant { holder, duration_ms } = self else { return None };
        Some(Grant::without_request(context.sender.principal.clone(), holder.clone(), *duration_ms, revision))
    }
}
