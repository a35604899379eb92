//! The things that a caller may be allowed to do, and the one that each method of the API needs.

use std::fmt;

use tenure_proto::v1::{Method, check_access_request::Verb as WireVerb};

/// Something that a caller may be allowed to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verb {
    /// Take a lease, renew it and release it.
    Acquire,
    /// Read one lease.
    Get,
    /// List leases.
    List,
    /// Watch leases.
    Watch,
    /// Read who held a lease.
    History,
    /// Create and edit leases.
    Put,
    /// Delete leases that nobody holds.
    Delete,
    /// End the holds of others, also by deleting their leases.
    Revoke,
    /// See the members of the cluster.
    Status,
    /// Change the members of the cluster.
    Members,
    /// Read metrics.
    Metrics,
    /// Read the descriptions of the API.
    Reflection,
    /// Take backups.
    Backup,
    /// Change the limits of the cluster, and the log level.
    Configure,
}

impl Verb {
    pub(super) const OF_LEASES: [Self; 8] =
        [Self::Acquire, Self::Get, Self::List, Self::Watch, Self::History, Self::Put, Self::Delete, Self::Revoke];
    pub(super) const OF_CLUSTER: [Self; 6] =
        [Self::Status, Self::Members, Self::Metrics, Self::Reflection, Self::Backup, Self::Configure];

    pub(super) fn is_of_cluster(self) -> bool {
        Self::OF_CLUSTER.contains(&self)
    }

    /// Tells whether the audit log always records calls with this verb.
    pub(super) const fn is_change(self) -> bool {
        use Verb::{Acquire, Backup, Configure, Delete, Members, Put, Revoke};
        matches!(self, Acquire | Put | Delete | Revoke | Members | Backup | Configure)
    }

    /// Reads the verb of a request. Returns `None` if it names none.
    pub(crate) fn from_wire(verb: WireVerb) -> Option<Self> {
        Some(match verb {
            WireVerb::Unspecified => return None,
            WireVerb::Acquire => Self::Acquire,
            WireVerb::Get => Self::Get,
            WireVerb::List => Self::List,
            WireVerb::Watch => Self::Watch,
            WireVerb::History => Self::History,
            WireVerb::Put => Self::Put,
            WireVerb::Delete => Self::Delete,
            WireVerb::Revoke => Self::Revoke,
            WireVerb::Status => Self::Status,
            WireVerb::Members => Self::Members,
            WireVerb::Metrics => Self::Metrics,
            WireVerb::Reflection => Self::Reflection,
            WireVerb::Backup => Self::Backup,
            WireVerb::Configure => Self::Configure,
        })
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A set of verbs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Verbs(u16);

impl Verbs {
    pub(super) fn contains(self, verb: Verb) -> bool {
        self.0 & 1 << verb as u16 != 0
    }
}

impl FromIterator<Verb> for Verbs {
    fn from_iter<I: IntoIterator<Item = Verb>>(verbs: I) -> Self {
        Self(verbs.into_iter().fold(0, |set, verb| set | 1 << verb as u16))
    }
}

/// The check that a method needs before its handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// Anybody may call it, without credentials.
    Open,
    /// Whoever is authenticated may call it, about itself only.
    Authenticated,
    /// The caller must be allowed to do this.
    Needs(Verb),
    /// The message says which leases are meant, so its handler checks the right (`api/grpc/call.rs`).
    ByMessage,
}

/// Returns the check for the method with this path.
///
/// Every method of the API has a line here, so a new one does not compile without a decision.
pub(super) fn entry(path: &str) -> Entry {
    match Method::from_path(path) {
        Some(
            Method::LeaseAcquire
            | Method::LeaseRenew
            | Method::LeaseRelease
            | Method::LeaseRevoke
            | Method::LeaseYield
            | Method::LeaseComplete
            | Method::LeaseUpdateJob
            | Method::LeaseGet
            | Method::LeaseList
            | Method::LeaseWatch
            | Method::LeasePut
            | Method::LeaseDelete
            | Method::LeaseHistory
            | Method::LeaseReport
            | Method::LeaseAbandon
            | Method::LeaseExplain
            | Method::LeaseListEnded,
        ) => Entry::ByMessage,
        Some(Method::ClusterStatus) => Entry::Needs(Verb::Status),
        Some(
            Method::ClusterInit
            | Method::ClusterAddMember
            | Method::ClusterRemoveMember
            | Method::ClusterTransferLeader,
        ) => Entry::Needs(Verb::Members),
        Some(Method::ClusterBackup) => Entry::Needs(Verb::Backup),
        Some(Method::ClusterSetLimits | Method::ClusterSetLogLevel) => Entry::Needs(Verb::Configure),
        Some(Method::AccessWhoAmI | Method::AccessCheckAccess) => Entry::Authenticated,
        // Health says one bit about each service, and load balancers ask for it without credentials.
        None if path.starts_with("/grpc.health.v1.Health/") => Entry::Open,
        None if path.starts_with("/grpc.reflection.") => Entry::Needs(Verb::Reflection),
        // A page of the HTTP port.
        None if path == "/metrics" => Entry::Needs(Verb::Metrics),
        // Callers without credentials do not learn which methods exist.
        None => Entry::Authenticated,
    }
}
