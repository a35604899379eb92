//! Namespaces, which can only be read: those that have leases, and those that every Kubernetes cluster has.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::{Value, json};

use super::{answer::Answer, call::Call};
use crate::{
    Failure, errors,
    store::{Freshness, Need, Store, Verb},
};

/// The namespaces that exist without leases.
const ALWAYS: [&str; 3] = ["default", "kube-node-lease", "kube-system"];

impl<S: Store> Call<S> {
    /// Lists the namespaces whose leases the caller may list.
    pub(super) async fn namespaces(&self) -> Result<Answer, Failure> {
        self.store.caught_up(Freshness::Linearizable).await?;
        let (used, revision) = self.store.namespaces(&self.caller).await?;
        let all: BTreeSet<Arc<str>> = used.into_iter().chain(ALWAYS.map(Arc::from)).collect();
        let may_list = |namespace: &&Arc<str>| {
            self.rights("list").may(&Need { verb: Verb::List, namespace: Some(namespace), name: None, holder: None })
        };
        let items: Vec<Value> = all.iter().filter(may_list).map(|name| namespace(name)).collect();
        Ok(Answer::ok(json!({
            "kind": "NamespaceList",
            "apiVersion": "v1",
            "metadata": { "resourceVersion": revision.to_string() },
            "items": items,
        })))
    }

    /// Returns one namespace.
    pub(super) async fn namespace(&self, name: &str) -> Result<Answer, Failure> {
        self.store.caught_up(Freshness::Linearizable).await?;
        let (used, _) = self.store.namespaces(&self.caller).await?;
        if !ALWAYS.contains(&name) && !used.iter().any(|namespace| **namespace == *name) {
            return Err(errors::namespace_not_found(name));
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
