//! The replace command of the naive table.

use tenure_lease::{EndReason, HoldChange, Refusal, Replace};

use super::{CREATED, NaiveTable, OutcomeSummary, Request, UPDATED};

impl NaiveTable {
    /// Returns the `renew_revision` of a lease, or 0 if it does not exist.
    pub(crate) fn renew_revision(&self, name: &str) -> u64 {
        self.leases.get(name).map_or(0, |lease| lease.renew_revision)
    }

    pub(super) fn replace(&mut self, replace: &Replace) -> OutcomeSummary {
        let name = &*replace.key.name;
        if let Some(refusal) = self.replace_refusal(replace) {
            return OutcomeSummary::Refused(refusal);
        }
        if matches!(replace.hold, HoldChange::Grant { .. })
            && let Some(refused) = self.too_many_ended(name)
        {
            return refused;
        }
        let is_new = !self.leases.contains_key(name);
        if is_new {
            if let Some(refused) = self.namespace_full(name, 1) {
                return refused;
            }
            self.leases.insert(name.into(), self.new_lease(self.counter + 1));
        }
        let now = self.clock;
        let lease = self.lease(name);
        if lease.token == 0 {
            lease.idle_since = now;
        }
        let is_edited = is_new || lease.attachment != replace.attachment;
        let keeps_hold =
            replace.hold == HoldChange::Keep || (replace.hold == HoldChange::Release && lease.hold.is_none());
        if !is_edited && keeps_hold {
            return OutcomeSummary::Put { revision: lease.revision };
        }
        let hands_over = replace.hold == HoldChange::Release
            && lease.hold.is_some()
            && lease.waiters.iter().any(|waiter| waiter.detached.is_none());
        lease.attachment = replace.attachment.clone();
        // Every branch below begins with a change of this lease, which has this number.
        let revision = self.counter + 1;
        let is_kept = replace.attachment.is_some() && !hands_over;
        self.lease(name).attachment_revision = if is_kept { revision } else { 0 };
        match &replace.hold {
            HoldChange::Grant { holder, duration_ms } => {
                self.take_over(name, Request::without_id(self.sender.clone(), holder, *duration_ms, revision));
            }
            HoldChange::Renew { duration_ms } => {
                let token = self.lease(name).token;
                assert_eq!(self.renew(token, Some(*duration_ms), None), Ok(*duration_ms));
            }
            HoldChange::Release if !keeps_hold => self.end_hold(name, EndReason::Released, false),
            HoldChange::Keep | HoldChange::Release => {
                let revision = self.next_revision();
                let lease = self.lease(name);
                lease.revision = revision;
                lease.renew_revision = revision;
                self.events.push((revision, if is_new { CREATED } else { UPDATED }, name.into(), None));
            }
        }
        OutcomeSummary::Put { revision: self.lease(name).revision }
    }

    /// Returns the refusal for a lease that has changed, or whose hold may not be changed like this.
    fn replace_refusal(&self, replace: &Replace) -> Option<Refusal> {
        let name = &*replace.key.name;
        let current = self.renew_revision(name);
        let changed = Refusal::Changed { current };
        if replace.if_renew_revision != current {
            return Some(changed);
        }
        let lease = self.leases.get(name).cloned().unwrap_or_default();
        let may_use = self.may_use(&lease);
        let Some(hold) = &lease.hold else {
            return match replace.hold {
                HoldChange::Grant { .. } if !lease.waiters.is_empty() => {
                    Some(Refusal::WaitedFor { waiters: lease.waiters.len() as u32 })
                }
                HoldChange::Renew { .. } => Some(changed),
                _ => None,
            };
        };
        let may_go_on = may_use && !hold.is_preempted(self.clock);
        let is_allowed = match &replace.hold {
            HoldChange::Keep => true,
            HoldChange::Grant { holder, .. } => **holder == hold.request.holder && may_go_on,
            HoldChange::Renew { .. } => may_go_on,
            HoldChange::Release => may_use,
        };
        (!is_allowed).then(|| self.held_by_another(&lease))
    }
}
