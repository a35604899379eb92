//! The log ends that followers reported when they voted for this replica, which spare a new raft leader many round
//! trips.
//!
//! openraft does not use these reports. It searches for the point at which two logs agree by bisection, with one round
//! trip for each step: some ten of them for a long log, before a raft leader can replicate its first entry. Here these
//! requests are answered from the report. The first append that goes to the follower is the one that has new entries
//! for it, and the follower checks as always where they begin.

use std::{collections::HashMap, sync::Arc};

use openraft::{
    entry::RaftEntry as _,
    raft::{AppendEntriesRequest, VoteRequest, VoteResponse},
};
use parking_lot::Mutex;

use super::types::{LeaderId, LogId, TypeConfig};

/// The leader id and the last entry that each follower reported with its vote. All links share them.
///
/// Followers are identified by their replica ids. Another replica can take over a node id with an empty data directory,
/// and has none of the entries of the first one.
#[derive(Clone, Default)]
pub(super) struct VotedLogEnds(Arc<Mutex<HashMap<String, (LeaderId, LogId)>>>);

impl VotedLogEnds {
    /// Takes note of a follower's response to a vote request of this replica.
    pub(super) fn note(
        &self,
        replica_id: &str,
        request: &VoteRequest<TypeConfig>,
        response: &VoteResponse<TypeConfig>,
    ) {
        let (Some(last_of_leader), Some(last_of_follower)) = (request.last_log_id, response.last_log_id) else {
            return;
        };
        // A raft leader makes one entry for each index, and a log that has one of its entries has all before it. So an
        // entry is in the log of this replica if it is of the same raft leader as the last one here, and not after it.
        let in_our_log = last_of_follower.committed_leader_id() == last_of_leader.committed_leader_id()
            && last_of_follower.index() <= last_of_leader.index();
        if response.vote_granted && in_our_log {
            self.0.lock().insert(replica_id.to_owned(), (*request.vote.leader_id(), last_of_follower));
        }
    }

    /// Answers an append from the follower's report, if the follower has all of its entries. The result is the position
    /// up to which openraft may know that. Otherwise the append has to be sent, and the entries that the follower has
    /// are removed from it.
    ///
    /// The answer leaves out the last entry. openraft takes the acknowledgement of a whole append as evidence that the
    /// follower still follows, and reads rely on such evidence. The acknowledgement of a part of an append is none.
    pub(super) fn answer(&self, replica_id: &str, append: &mut AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
        let mut voted = self.0.lock();
        let (leader, last_of_follower) = *voted.get(replica_id)?;
        if append.vote.leader_id() == &leader && append.prev_log_id < Some(last_of_follower) {
            if let [.., known, last] = append.entries.as_slice()
                && last.index() <= last_of_follower.index()
            {
                return Some(known.log_id());
            }
            if append.entries.last().is_some_and(|last| last.index() > last_of_follower.index()) {
                append.entries.retain(|entry| entry.index() > last_of_follower.index());
                append.prev_log_id = Some(last_of_follower);
            }
        }
        // The follower answers all further appends itself.
        voted.remove(replica_id);
        None
    }
}

#[cfg(test)]
mod tests {
    use openraft::{
        EntryPayload,
        vote::{RaftLeaderId as _, RaftVote as _},
    };

    use super::*;
    use crate::cluster::consensus::types::{Entry, Vote, log_id};

    fn request(term: u64, last: LogId) -> VoteRequest<TypeConfig> {
        VoteRequest {
            vote: Vote::from_leader_id(LeaderId::new(term, 1), false),
            last_log_id: Some(last),
            leadership_transfer: false,
        }
    }

    fn granted(term: u64, last: LogId) -> VoteResponse<TypeConfig> {
        VoteResponse {
            vote: Vote::from_leader_id(LeaderId::new(term, 1), false),
            vote_granted: true,
            last_log_id: Some(last),
        }
    }

    /// Returns the last of the entries after `from` and up to `to` that replica "three" is known to have. If it has to
    /// be asked, the error contains the previous log id and the number of entries in the append.
    fn asked(voted: &VotedLogEnds, from: u64, to: u64) -> Result<LogId, (Option<LogId>, usize)> {
        let entries = (from + 1..=to).map(|index| Entry::new(log_id(2, 2, index), EntryPayload::Blank)).collect();
        let vote = Vote::from_leader_id(LeaderId::new(5, 1), true);
        let mut append =
            AppendEntriesRequest { vote, prev_log_id: Some(log_id(2, 2, from)), leader_commit: None, entries };
        voted.answer("three", &mut append).ok_or((append.prev_log_id, append.entries.len()))
    }

    #[test]
    fn append_is_answered_from_the_report_as_far_as_that_reaches() {
        let voted = VotedLogEnds::default();
        voted.note("three", &request(5, log_id(2, 2, 20)), &granted(5, log_id(2, 2, 18)));
        assert_eq!(asked(&voted, 5, 13), Ok(log_id(2, 2, 12)), "all but the last");
        assert_eq!(asked(&voted, 12, 18), Ok(log_id(2, 2, 17)));
        assert_eq!(asked(&voted, 17, 21), Err((Some(log_id(2, 2, 18)), 3)), "what is new to it");
        assert_eq!(asked(&voted, 5, 13), Err((Some(log_id(2, 2, 5)), 8)), "it has been asked");
    }

    #[test]
    fn append_of_one_entry_always_goes_to_the_follower() {
        let voted = VotedLogEnds::default();
        voted.note("three", &request(5, log_id(2, 2, 20)), &granted(5, log_id(2, 2, 20)));
        assert_eq!(asked(&voted, 5, 6), Err((Some(log_id(2, 2, 5)), 1)));
    }

    #[test]
    fn report_of_another_data_directory_does_not_count() {
        let voted = VotedLogEnds::default();
        voted.note("three, whose disk was lost", &request(5, log_id(2, 2, 20)), &granted(5, log_id(2, 2, 20)));
        assert_eq!(asked(&voted, 5, 13), Err((Some(log_id(2, 2, 5)), 8)));
    }

    #[test]
    fn report_that_may_differ_from_this_log_is_ignored() {
        let last = log_id(2, 2, 20);
        let unknown = |what: &str, request: &VoteRequest<TypeConfig>, response: &VoteResponse<TypeConfig>| {
            let voted = VotedLogEnds::default();
            voted.note("three", request, response);
            assert_eq!(asked(&voted, 10, 18), Err((Some(log_id(2, 2, 10)), 8)), "{what}");
        };
        unknown("an entry of another raft leader", &request(5, last), &granted(5, log_id(1, 1, 20)));
        unknown("of the same term too", &request(5, last), &granted(5, log_id(2, 1, 20)));
        unknown("a longer log", &request(5, last), &granted(5, log_id(2, 2, 21)));
        unknown("a refusal", &request(5, last), &VoteResponse { vote_granted: false, ..granted(5, last) });
        unknown("an election of another term", &request(4, last), &granted(4, last));
        unknown("an append that begins later", &request(5, last), &granted(5, log_id(2, 2, 10)));
    }
}
