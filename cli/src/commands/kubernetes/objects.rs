//! The two objects by which a kube-apiserver passes requests for Leases on to Tenure.

use serde_json::{Value, json};

use super::address::Address;

/// The flag that keeps a kube-apiserver from serving Leases out of etcd.
pub(super) const FLAG: &str = "--runtime-config=coordination.k8s.io/v1=false";
/// The name that a kube-apiserver expects in the certificate of a replica. It follows from that of the Service.
pub(super) const CERTIFICATE_NAME: &str = "tenure.kube-system.svc";
/// The label of an APIService that a starting kube-apiserver sets back to itself.
pub(super) const AUTOMANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";

/// The place of an object in the API.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) title: &'static str,
    pub(super) collection: &'static str,
    name: &'static str,
}

pub(super) const SERVICE: Place = Place {
    title: "Service kube-system/tenure",
    collection: "/api/v1/namespaces/kube-system/services",
    name: "tenure",
};
pub(super) const API_SERVICE: Place = Place {
    title: "APIService v1.coordination.k8s.io",
    collection: "/apis/apiregistration.k8s.io/v1/apiservices",
    name: "v1.coordination.k8s.io",
};

impl Place {
    pub(super) fn path(self) -> String {
        format!("{}/{}", self.collection, self.name)
    }
}

pub(super) fn service(server: &Address) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": SERVICE.name, "namespace": "kube-system" },
        "spec": { "type": "ExternalName", "externalName": server.host },
    })
}

pub(super) fn api_service(server: &Address, ca_bundle: &str) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": { "name": API_SERVICE.name },
        "spec": {
            "group": "coordination.k8s.io",
            "version": "v1",
            // The priorities that Kubernetes gives this group itself.
            "groupPriorityMinimum": 16500,
            "versionPriority": 15,
            "service": { "name": SERVICE.name, "namespace": "kube-system", "port": server.port },
            "caBundle": ca_bundle,
        },
    })
}

/// Returns the host that a Service stands for. `None`: it is of another type than ours.
pub(super) fn external_name(service: &Value) -> Option<&str> {
    service["spec"]["externalName"].as_str().filter(|_| service["spec"]["type"] == "ExternalName")
}

/// Tells whether an APIService sends its requests to our Service.
pub(super) fn leads_to_tenure(api_service: &Value) -> bool {
    let service = &api_service["spec"]["service"];
    service["name"] == SERVICE.name && service["namespace"] == "kube-system"
}

/// Returns a stored object with the wanted `spec`, and without the label that would undo it.
pub(super) fn changed(stored: &Value, wanted: &Value) -> Value {
    let mut object = wanted.clone();
    object["metadata"] = stored["metadata"].clone();
    if let Some(labels) = object.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
        labels.remove(AUTOMANAGED);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_keeps_the_metadata_except_the_label_of_kubernetes() {
        let stored = json!({
            "metadata": { "resourceVersion": "7", "labels": { AUTOMANAGED: "onstart", "team": "a" } },
            "spec": { "insecureSkipTLSVerify": true },
        });
        let wanted = api_service(&Address::of_server("lb:9").unwrap(), "Q0E=");
        let object = changed(&stored, &wanted);
        assert_eq!(object["metadata"], json!({ "resourceVersion": "7", "labels": { "team": "a" } }));
        assert_eq!(object["spec"], wanted["spec"]);
        assert!(leads_to_tenure(&object) && !leads_to_tenure(&stored));
    }
}
