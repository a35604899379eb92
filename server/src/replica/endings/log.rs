//! Logs expiries and revocations, at a limited rate.

use tenure_lease::{Hold, Lease, UnixMillis};
use tenure_proto::v1::{self, hold::EndReason};

use crate::storage::wire::public::{hold_end_to_wire, timestamp_ms};

const WINDOW_MS: u64 = 1_000;
const MAX_LINES_PER_WINDOW: u32 = 10;

/// Counts the lines of the current window. It uses the times of entries, and reads no clock.
#[derive(Debug, Default)]
pub(super) struct EndingLog {
    window_start: UnixMillis,
    lines: u32,
    omitted: u64,
}

impl EndingLog {
    pub(super) fn write(&mut self, lease: &Lease, hold: &Hold, ending: &v1::Ending, wall: UnixMillis) {
        let reason = hold_end_to_wire(hold);
        if matches!(reason, EndReason::Released | EndReason::Reclaimed) {
            return;
        }
        self.flush(wall);
        if self.lines == MAX_LINES_PER_WINDOW {
            self.omitted += 1;
            return;
        }
        if self.lines == 0 {
            self.window_start = wall;
        }
        self.lines += 1;
        let namespace = &*lease.namespace;
        let name = &*lease.name;
        let holder = &*hold.holder;
        let token = hold.token;
        if let Some(by) = &ending.revocation {
            let by_principal = Some(by.principal.as_str()).filter(|principal| !principal.is_empty());
            let by_address = Some(by.address.as_str()).filter(|address| !address.is_empty());
            tracing::info!(namespace, name, holder, token, by_principal, by_address, "lease revoked");
        } else {
            let since_renewal_ms = timestamp_ms(ending.last_renew_time).map(|at_ms| wall.0.saturating_sub(at_ms));
            let reason = reason.as_str_name();
            tracing::info!(namespace, name, holder, token, reason, since_renewal_ms, "lease expired");
        }
    }

    /// Ends the window if its time is over, and says how many lines it omitted.
    pub(super) fn flush(&mut self, wall: UnixMillis) {
        if self.lines == 0 || wall.0.abs_diff(self.window_start.0) < WINDOW_MS {
            return;
        }
        if self.omitted > 0 {
            tracing::info!(
                count = self.omitted,
                "more leases expired or were revoked; list them with `tenure history --all-namespaces --since 10m`"
            );
        }
        *self = Self::default();
    }
}
