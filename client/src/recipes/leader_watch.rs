//! The elected leader of an election, as it changes.
//!
//! **Invariant**: the token of the elected leader never goes back, whichever replica of one cluster answers.

use std::{collections::VecDeque, time::Duration};

use tenure_proto::v1::{Lease, WatchRequest, event::Type, lease::State};

use crate::{
    base::{convert, error::Error},
    raw::{client::RawClient, watch::WatchStream},
};

/// The pause before each new watch during an outage.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The leader's holder name.
    pub holder: String,
    /// The data that it published ([`ElectionBuilder::data`](crate::ElectionBuilder::data)), often an address.
    pub data: Vec<u8>,
    /// Its fencing token.
    pub token: u64,
}

/// What an observer knows about an election, returned by [`LeaderWatch::next_state`].
#[derive(Clone, Debug)]
pub enum LeaderState {
    /// This candidate is the leader.
    Led(Leader),
    /// There is no leader.
    Vacant,
    /// The observer has lost contact with the cluster for this reason, and is reconnecting.
    Unknown(Error),
}

/// A watch on an election's leader, created by [`LeaderElection::observe`](crate::LeaderElection::observe). If its
/// replica fails, it resumes on another one.
#[derive(Debug)]
pub struct LeaderWatch {
    raw: RawClient,
    request: WatchRequest,
    stream: WatchStream,
    last: LastSeen,
    /// The cluster that has sent the last state.
    cluster_id: String,
    ready: VecDeque<Option<Leader>>,
    /// Set until the stream has delivered its initial state.
    awaits_initial: bool,
    /// Set while the last state that was returned is [`LeaderState::Unknown`].
    is_unknown: bool,
}

impl LeaderWatch {
    pub(crate) async fn open(raw: RawClient, namespace: String, name: String) -> Result<Self, Error> {
        let request = WatchRequest { namespace, name, send_initial: true, ..WatchRequest::default() };
        let stream = raw.watch(request.clone()).await?;
        Ok(Self {
            raw,
            request,
            stream,
            last: LastSeen::default(),
            cluster_id: String::new(),
            ready: VecDeque::new(),
            awaits_initial: true,
            is_unknown: false,
        })
    }

    /// Returns the current leader on the first call, and then each change. `None` means that there is no leader, which
    /// includes a revoked or quarantined lease. The same token is returned again only with
    /// [new data](crate::Term::proclaim). Tokens never decrease, unless the watch reaches another cluster. A change
    /// that was reverted while the watch was disconnected may be skipped. This method is cancel safe: dropping the
    /// future loses nothing.
    ///
    /// # Errors
    /// [`Error::NotApplied`] within 15 s after the watch loses contact with a quorum. The leader is then unknown. The
    /// next call retries, and returns the current leader even if that has not changed. [`LeaderWatch::next_state`]
    /// retries automatically.
    pub async fn next(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            if let Some(leader) = self.ready.pop_front() {
                self.is_unknown = false;
                return Ok(leader);
            }
            let answer = match self.stream.next().await {
                Ok(answer) => answer,
                Err(Error::Relist(_)) => {
                    self.reopen().await?;
                    continue;
                }
                Err(error) => {
                    // A resumed watch would be silent if nothing has changed. A new one starts with a linearizable read.
                    self.reopen().await?;
                    self.last = LastSeen { duration: self.last.duration, ..LastSeen::default() };
                    return Err(error);
                }
            };
            if self.cluster_id != self.stream.cluster_id() {
                self.stream.cluster_id().clone_into(&mut self.cluster_id);
                // The tokens and revisions of two clusters cannot be compared.
                (self.last.token, self.last.revision) = (0, 0);
            }
            for event in &answer.events {
                let deleted = event.r#type() == Type::Deleted;
                let change = event.lease.as_ref().and_then(|lease| self.last.update(lease, deleted));
                self.ready.extend(change);
            }
            let is_initial = std::mem::take(&mut self.awaits_initial);
            if is_initial && answer.events.is_empty() && (self.last.led || !self.last.known) {
                // The initial state is complete, and there is no such lease.
                self.last.known = true;
                self.last.led = false;
                self.ready.push_back(None);
            }
        }
    }

    /// Returns the current state and then each change, like [`next`](Self::next), but survives any outage. Within 15 s
    /// after losing contact with a quorum, it returns [`LeaderState::Unknown`] once. When the cluster recovers, it
    /// returns the current state, even if that has not changed. This method is cancel safe: dropping the future loses
    /// nothing.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Misuse`] if the cluster rejects the watch, for example because a permission is
    /// missing.
    pub async fn next_state(&mut self) -> Result<LeaderState, Error> {
        loop {
            let error = match self.next().await {
                Ok(leader) => return Ok(leader.map_or(LeaderState::Vacant, LeaderState::Led)),
                Err(error) if error.is_retryable() || error.failure().wrong_setting => error,
                Err(error) => return Err(error),
            };
            if !std::mem::replace(&mut self.is_unknown, true) {
                return Ok(LeaderState::Unknown(error));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn reopen(&mut self) -> Result<(), Error> {
        self.stream = self.raw.watch(self.request.clone()).await?;
        self.awaits_initial = true;
        Ok(())
    }

    /// Returns the duration of the most recently observed lease. A leader that has died may still be reported for this
    /// long.
    #[must_use]
    pub fn lease_duration(&self) -> Option<Duration> {
        self.last.duration
    }
}

/// Returns the changes that an observer of these states sees, for the fuzz target.
#[cfg(feature = "fuzzing")]
pub(crate) fn changes(states: &[(Lease, bool)]) -> Vec<Option<Leader>> {
    let mut last = LastSeen::default();
    states.iter().filter_map(|(lease, deleted)| last.update(lease, *deleted)).collect()
}

/// The state that the observer was told last.
#[derive(Debug, Default)]
struct LastSeen {
    known: bool,
    token: u64,
    led: bool,
    data: Vec<u8>,
    revision: u64,
    duration: Option<Duration>,
}

impl LastSeen {
    /// Takes a newer state of the lease, and returns the elected leader if that or its data has changed.
    fn update(&mut self, lease: &Lease, deleted: bool) -> Option<Option<Leader>> {
        if lease.token < self.token {
            return None;
        }
        let leads = !deleted && lease.state() == State::Held && !lease.revoked;
        let new_data = lease.revision > self.revision && lease.holder_data != self.data;
        if self.known && leads == self.led && (!leads || (lease.token == self.token && !new_data)) {
            return None;
        }
        // A leadership that has ended does not begin again under the same token.
        if leads && self.known && !self.led && lease.token == self.token {
            return None;
        }
        (self.known, self.led, self.token) = (true, leads, lease.token);
        (self.data, self.revision) = (lease.holder_data.to_vec(), lease.revision);
        self.duration = convert::duration(lease.duration);
        Some(leads.then(|| Leader {
            holder: lease.holder.clone(),
            data: lease.holder_data.to_vec(),
            token: lease.token,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(token: u64, state: State) -> Lease {
        Lease { token, state: state.into(), holder: format!("h{token}"), ..Lease::default() }
    }

    #[test]
    fn newer_data_is_a_change_and_older_data_is_not() {
        let mut last = LastSeen::default();
        let seen = [(5, "a"), (6, "a"), (7, "b"), (6, "a")].map(|(revision, data)| {
            last.update(&Lease { revision, holder_data: data.into(), ..lease(5, State::Held) }, false).is_some()
        });
        assert_eq!(seen, [true, false, true, false]);
    }

    #[test]
    fn revoked_holder_is_no_leader() {
        let mut last = LastSeen::default();
        assert!(last.update(&lease(5, State::Held), false).unwrap().is_some());
        assert_eq!(last.update(&Lease { revoked: true, ..lease(5, State::Held) }, false), Some(None));
        assert_eq!(last.update(&lease(5, State::Free), false), None, "the vacancy was reported");
    }

    #[test]
    fn elected_leader_never_goes_back_to_a_smaller_token() {
        let mut last = LastSeen::default();
        assert_eq!(last.update(&lease(5, State::Held), false).unwrap().unwrap().token, 5);
        assert_eq!(last.update(&lease(4, State::Held), false), None);
        assert_eq!(last.update(&lease(5, State::Held), false), None, "it was returned before");
        assert_eq!(last.update(&lease(5, State::Free), false), Some(None));
        assert_eq!(last.update(&lease(5, State::Held), false), None, "it has ended");
        assert_eq!(last.update(&lease(9, State::Held), false).unwrap().unwrap().holder, "h9");
        assert_eq!(last.update(&lease(9, State::Held), true), Some(None));
    }
}
