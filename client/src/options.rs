//! The options by which a request shares a lease and competes for it.
//!
//! **Invariant**: an option that is not set is not sent, and no program is given an answer of a replica that has
//! ignored one.

use std::time::Duration;

use tenure_proto::v1::{self, AcquireRequest};

use crate::{attempt::refused, error::Error};

/// The longest drain time, and the longest wait before a preemption.
const MAX_TIME: Duration = Duration::from_secs(24 * 3600);
/// The length of the longest holder name, in bytes.
const MAX_HOLDER_BYTES: usize = 256;

/// The options of one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    pub(crate) limit: Option<u32>,
    pub(crate) weight: Option<u32>,
    pub(crate) shared: bool,
    pub(crate) priority: i64,
    pub(crate) preempt_after: Option<Duration>,
    pub(crate) drain: Option<Duration>,
}

impl Options {
    /// Checks that the options fit each other and `reclaim`.
    pub(crate) fn check(&self, call: &str, reclaim: bool) -> Result<(), Error> {
        let wrong = |option: &str, why: &str| Err(Error::wrong_option(call, option, why));
        match (self.limit, self.weight) {
            (Some(0), _) => wrong("limit", "must be at least 1; use shared for any number of holders"),
            (Some(_), _) if self.shared => wrong("shared", "excludes limit; set only one of them"),
            (_, Some(0)) => wrong("weight", "must be at least 1"),
            (None, Some(_)) => wrong("weight", "needs a limit"),
            (Some(limit), Some(weight)) if weight > limit => {
                wrong("weight", &format!("is {weight}, and must not be above the limit of {limit}"))
            }
            _ if reclaim && self.share().is_some() => wrong("reclaim", "excludes limit and shared"),
            _ => check_time(call, "preempt_after", self.preempt_after).and(check_time(call, "drain", self.drain)),
        }
    }

    /// Writes options that were checked into a request.
    pub(crate) fn write_to(&self, request: &mut AcquireRequest) {
        request.share = self.share();
        request.priority = self.priority;
        request.preempt_after = self.preempt_after.and_then(|time| time.try_into().ok());
        request.drain = self.drain.and_then(|time| time.try_into().ok());
    }

    fn share(&self) -> Option<v1::Share> {
        let share = v1::Share { limit: self.limit.unwrap_or(0), weight: self.weight.unwrap_or(0) };
        (self.shared || self.limit.is_some()).then_some(share)
    }
}

/// Checks a drain time, or the wait before a preemption.
pub(crate) fn check_time(call: &str, option: &str, time: Option<Duration>) -> Result<(), Error> {
    if time.is_some_and(|time| time > MAX_TIME) {
        return Err(Error::wrong_option(call, option, "must be at most 24 h"));
    }
    Ok(())
}

/// Checks the holder name of a successor.
pub(crate) fn check_successor(call: &str, successor: &str) -> Result<(), Error> {
    if successor.is_empty() || successor.len() > MAX_HOLDER_BYTES {
        return Err(Error::wrong_option(call, "successor", "must be the holder name of a waiter, 1 to 256 bytes"));
    }
    Ok(())
}

/// Returns the field of a request that its grant does not repeat. A replica drops fields that it does not know, and
/// would give a reader the whole lease.
pub(crate) fn ignored_field(request: &AcquireRequest, granted: &v1::Lease) -> Option<&'static str> {
    let share = request.share.map(|share| v1::Share { weight: share.weight.max(1), ..share });
    if share.is_some() && (granted.share != share || granted.number.is_none()) {
        return Some("share");
    }
    (request.priority != 0 && granted.priority != request.priority).then_some("priority")
}

/// Checks that the answer to a request with `subleases_of` has no other leases.
pub(crate) fn check_subleases<'a>(
    call: &str,
    subleases_of: &str,
    leases: impl IntoIterator<Item = &'a v1::Lease>,
) -> Result<(), Error> {
    if !subleases_of.is_empty() && leases.into_iter().any(|lease| lease.number.is_none()) {
        return Err(too_old(call.to_owned(), "subleases_of"));
    }
    Ok(())
}

/// Returns the error for a replica that has ignored a field.
pub(crate) fn too_old(call: String, field: &str) -> Error {
    refused(call, format!("the replica is too old for {field}, and has ignored it; upgrade all replicas"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_are_not_set_are_not_sent() {
        let mut request = AcquireRequest::default();
        Options::default().write_to(&mut request);
        assert_eq!(request, AcquireRequest::default());
    }

    #[test]
    fn grant_must_repeat_the_share_with_a_number_and_the_priority() {
        let share = |limit, weight| Some(v1::Share { limit, weight });
        let request = AcquireRequest { share: share(8, 0), priority: -3, ..AcquireRequest::default() };
        let judge = |share, number, priority| {
            ignored_field(&request, &v1::Lease { share, number, priority, ..v1::Lease::default() })
        };
        assert_eq!(judge(share(8, 1), Some(0), -3), None);
        assert_eq!(judge(None, None, 0), Some("share"));
        assert_eq!(judge(share(8, 1), None, -3), Some("share"));
        assert_eq!(judge(share(8, 2), Some(0), -3), Some("share"));
        assert_eq!(judge(share(8, 1), Some(0), 0), Some("priority"));
    }

    #[test]
    fn answer_about_subleases_must_have_no_other_lease() {
        let (sublease, other) = (v1::Lease { number: Some(0), ..v1::Lease::default() }, v1::Lease::default());
        assert!(check_subleases("list", "gpus", [&sublease]).is_ok() && check_subleases("list", "", [&other]).is_ok());
        let error = check_subleases("list", "gpus", [&sublease, &other]).unwrap_err();
        assert!(error.to_string().contains("too old for subleases_of"), "{error}");
    }
}
