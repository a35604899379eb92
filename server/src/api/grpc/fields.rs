//! Checks of single fields that only requests have, and conversions of such fields for commands. The rules of commands
//! themselves are in `replica/write/rules.rs`. Each check records a violation and returns a usable value all the same, so that
//! one answer names every violation.

use tenure_lease::{COUNTER_END, UnixMillis, quoted};
use tenure_proto::peer::v1 as peer;
use tonic::Status;
use tonic_types::FieldViolation;

use super::status;
pub(super) use crate::replica::write::rules::Violations;
use crate::{config::ServiceLimits, storage::wire::public::timestamp_ms};

pub(super) const DEFAULT_NAMESPACE: &str = "default";

impl Violations {
    /// Returns the request, or an error that names every violation.
    pub(super) fn into_result<T>(self, request: T) -> Result<T, Status> {
        let found = self.found();
        if found.is_empty() {
            return Ok(request);
        }
        Err(status::invalid(
            found.into_iter().map(|violation| FieldViolation::new(violation.field, violation.description)).collect(),
        ))
    }

    /// Converts a duration to milliseconds, rounded up, so that it is never shorter than the holder believes. Returns
    /// `None` if it is missing or invalid.
    pub(super) fn ms(&mut self, field: &str, given: Option<prost_types::Duration>) -> Option<u64> {
        let prost_types::Duration { seconds, nanos } = given?;
        if nanos.unsigned_abs() > 999_999_999 || (seconds > 0 && nanos < 0) || (seconds < 0 && nanos > 0) {
            self.add(field, format!(
                "{field} is not a valid duration ({seconds} seconds and {nanos} nanoseconds); for example, use \"15s\""
            ));
            return None;
        }
        let (Ok(whole), Ok(part)) = (u64::try_from(seconds), u64::try_from(nanos)) else {
            self.add(field, format!("{field} must not be negative ({seconds} seconds and {nanos} nanoseconds)"));
            return None;
        };
        // A value that does not fit is out of every range.
        Some(whole.saturating_mul(1_000).saturating_add(part.div_ceil(1_000_000)))
    }

    /// Converts the duration of a lease to milliseconds. Returns 0, which breaks the rule of every command, if there is
    /// none.
    pub(super) fn duration_ms(
        &mut self,
        field: &str,
        given: Option<prost_types::Duration>,
        limits: &ServiceLimits,
    ) -> u32 {
        let ms = self.ms(field, given).unwrap_or(0);
        u32::try_from(ms).unwrap_or_else(|_| {
            self.duration(field, ms, limits);
            0
        })
    }

    /// Converts an optional timestamp.
    pub(super) fn time(&mut self, field: &str, given: Option<prost_types::Timestamp>) -> Option<UnixMillis> {
        let ms = timestamp_ms(given);
        if ms.is_none() && given.is_some() {
            self.add(field, format!("{field} must be a time after 1970, for example \"2027-01-04T03:12:00Z\""));
        }
        ms.map(UnixMillis)
    }

    pub(super) fn selector(&mut self, text: &str) -> tenure_lease::Selector {
        text.parse().unwrap_or_else(|error: tenure_lease::InvalidSelector| {
            self.add("label_selector", error.to_string());
            tenure_lease::Selector::default()
        })
    }

    /// Checks a count, for which 0 means the default.
    pub(super) fn size(&mut self, field: &str, given: u32, (default, max): (u32, u32)) -> usize {
        if given > max {
            self.add(field, format!("{field} is {given}; it must be at most {max} (0 means {default})"));
        }
        let size = if given == 0 { default } else { given.min(max) };
        usize::try_from(size).unwrap_or(usize::MAX)
    }

    /// Checks that a cluster can ever reach this revision.
    pub(super) fn revision(&mut self, field: &str, given: u64) {
        if given >= COUNTER_END {
            self.add(field, format!("{field} is {given}; no cluster has such a revision, because all are below 2^53"));
        }
    }

    /// Checks that an address is `host:port`.
    pub(super) fn address(&mut self, field: &str, address: &str) {
        let port = address
            .rsplit_once(':')
            .filter(|(host, _)| !host.is_empty())
            .and_then(|(_, port)| port.parse::<u16>().ok());
        if port.is_none_or(|port| port == 0)
            || address.len() > 300
            || address.contains(|c: char| c.is_whitespace() || c.is_control())
        {
            self.add(field, format!("{field} {} must be host:port, for example \"10.0.0.4:7401\"", quoted(address)));
        }
    }

    pub(super) fn node_id(&mut self, node_id: u64) {
        if node_id == 0 {
            self.add("node_id", "node_id must be 1 or more");
        }
    }
}

/// Returns the given namespace, or the default one if it is empty.
pub(super) fn namespace(given: String) -> String {
    if given.is_empty() { DEFAULT_NAMESPACE.to_owned() } else { given }
}

/// Returns the key of the lease that a request names.
pub(super) fn key(given: String, name: String) -> peer::Key {
    peer::Key { namespace: namespace(given), name }
}
