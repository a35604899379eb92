//! The options by which a request shares a lease and competes for it.
//!
//! **Invariant**: an option that is not set is not sent.

use std::time::{Duration, SystemTime};

use tenure_proto::v1::{self, AcquireRequest};

use crate::base::error::Error;

/// The longest drain time, and the longest wait before a preemption.
const MAX_TIME: Duration = Duration::from_secs(24 * 3600);
/// The length of the longest holder name, in bytes.
const MAX_HOLDER_BYTES: usize = 256;
/// The largest number of shards in a group.
const MAX_SHARDS: u32 = 131_072;

/// The options of one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bid {
    pub(crate) limit: Option<u32>,
    pub(crate) weight: Option<u32>,
    pub(crate) shared: bool,
    pub(crate) priority: i64,
    pub(crate) preempt_after: Option<Duration>,
    pub(crate) drain: Option<Duration>,
    pub(crate) shards: Option<u32>,
    pub(crate) due_time: Option<SystemTime>,
    pub(crate) at_most_once: bool,
}

impl Bid {
    /// Checks that the options fit each other and `reclaim`.
    pub(crate) fn check(&self, call: &str, reclaim: bool) -> Result<(), Error> {
        let wrong = |option: &str, why: &str| Err(Error::wrong_option(call, option, why));
        if let Some(count) = self.shards {
            self.check_worker(call, count)?;
        }
        match (self.limit, self.weight) {
            _ if self.at_most_once && self.due_time.is_none() => wrong("at_most_once", "applies only to once"),
            (Some(_), _) if self.due_time.is_some() => {
                wrong("limit", "does not apply to a scheduled run, which has one holder")
            }
            _ if self.shared && self.due_time.is_some() => {
                wrong("shared", "does not apply to a scheduled run, which has one holder")
            }
            (Some(0), _) => wrong("limit", "must be at least 1; use shared for any number of holders"),
            (Some(_), _) if self.shared => wrong("shared", "cannot be combined with limit; set only one of them"),
            (_, Some(0)) => wrong("weight", "must be at least 1"),
            (None, Some(_)) => wrong("weight", "needs a limit"),
            (Some(limit), Some(weight)) if weight > limit => {
                wrong("weight", &format!("is {weight}, and must not be above the limit of {limit}"))
            }
            _ if reclaim && self.share().is_some() => wrong("reclaim", "cannot be combined with limit or shared"),
            _ => check_time(call, "preempt_after", self.preempt_after).and(check_time(call, "drain", self.drain)),
        }
    }

    fn check_worker(&self, call: &str, count: u32) -> Result<(), Error> {
        if !(1..=MAX_SHARDS).contains(&count) {
            return Err(Error::wrong_option(call, "count", &format!("is {count}, and must be from 1 to {MAX_SHARDS}")));
        }
        let options = [
            ("limit", self.limit.is_some()),
            ("weight", self.weight.is_some()),
            ("shared", self.shared),
            ("priority", self.priority != 0),
            ("preempt_after", self.preempt_after.is_some()),
        ];
        match options.into_iter().find(|(_, is_set)| *is_set) {
            Some((option, _)) => Err(Error::wrong_option(call, option, "does not apply to a worker; remove it")),
            None => Ok(()),
        }
    }

    /// Writes options that were checked into a request.
    pub(crate) fn write_to(&self, request: &mut AcquireRequest) {
        request.share = self.share();
        request.priority = self.priority;
        request.preempt_after = self.preempt_after.and_then(|time| time.try_into().ok());
        request.drain = self.drain.and_then(|time| time.try_into().ok());
        request.shards = self.shards.unwrap_or(0);
        request.due_time = self.due_time.map(Into::into);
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

/// Checks a due time, and returns it without its fraction of a second.
pub(crate) fn whole_second(call: &str, due: SystemTime) -> Result<SystemTime, Error> {
    match due.duration_since(SystemTime::UNIX_EPOCH).map(|time| time.as_secs()) {
        Ok(seconds @ 1..) => Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)),
        _ => Err(Error::wrong_option(call, "due_time", "must be after the start of 1970")),
    }
}

/// Checks the holder name of a successor.
pub(crate) fn check_successor(call: &str, successor: &str) -> Result<(), Error> {
    if successor.is_empty() || successor.len() > MAX_HOLDER_BYTES {
        return Err(Error::wrong_option(call, "successor", "must be the holder name of a waiter, 1 to 256 bytes"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_are_not_set_are_not_sent() {
        let mut request = AcquireRequest::default();
        Bid::default().write_to(&mut request);
        assert_eq!(request, AcquireRequest::default());
    }
}
