//! Turns what a kube-apiserver says about its way to Tenure into advice.

use super::objects::CERTIFICATE_NAME;

pub(super) const CONNECT: &str = "run `tenure kubernetes connect --server HOST --ca FILE --apply`";
pub(super) const POLICY: &str =
    "give every replica a policy with the rules of `tenure kubernetes connect --print policy`";

/// Returns what to do about a message of the condition `Available`, or about the error of a request for Leases.
pub(super) fn about(message: &str) -> String {
    let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    if has(&["certificate is valid for", "not valid for any names"]) {
        return format!(
            "give every replica a certificate with the name {CERTIFICATE_NAME} (tenured cert member --name)"
        );
    }
    let advice = if has(&["signed by unknown authority"]) {
        "connect again, and set --ca to the CA that signed the replicas' certificates"
    } else if has(&["certificate has expired or is not yet valid"]) {
        "replace the certificates of the replicas, or correct the clocks"
    } else if has(&["cannot impersonate"]) {
        "use the kubeconfig of an administrator, who may impersonate users"
    } else if has(&[": 401", "(Unauthorized)", "must be logged in", "remote error: tls:"]) {
        "Tenure does not accept the front proxy: on every replica, set security.front_proxy.ca to the cluster's \
         front-proxy-ca.crt, and security.front_proxy.names to the common name of --proxy-client-cert-file. Tenure's \
         audit log has the reason"
    } else if has(&["cannot list resource", "cannot create resource", "cannot get "]) {
        "Kubernetes RBAC denies this: use the kubeconfig of an administrator, and keep the default roles"
    } else if has(&[": 403", "(Forbidden)"]) {
        POLICY
    } else if has(&["HTTP response to HTTPS client", "does not look like a TLS handshake"]) {
        "a kube-apiserver connects only with TLS: add a [security] section to every replica"
    } else if has(&["unsupported service type"]) {
        "start the kube-apiservers without --enable-aggregator-routing"
    } else if has(&["lookup "]) {
        "the kube-apiserver cannot resolve the name: add it to the DNS of its machine, or connect with another --server"
    } else if has(&["connection refused"]) {
        "nothing listens at this address: start the load balancer, or set listen.failover on every replica, or connect \
         with another --server. The failover port is also closed while the replicas have no quorum"
    } else if has(&[": 404", "(NotFound)"]) {
        "this port does not serve Leases: connect with the failover port or a load balancer in --server"
    } else {
        "check that `tenure cluster health` passes, and that every kube-apiserver can reach the address in --server"
    };
    advice.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_of_a_kube_apiserver_gets_its_own_advice() {
        for (message, advice) in [
            ("x509: certificate is valid for tenure-1, not tenure.kube-system.svc", "with the name tenure.kube-system"),
            ("tls: failed to verify certificate: x509: certificate signed by unknown authority", "set --ca"),
            ("bad status from https://a:7404/apis/coordination.k8s.io/v1: 401", "security.front_proxy.ca"),
            ("Get \"https://a:7404/apis\": remote error: tls: unknown certificate authority", "front_proxy.ca"),
            ("dial tcp 192.0.2.1:401: connect: connection refused", "listen.failover"),
            ("dial tcp: lookup a on [::1]:53: read: connection refused", "cannot resolve"),
            ("Error from server (Forbidden): User \"a\" cannot impersonate resource \"users\"", "administrator"),
            ("Error from server (Forbidden): no role of user:kubernetes:a allows list", "--print policy"),
            ("context deadline exceeded", "tenure cluster health"),
        ] {
            assert!(about(message).contains(advice), "{message}: {}", about(message));
        }
    }
}
