//! The records about guarded requests: their processes, their grants, and the calls that abandon them.

use std::collections::HashMap;

use super::{Hold, Op, parent};
use crate::history::{Call, History, HistoryEvent, Outcome, RequestName};

/// The lease, the holder name and the id of a request.
pub type Request<'h> = (&'h str, &'h str, &'h str);

/// The joined records about deaths. All times are true time in nanoseconds.
#[derive(Debug, Default)]
pub struct Deaths<'h> {
    /// The time at which each request was registered, and its process.
    pub registered: HashMap<Request<'h>, (u64, &'h str)>,
    /// The time at which each process died.
    pub died: HashMap<&'h str, u64>,
    /// The request that each token was granted to, if a client has received that grant.
    requests: HashMap<u64, Request<'h>>,
    /// The same grants by request.
    tokens: HashMap<Request<'h>, Vec<u64>>,
    /// The first send of an Abandon that may have taken effect, by lease and holder name, and then by request id.
    abandoned: HashMap<(&'h str, &'h str), HashMap<&'h str, u64>>,
}

impl RequestName {
    /// Returns the parts of the name.
    #[must_use]
    pub fn parts(&self) -> Request<'_> {
        (&self.lease, &self.holder, &self.request_id)
    }
}

impl<'h> Deaths<'h> {
    pub(super) fn of(history: &'h History, ops: &[Op<'h>]) -> Self {
        let mut deaths = Self::default();
        for record in &history.records {
            match &record.event {
                HistoryEvent::Registered { process, request } => {
                    deaths.registered.insert(request.parts(), (record.at, process));
                }
                HistoryEvent::Offered { request, token } => deaths.add_grant(request.parts(), *token),
                HistoryEvent::Died { process, .. } => {
                    deaths.died.entry(process).or_insert(record.at);
                }
                _ => {}
            }
        }
        for op in ops {
            match (&op.invoke.call, op.outcome) {
                (Call::Acquire { lease, holder, request_id, .. }, Some(Outcome::Granted { lease: view, .. })) => {
                    deaths.add_grant((parent(lease), holder, request_id), view.token);
                }
                (Call::Acquire { lease, holder, request_id, .. }, Some(Outcome::Ended { token: token @ 1.., .. })) => {
                    deaths.add_grant((parent(lease), holder, request_id), *token);
                }
                (Call::Abandon(_), Some(Outcome::Refused { .. })) => {}
                (Call::Abandon(RequestName { lease, holder, request_id }), _) => {
                    deaths.abandoned.entry((lease, holder)).or_default().entry(request_id).or_insert(op.sent);
                }
                _ => {}
            }
        }
        deaths
    }

    fn add_grant(&mut self, request: Request<'h>, token: u64) {
        if self.requests.insert(token, request) != Some(request) {
            self.tokens.entry(request).or_default().push(token);
        }
    }

    /// Returns the tokens that clients have received for a request.
    #[must_use]
    pub fn tokens_of(&self, request: Request<'h>) -> &[u64] {
        self.tokens.get(&request).map_or(&[], Vec::as_slice)
    }

    /// Returns the first send of an Abandon that names the request of a hold.
    ///
    /// A process can die before it receives its grant, and then no record links the token to the request. Unless a
    /// client has used such a hold, it may belong to any request of its holder name that was registered before the
    /// grant. Only the request of a worker can have another grant too.
    pub(super) fn abandoned_at(&self, lease: &'h str, token: u64, hold: &Hold<'h>, is_worker: bool) -> Option<u64> {
        let lease = parent(lease);
        let calls = self.abandoned.get(&(lease, hold.holder))?;
        if let Some((of_lease, holder, request_id)) = self.requests.get(&token) {
            return calls.get(request_id).copied().filter(|_| (*of_lease, *holder) == (lease, hold.holder));
        }
        let granted = hold.granted_before.filter(|_| !hold.was_used())?;
        let may_own = |request_id: &'h str| {
            let request = (lease, hold.holder, request_id);
            self.registered.get(&request).is_some_and(|(registered, _)| *registered <= granted)
                && (is_worker || self.tokens_of(request).is_empty())
        };
        calls.iter().filter(|(request_id, _)| may_own(request_id)).map(|(_, sent)| *sent).min()
    }
}
