//! The order in which one log entry is applied.

use super::state::LeaseTable;
use crate::{
    commands,
    core::{context::Context, timers, yields},
    types::{Applied, Command, Entry, MAX_AHEAD_MS, Outcome, RaftLeaderId, Refusal, Sender},
};

impl LeaseTable {
    /// Applies one committed entry. `committed_by` is the leader id of its log id. With `want_renewals`, the events
    /// include renewals.
    ///
    /// An entry that another raft leader proposed, or that is stamped more than [`crate::MAX_AHEAD_MS`] ahead of the
    /// lease clock, is inert: it changes nothing, and each of its commands is refused as [`crate::Refusal::Inert`].
    ///
    /// Renewals, releases and session commands run first, then the timers that are due at the stamp, then all other
    /// commands. A renewal that reached the raft leader in time is therefore never overtaken by the expiry that it
    /// prevents.
    pub fn apply(&mut self, committed_by: RaftLeaderId, entry: Entry, want_renewals: bool) -> Applied {
        if self.is_inert(committed_by, &entry) {
            let outcomes = vec![Outcome::Refused(Refusal::Inert); entry.commands.len()];
            return Applied { outcomes, ..Applied::default() };
        }
        // This is the only place where time passes. Every replica reads the same stamp, so all expire the same leases.
        self.store.clock = self.store.clock.max(entry.stamp);
        #[cfg(tenure_bugs)]
        self.reset_deadlines_if_bug(committed_by);

        let Entry { commands, mut senders, wall, .. } = entry;
        let mut cx = Context::new(&mut self.store, &mut self.extensions, wall);
        cx.want_renewals = want_renewals;
        let mut outcomes = vec![Outcome::Done; commands.len()];

        // 1. Renewals, releases and the like come before expiries. The Raft leader stamps an entry after it has
        //    collected the commands, so a renewal that arrived in time may share its entry with a stamp that is past
        //    the deadline. If the expiry came first, a busy cluster would take leases from holders that did everything
        //    right. The opposite order is safe: until an expiry is applied, nobody else has been granted the lease.
        for (index, command) in commands.iter().enumerate() {
            if runs_before_timers(command) {
                outcomes[index] = run(&mut cx, command, senders.get_mut(index));
            }
        }

        // 2. Holds whose deadline has passed expire, and their leases go to the next waiters.
        cx.sender = Sender::default();
        timers::run_due(&mut cx);

        // 3. Acquires and all other commands come last. They see the leases that have just expired, but cannot take one
        //    ahead of its waiters.
        for (index, command) in commands.iter().enumerate() {
            if !runs_before_timers(command) {
                outcomes[index] = run(&mut cx, command, senders.get_mut(index));
            }
        }

        // A later command may have asked for the yield of a hold that was renewed in step 1.
        yields::add_to_renewals(cx.store, &commands, &mut outcomes);
        timers::delete_orphans(&mut cx);
        Applied { outcomes, ..cx.applied }
    }

    /// Tells whether an entry must have no effect, because its stamp cannot be trusted.
    fn is_inert(&self, committed_by: RaftLeaderId, entry: &Entry) -> bool {
        // A stamp is valid only in the Raft term in which it was read.
        let mut is_of_another_leader = entry.proposer != committed_by;
        // The entry of a deposed Raft leader takes effect (etcd#15247, its second half).
        if bug!("bug_former_term") {
            is_of_another_leader = false;
        }
        // These two bugs in the Raft leader's clock stamp entries far ahead, which the next check would hide.
        if bug!("bug_leader_clock") || bug!("bug_clock_in_outage") {
            return is_of_another_leader;
        }
        // No healthy Raft leader stamps this far ahead, and one such entry could expire every lease.
        is_of_another_leader || entry.stamp > self.store.clock.after(MAX_AHEAD_MS)
    }

    /// Gives every hold its full duration again when the Raft leader changes, as etcd did (etcd#9888, #9395: leases
    /// that never ended).
    #[cfg(tenure_bugs)]
    fn reset_deadlines_if_bug(&mut self, leader: RaftLeaderId) {
        let before = std::mem::replace(&mut self.last_proposer, leader);
        if bug!("bug_deadlines_reset") && before != leader && before != RaftLeaderId::default() {
            self.store.reset_deadlines();
        }
    }
}

fn runs_before_timers(command: &Command) -> bool {
    // The search for expired leases ignores the renewals that have just arrived (etcd's lessor and its apply queue).
    if bug!("bug_expiry_first") {
        return false;
    }
    commands::runs_before_timers(command)
}

/// Applies one command for its sender. An entry without authentication lists no senders.
fn run(cx: &mut Context<'_>, command: &Command, sender: Option<&mut Sender>) -> Outcome {
    cx.sender = sender.map(std::mem::take).unwrap_or_default();
    commands::run(cx, command).unwrap_or_else(Outcome::Refused)
}
