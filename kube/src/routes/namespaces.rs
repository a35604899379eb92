//! Namespaces, which can only be read: those that have leases, and those that every Kubernetes cluster has.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::{Value, json};

use super::{answer::Answer, call::Call};
use crate::{
    Failure, errors,
    store::{Freshness, Store},
};

/// The namespaces that exist without leases.
const ALWAYS: [&str; 3] = ["default", "kube-node-lease", "kube-system"];

/// The greatest number of namespaces in one answer. The others are on further pages.
const MAX_PAGE: usize = 10_000;

impl<S: Store> Call<S> {
    /// Lists the namespaces whose leases the caller may list.
    pub(super) async fn namespaces(&self) -> Result<Answer, Failure> {
        self.store.caught_up(Freshness::Linearizable).await?;
        let (used, revision) = self.store.namespaces(&self.caller).await?;
        let limit = self.query.limit()?.unwrap_or(usize::MAX).min(MAX_PAGE);
        let after = self.query.get("continue").unwrap_or_default();
        let rest = used.into_iter().skip_while(|name| **name <= *after).filter(|name| self.may_list(name));
        let always = ALWAYS.into_iter().filter(|name| *name > after && self.may_list(name));
        let names: BTreeSet<Arc<str>> = rest.take(limit + 1).chain(always.map(Arc::from)).collect();
        self.large(move || {
            let mut metadata = json!({ "resourceVersion": revision.to_string() });
            let items: Vec<Value> = names.iter().take(limit).map(|name| namespace(name)).collect();
            if let Some(last) = items.last().filter(|_| names.len() > limit) {
                metadata["continue"] = last["metadata"]["name"].clone();
            }
            Answer::ok(json!({ "kind": "NamespaceList", "apiVersion": "v1", "metadata": metadata, "items": items }))
        })
        .await
    }

    fn may_list(&self, namespace: &str) -> bool {
        self.rights("list").may_list(namespace)
    }

    /// Returns one namespace. For a caller who may not list its leases it always exists, which tells nothing.
    pub(super) async fn namespace(&self, name: &str) -> Result<Answer, Failure> {
        if !ALWAYS.contains(&name) && self.may_list(name) {
            self.store.caught_up(Freshness::Linearizable).await?;
            let (used, _) = self.store.namespaces(&self.caller).await?;
            if !used.iter().any(|namespace| **namespace == *name) {
                return Err(errors::namespace_not_found(name));
            }
        }
        let mut object = json!({ "kind": "Namespace", "apiVersion": "v1" });
        for field in ["metadata", "spec", "status"] {
            object[field] = namespace(name)[field].take();
        }
        Ok(Answer::ok(object))
    }
}

fn namespace(name: &str) -> Value {
    json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/metadata.name": name } },
        "spec": { "finalizers": ["kubernetes"] },
        "status": { "phase": "Active" },
    })
}
