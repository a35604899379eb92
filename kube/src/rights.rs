//! The rights of a caller: which right of Tenure each request of Kubernetes needs, and the errors for missing ones.

use serde_json::Value;
use tenure_lease::{HoldChange, LeaseKey};

use crate::{
    Failure,
    errors::{self, GROUP},
    store::{Need, Store, Verb},
};

/// An authenticated caller with what it wants to do.
pub(crate) struct Rights<'a, S: Store> {
    pub(crate) store: &'a S,
    pub(crate) caller: &'a S::Caller,
    /// The verb of the request in Kubernetes, which errors name.
    pub(crate) action: &'static str,
}

impl<S: Store> Rights<'_, S> {
    /// Checks a right before it is used.
    pub(crate) fn check(&self, need: &Need<'_>) -> Result<(), Failure> {
        self.store.check(self.caller, need).map_err(|missing| self.refusal(need, &missing))
    }

    /// Checks that the caller has one of several rights.
    pub(crate) fn check_any(&self, needs: &[Need<'_>]) -> Result<(), Failure> {
        let found = needs.iter().find(|need| self.may(need)).or(needs.first());
        found.map_or(Ok(()), |need| self.check(need))
    }

    /// Tells whether the caller has a right.
    pub(crate) fn may(&self, need: &Need<'_>) -> bool {
        self.store.explain(self.caller, need).is_ok()
    }

    fn refusal(&self, need: &Need<'_>, missing: &str) -> Failure {
        let (user, action) = (self.store.user(self.caller).name, self.action);
        let place = need
            .namespace
            .map_or_else(|| "at the cluster scope".to_owned(), |namespace| format!("in the namespace \"{namespace}\""));
        let why =
            format!("User \"{user}\" cannot {action} resource \"leases\" in API group \"{GROUP}\" {place}: {missing}");
        errors::forbidden(need.name.unwrap_or_default(), &why)
    }

    /// Checks that the caller may write a lease at all, before anything is read. The exact right depends on what the
    /// write changes.
    pub(crate) fn check_may_write(&self, key: &LeaseKey) -> Result<(), Failure> {
        let writes = [Verb::Acquire, Verb::Put].map(|verb| of_lease(verb, key));
        self.check_any(&writes)
    }

    /// Checks that the caller may write `after` in the place of `before`, which changes the hold as `hold` says.
    ///
    /// Whoever may acquire a lease may also create it by that, as over gRPC. Everything that is not about the hold needs
    /// the right to put leases.
    pub(crate) fn check_write(
        &self,
        key: &LeaseKey,
        before: Option<&Value>,
        after: &Value,
        hold: &HoldChange,
    ) -> Result<(), Failure> {
        let holder = after["spec"]["holderIdentity"].as_str().filter(|holder| !holder.is_empty());
        let (acquire, put) = (Need { holder, ..of_lease(Verb::Acquire, key) }, of_lease(Verb::Put, key));
        if before.is_some_and(|before| edits_metadata(before, after)) {
            self.check(&put)?;
        }
        match (hold, before) {
            (HoldChange::Keep, None) => self.check(&put),
            (HoldChange::Keep, Some(_)) => self.check_any(&[put, acquire]),
            _ => self.check(&acquire),
        }
    }
}

/// Returns the need of a request about one lease.
pub(crate) fn of_lease(verb: Verb, key: &LeaseKey) -> Need<'_> {
    Need { verb, namespace: Some(&key.namespace), name: Some(&key.name), holder: None }
}

/// Tells whether a write changes metadata that clients set.
fn edits_metadata(before: &Value, after: &Value) -> bool {
    ["labels", "annotations", "ownerReferences", "finalizers"]
        .into_iter()
        .any(|field| before["metadata"][field] != after["metadata"][field])
}
