//! The requests of holders, the responses to them, and their conversion to and from the types of the lease table.

use std::sync::Arc;

use tenure_lease::{
    Acquire, Command, HoldChange, Notice, NoticeKind, Outcome, ReleaseBy, Renew, RenewItem, RenewResult, Replace,
    SessionId, Terms,
};

use crate::{
    holder::{DURATION, Holder},
    replicated::key,
    stored::release,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Request {
    Acquire {
        request: u8,
    },
    Renew {
        token: u64,
    },
    Release {
        token: u64,
    },
    /// Replaces the lease as it was after the change `read`.
    Replace {
        read: u64,
        wish: Wish,
    },
}

/// The change of the hold that a holder wants from a replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Wish {
    Grant,
    Renew { token: u64 },
    Release,
}

/// A request that is on its way or waits at the raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RequestMessage {
    pub(crate) from: usize,
    /// The sender's clock before the first attempt.
    pub(crate) sent: u64,
    pub(crate) request: Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Response {
    Granted {
        token: u64,
        must_renew: bool,
    },
    /// A grant from the queue, which lasts for this many steps from the send of the acquire.
    Valid {
        token: u64,
        valid_for: u64,
    },
    Renewed {
        token: u64,
    },
    Lost {
        token: u64,
    },
    /// The acquire was denied, or its hold has ended.
    Denied,
}

/// A response that is on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ResponseMessage {
    pub(crate) to: usize,
    /// The holder's clock before it first sent the request.
    pub(crate) sent: u64,
    pub(crate) response: Response,
}

impl RequestMessage {
    pub(crate) fn command(&self) -> Command {
        let holder: Arc<str> = if self.from == 0 { "a" } else { "b" }.into();
        let duration_ms = u32::try_from(DURATION).expect("the duration is small");
        match self.request {
            Request::Acquire { request } => {
                let acquire = Acquire {
                    key: key(),
                    holder,
                    duration_ms,
                    request_id: request.to_string().into(),
                    wait_ms: 1_000,
                    reclaim: false,
                    holder_data: Arc::default(),
                    session: SessionId(self.from as u64 + 1),
                    retention_ms: 1_000_000,
                    labels: Arc::default(),
                    annotations: Arc::default(),
                };
                Command::Acquire(Box::new((acquire, Terms::default())))
            }
            Request::Renew { token } => {
                Command::Renew(Renew { items: vec![RenewItem { token, duration_ms: None, key: None }] })
            }
            Request::Release { token } => release(key(), ReleaseBy::Token(token)),
            Request::Replace { read, wish } => Command::Replace(Box::new(Replace {
                key: key(),
                if_renew_revision: read,
                labels: Arc::default(),
                annotations: Arc::default(),
                attachment: None,
                hold: match wish {
                    Wish::Grant => HoldChange::Grant { holder, duration_ms },
                    Wish::Renew { .. } => HoldChange::Renew { duration_ms },
                    Wish::Release => HoldChange::Release,
                },
            })),
        }
    }

    /// Returns the response to this request, or `None` if the holder gets none (yet).
    pub(crate) fn response(&self, outcome: &Outcome) -> Option<ResponseMessage> {
        let response = match (outcome, self.request) {
            (Outcome::Granted { lease, must_renew }, _) => {
                Response::Granted { token: lease.token, must_renew: *must_renew }
            }
            (Outcome::Renewed { results, .. }, Request::Renew { token }) => match results[..] {
                [RenewResult::Renewed { .. }] => Response::Renewed { token },
                _ => Response::Lost { token },
            },
            (Outcome::Ended { .. } | Outcome::Denied { .. }, _) => Response::Denied,
            (outcome, Request::Replace { wish, .. }) => match (wish, outcome) {
                (Wish::Grant, Outcome::Put { lease }) => Response::Granted { token: lease.token, must_renew: false },
                (Wish::Renew { token }, Outcome::Put { .. }) => Response::Renewed { token },
                // A holder that has to read the lease again gives it up first.
                (Wish::Grant, _) => Response::Denied,
                (Wish::Renew { token }, _) => Response::Lost { token },
                (Wish::Release, _) => return None,
            },
            _ => return None,
        };
        Some(ResponseMessage { to: self.from, sent: self.sent, response })
    }
}

impl ResponseMessage {
    /// Returns the response that the stream of a waiter gets. It reaches the holder through any replica.
    pub(crate) fn of_notice(notice: &Notice, holders: &mut [Holder]) -> Self {
        let to = usize::from(notice.session.0 == 2);
        let (sent, response) = match (&notice.kind, holders[to].queued.take()) {
            (NoticeKind::Granted(lease), Some((sent, stamp))) => {
                let valid_for = lease.deadline.map_or(0, |deadline| deadline.0 - stamp);
                (sent, Response::Valid { token: lease.token, valid_for })
            }
            (NoticeKind::Granted(lease), None) => (0, Response::Granted { token: lease.token, must_renew: true }),
            _ => (0, Response::Denied),
        };
        Self { to, sent, response }
    }
}

/// Returns the number of the holder with this name.
pub(crate) fn holder_number(name: &str) -> usize {
    usize::from(name == "b")
}
