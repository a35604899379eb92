/// The methods of the public API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Method {
    /// `/tenure.v1.LeaseService/Acquire`
    LeaseAcquire,
    /// `/tenure.v1.LeaseService/Renew`
    LeaseRenew,
    /// `/tenure.v1.LeaseService/Release`
    LeaseRelease,
    /// `/tenure.v1.LeaseService/Watch`
    LeaseWatch,
    /// `/tenure.v1.LeaseService/Get`
    LeaseGet,
    /// `/tenure.v1.LeaseService/List`
    LeaseList,
    /// `/tenure.v1.LeaseService/History`
    LeaseHistory,
    /// `/tenure.v1.LeaseService/Explain`
    LeaseExplain,
    /// `/tenure.v1.LeaseService/ListEnded`
    LeaseListEnded,
    /// `/tenure.v1.LeaseService/Yield`
    LeaseYield,
    /// `/tenure.v1.LeaseService/Revoke`
    LeaseRevoke,
    /// `/tenure.v1.LeaseService/Put`
    LeasePut,
    /// `/tenure.v1.LeaseService/Delete`
    LeaseDelete,
    /// `/tenure.v1.LeaseService/Report`
    LeaseReport,
    /// `/tenure.v1.LeaseService/Abandon`
    LeaseAbandon,
    /// `/tenure.v1.LeaseService/Complete`
    LeaseComplete,
    /// `/tenure.v1.LeaseService/UpdateJob`
    LeaseUpdateJob,
    /// `/tenure.v1.ClusterService/Status`
    ClusterStatus,
    /// `/tenure.v1.ClusterService/Init`
    ClusterInit,
    /// `/tenure.v1.ClusterService/AddMember`
    ClusterAddMember,
    /// `/tenure.v1.ClusterService/RemoveMember`
    ClusterRemoveMember,
    /// `/tenure.v1.ClusterService/TransferLeader`
    ClusterTransferLeader,
    /// `/tenure.v1.ClusterService/Backup`
    ClusterBackup,
    /// `/tenure.v1.ClusterService/SetLimits`
    ClusterSetLimits,
    /// `/tenure.v1.ClusterService/SetLogLevel`
    ClusterSetLogLevel,
    /// `/tenure.v1.AccessService/WhoAmI`
    AccessWhoAmI,
    /// `/tenure.v1.AccessService/CheckAccess`
    AccessCheckAccess,
}

impl Method {
    /// Returns the method with this path, for example `/tenure.v1.LeaseService/Acquire`.
    pub fn from_path(path: &str) -> Option<Self> {
        Some(match path {
            "/tenure.v1.LeaseService/Acquire" => Self::LeaseAcquire,
            "/tenure.v1.LeaseService/Renew" => Self::LeaseRenew,
            "/tenure.v1.LeaseService/Release" => Self::LeaseRelease,
            "/tenure.v1.LeaseService/Watch" => Self::LeaseWatch,
            "/tenure.v1.LeaseService/Get" => Self::LeaseGet,
            "/tenure.v1.LeaseService/List" => Self::LeaseList,
            "/tenure.v1.LeaseService/History" => Self::LeaseHistory,
            "/tenure.v1.LeaseService/Explain" => Self::LeaseExplain,
            "/tenure.v1.LeaseService/ListEnded" => Self::LeaseListEnded,
            "/tenure.v1.LeaseService/Yield" => Self::LeaseYield,
            "/tenure.v1.LeaseService/Revoke" => Self::LeaseRevoke,
            "/tenure.v1.LeaseService/Put" => Self::LeasePut,
            "/tenure.v1.LeaseService/Delete" => Self::LeaseDelete,
            "/tenure.v1.LeaseService/Report" => Self::LeaseReport,
            "/tenure.v1.LeaseService/Abandon" => Self::LeaseAbandon,
            "/tenure.v1.LeaseService/Complete" => Self::LeaseComplete,
            "/tenure.v1.LeaseService/UpdateJob" => Self::LeaseUpdateJob,
            "/tenure.v1.ClusterService/Status" => Self::ClusterStatus,
            "/tenure.v1.ClusterService/Init" => Self::ClusterInit,
            "/tenure.v1.ClusterService/AddMember" => Self::ClusterAddMember,
            "/tenure.v1.ClusterService/RemoveMember" => Self::ClusterRemoveMember,
            "/tenure.v1.ClusterService/TransferLeader" => Self::ClusterTransferLeader,
            "/tenure.v1.ClusterService/Backup" => Self::ClusterBackup,
            "/tenure.v1.ClusterService/SetLimits" => Self::ClusterSetLimits,
            "/tenure.v1.ClusterService/SetLogLevel" => Self::ClusterSetLogLevel,
            "/tenure.v1.AccessService/WhoAmI" => Self::AccessWhoAmI,
            "/tenure.v1.AccessService/CheckAccess" => Self::AccessCheckAccess,
            _ => return None,
        })
    }
}
