//! The parts of log entries that only the history reads: holders' reports, and who revoked a lease or requested a yield.
//!
//! The lease table never sees them, so they cannot make replicas diverge.

use tenure_lease::LeaseKey;
use tenure_proto::{
    peer::v1::{self as peer, command::Kind},
    v1,
};

/// What one command says about the end of an ownership period.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Remark {
    Report(Report),
    Yield { token: u64, by: v1::Requester },
    Revoke { token: u64, by: v1::Requester },
    ForcedDelete { key: LeaseKey, by: v1::Requester },
}

/// A holder's report, as it arrived.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Report {
    pub(crate) key: LeaseKey,
    pub(crate) token: u64,
    /// The sender, or empty if it was not authenticated.
    pub(crate) principal: String,
    pub(crate) report: v1::HolderReport,
}

impl Report {
    /// Tells whether the sender may speak for a period that was granted to `owner`. Tokens are public, so the token
    /// alone proves nothing.
    pub(crate) fn is_from(&self, owner: &str) -> bool {
        owner.is_empty() || owner == self.principal
    }
}

impl Remark {
    /// Takes the remark out of a command, if it has one.
    pub(super) fn take(command: &mut peer::Command) -> Option<Self> {
        let principal = || String::from_utf8_lossy(&command.principal).into_owned();
        let requester = || v1::Requester {
            principal: principal(),
            address: command.client_address.clone(),
            ..v1::Requester::default()
        };
        let key_of = |key: &peer::Key| LeaseKey::trusted(key.namespace.as_str(), key.name.as_str());
        match command.kind.as_mut()? {
            Kind::Release(peer::Release { key, token, report, .. })
            | Kind::Report(peer::Report { key, token, report, .. }) => {
                let report = *report.take()?;
                Some(Self::Report(Report { key: key_of(key.as_ref()?), token: *token, principal: principal(), report }))
            }
            Kind::Yield(request) => Some(Self::Yield { token: request.token, by: requester() }),
            Kind::Revoke(revoke) => Some(Self::Revoke { token: revoke.token, by: requester() }),
            Kind::Delete(delete) if delete.force => {
                Some(Self::ForcedDelete { key: key_of(delete.key.as_ref()?), by: requester() })
            }
            _ => None,
        }
    }
}
