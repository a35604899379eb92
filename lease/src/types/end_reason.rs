//! The public end reasons. The table works with those of `engine.rs`.

/// The reason for which a hold or a wait ended. The numbers are stored on disk, and are those of `tenure.v1.EndReason`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EndReason {
    /// The holder released the lease.
    Released = 1,
    /// The lease clock passed the deadline.
    Expired = 2,
    /// The same holder name acquired the lease anew.
    Reclaimed = 3,
    /// The lease was deleted by force.
    Revoked = 4,
    /// The lease was granted from the queue and not renewed before the claim deadline.
    Unclaimed = 5,
    /// The request was released by its id before it arrived. For a hold or a token, it means [`Self::PREEMPTED`].
    Barred = 6,
    /// The stream of the waiter was gone for too long.
    Detached = 7,
    /// The token does not exist, or is no longer remembered.
    UnknownToken = 8,
    /// The token holds another lease than the one that the caller named. For a request, it means [`Self::ALREADY_DONE`].
    WrongLease = 9,
}

impl EndReason {
    /// The hold is barred from renewals, because its holder was asked to yield and the drain time has passed. Programs
    /// match on all variants, so this is a second name for one that no hold has otherwise. The wire has a number for each.
    pub const PREEMPTED: Self = Self::Barred;

    /// The due time of a request that was never granted is done. This is a second name for a reason that no such request
    /// has otherwise.
    pub const ALREADY_DONE: Self = Self::WrongLease;

    /// Returns the reason with this number (`reason as u8`), or `None` if there is none.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Released,
            2 => Self::Expired,
            3 => Self::Reclaimed,
            4 => Self::Revoked,
            5 => Self::Unclaimed,
            6 => Self::Barred,
            7 => Self::Detached,
            8 => Self::UnknownToken,
            9 => Self::WrongLease,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_end_reason_can_be_read_back_from_its_number() {
        let known: Vec<u8> = (0..=u8::MAX).filter(|number| EndReason::from_number(*number).is_some()).collect();
        assert_eq!(known, (1..=9).collect::<Vec<_>>());
        for number in known {
            assert_eq!(EndReason::from_number(number).map(|reason| reason as u8), Some(number));
        }
    }
}
