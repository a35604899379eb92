//! The questions of a caller about itself: `kubectl auth whoami`, and `kubectl auth can-i` with and without `--list`.

use serde_json::{Value, json};

use super::{answer::Answer, call::Call, path::Review};
use crate::{
    Failure,
    errors::{self, GROUP},
    media, object,
    store::{Need, Store, Verb},
};

/// The verbs of Kubernetes for leases. Each needs any one of some rights.
const VERBS: [(&str, &[Verb]); 8] = [
    ("get", &[Verb::Get]),
    ("list", &[Verb::List]),
    ("watch", &[Verb::Watch]),
    ("create", &[Verb::Acquire, Verb::Put]),
    ("update", &[Verb::Acquire, Verb::Put]),
    ("patch", &[Verb::Acquire, Verb::Put]),
    ("delete", &[Verb::Delete, Verb::Revoke]),
    ("deletecollection", &[Verb::Delete, Verb::Revoke]),
];

impl<S: Store> Call<S> {
    /// Answers a question: the object that the client sent, with its `status`.
    pub(super) fn review(&self, review: Review) -> Result<Answer, Failure> {
        let format = media::body_format(self.header("content-type"))?;
        let sent = object::read(&self.body, format).map_err(errors::bad_request)?.value;
        let (kind, group, status) = match review {
            Review::Access => ("SelfSubjectAccessReview", "authorization.k8s.io", self.access(&sent["spec"])?),
            Review::Rules => ("SelfSubjectRulesReview", "authorization.k8s.io", self.rules(&sent["spec"])),
            Review::Subject => ("SelfSubjectReview", "authentication.k8s.io", self.subject()),
        };
        let mut answer = json!({ "kind": kind, "apiVersion": format!("{group}/v1"), "metadata": {} });
        if review != Review::Subject {
            answer["spec"] = if sent["spec"].is_object() { sent["spec"].clone() } else { json!({}) };
        }
        answer["status"] = status;
        Ok(Answer::created(answer))
    }

    /// Says whether the caller may do one thing.
    fn access(&self, spec: &Value) -> Result<Value, Failure> {
        let asked = &spec["resourceAttributes"];
        if !asked.is_object() {
            // Whoever is authenticated may read the descriptions of the API, and nothing else has a path of its own.
            return Ok(json!({ "allowed": spec["nonResourceAttributes"]["verb"] == "get" }));
        }
        let text = |name: &str| asked[name].as_str().filter(|text| !text.is_empty());
        let is_any = |name: &str, wanted: &str| text(name).is_some_and(|found| found == wanted || found == "*");
        let resource = (is_any("group", GROUP) && is_any("resource", "leases")) && text("subresource").is_none();
        if text("resource") == Some("namespaces") && matches!(text("verb"), Some("get" | "list")) {
            return Ok(json!({ "allowed": true }));
        }
        if !resource {
            return Ok(json!({ "allowed": false, "reason": "this server only serves leases" }));
        }
        let wanted = text("verb").unwrap_or_default();
        let mut reason = format!("there is no verb {wanted:?} for leases");
        let mut allowed = false;
        for (_, rights) in VERBS.iter().filter(|(verb, _)| *verb == wanted || wanted == "*") {
            match self.explain(rights, text("namespace"), text("name")) {
                Ok(why) => (allowed, reason) = (true, why),
                Err(why) => return Ok(json!({ "allowed": false, "reason": why })),
            }
        }
        Ok(json!({ "allowed": allowed, "reason": reason }))
    }

    /// Explains why the caller has one of some rights, or why it has none of them.
    fn explain(&self, rights: &[Verb], namespace: Option<&str>, name: Option<&str>) -> Result<String, String> {
        let mut missing = String::new();
        for verb in rights {
            match self.store.explain(&self.caller, &Need { verb: *verb, namespace, name, holder: None }) {
                Ok(why) => return Ok(why),
                Err(why) => missing = why,
            }
        }
        Err(missing)
    }

    /// Lists what the caller may do with every lease of a namespace.
    fn rules(&self, spec: &Value) -> Value {
        let namespace = spec["namespace"].as_str();
        let allowed: Vec<&str> = VERBS
            .iter()
            .filter(|(_, rights)| self.explain(rights, namespace, None).is_ok())
            .map(|(verb, _)| *verb)
            .collect();
        let is_complete = allowed.len() == VERBS.len();
        let leases = json!({ "verbs": allowed, "apiGroups": [GROUP], "resources": ["leases"] });
        let mut status = json!({
            "resourceRules": if allowed.is_empty() { json!([]) } else { json!([leases]) },
            "nonResourceRules": [{ "verbs": ["get"], "nonResourceURLs": ["*"] }],
            "incomplete": !is_complete,
        });
        if !is_complete {
            status["evaluationError"] = "permissions that are limited to specific lease names are not listed".into();
        }
        status
    }

    /// Says who the caller is.
    fn subject(&self) -> Value {
        let user = self.store.user(&self.caller);
        if user.name.is_empty() {
            return json!({ "userInfo": { "username": "system:anonymous", "groups": ["system:unauthenticated"] } });
        }
        json!({ "userInfo": { "username": user.name, "groups": user.groups } })
    }
}
