//! A defence against forged terms in the messages of other replicas.
//!
//! Terms count up by one with each election. So no replica hears of a term far ahead of its own, unless it was away, or
//! is new, while somebody forged votes. A single forged vote of the largest possible term, however, would end all
//! elections for good. Therefore a term far ahead is accepted only after it has been heard of for a while: a replica
//! that is behind catches up by itself, and it takes 34 years to use up all terms.

use std::time::Duration;

use openraft::{alias::InstantOf, async_runtime::Instant as _, type_config::TypeConfigExt as _};
use parking_lot::Mutex;
use tonic::Status;

use super::types::TypeConfig;

/// The distance by which a term may be ahead to be accepted at once.
const MAX_TERM_JUMP: u64 = 1 << 20;
/// The additional distance that is accepted for each second since the first message.
const TERMS_PER_SECOND: u64 = 1 << 30;

/// This replica's term, and the time since which it has received terms far ahead of it.
#[derive(Default)]
pub(super) struct TermGuard(Mutex<Option<(u64, InstantOf<TypeConfig>)>>);

impl TermGuard {
    /// Refuses a message of the term `received` if it is too far ahead of the term `own`.
    pub(super) fn check(&self, own: u64, received: u64) -> Result<(), Status> {
        let ahead = received.saturating_sub(own);
        if ahead <= MAX_TERM_JUMP {
            return Ok(());
        }
        let since = {
            let mut since = self.0.lock();
            let (_, at) = since.take_if(|(then, _)| *then == own).unwrap_or_else(|| (own, TypeConfig::now()));
            *since = Some((own, at));
            at
        };
        if ahead <= max_jump_after(since.elapsed()) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "term {received} is too far ahead of this replica's term, {own}, to be accepted yet"
        )))
    }
}

fn max_jump_after(elapsed: Duration) -> u64 {
    MAX_TERM_JUMP.saturating_add(elapsed.as_secs().saturating_mul(TERMS_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn term_far_ahead_is_accepted_after_a_while_and_the_last_one_never() {
        let terms = TermGuard::default();
        let far = 7 + 3 * TERMS_PER_SECOND;
        assert!(terms.check(7, 3).is_ok() && terms.check(7, 7 + MAX_TERM_JUMP).is_ok());
        assert!(terms.check(7, far).is_err());
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(terms.check(7, far).is_err());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(terms.check(7, far).is_ok());
        assert!(terms.check(far, far + 3 * TERMS_PER_SECOND).is_err(), "the next begins anew");
        tokio::time::advance(Duration::from_secs(86_400 * 365)).await;
        assert!(terms.check(far, (1 << 60) - 1).is_err());
    }
}
