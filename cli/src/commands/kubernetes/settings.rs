//! The settings of Tenure and of a balancer that a Kubernetes cluster needs.

use super::{
    address::Address,
    objects::{AUTOMANAGED, CERTIFICATE_NAME, FLAG},
};

/// The keys that the configuration of every replica needs.
pub(super) const CONFIG: &str = r#"[listen]
failover = "0.0.0.0:7404"

[security.client]
policy = "/etc/tenure/policy.toml"

[security.front_proxy]
ca = "/etc/tenure/front-proxy-ca.crt"
"#;

/// The roles and grants for the users of a Kubernetes cluster.
pub(super) const POLICY: &str = r#"# The kube-apiserver has applied RBAC before it passes a request on.
[[role]]
name = "kubernetes"
allow = [{ namespaces = ["*"], verbs = ["acquire", "get", "list", "watch", "put", "delete", "revoke"] }]

[[grant]]
role = "kubernetes"
to = ["user:kubernetes:*"]
except = ["user:kubernetes:system:node:*"]

# A node may write only its own lease. This takes the place of NodeRestriction.
[[role]]
name = "kubernetes-node"
allow = [
    { namespaces = ["*"], verbs = ["get", "list", "watch"] },
    { namespaces = ["kube-node-lease"], names = ["{node}"], verbs = ["acquire", "put", "delete", "revoke"] },
]

[[grant]]
role = "kubernetes-node"
to = ["user:kubernetes:system:node:*"]
"#;

/// Returns the steps beside the two objects, as comments of YAML.
pub(super) fn other_steps() -> String {
    let indented = |text: &str| text.lines().map(|line| format!("     {line}\n")).collect::<String>();
    let (config, policy) = (indented(CONFIG), indented(POLICY));
    let steps = format!(
        "These objects make a Kubernetes cluster keep its Leases in Tenure. They need four more things:\n\n\
         1. The certificate of every replica has the name {CERTIFICATE_NAME} (tenured cert member --name).\n\n\
         2. Every replica has the cluster's /etc/kubernetes/pki/front-proxy-ca.crt, and these keys:\n\n{config}\n\
         3. The policy has these rules, beside those for your own users:\n\n{policy}\n\
         4. Every kube-apiserver has the flag {FLAG}.\n\n\
         In a cluster that has run without the flag, stop the schedulers and controller managers first, and use\n\
         --apply, which also removes the label {AUTOMANAGED}.\n\
         `tenure kubernetes check` says what is missing."
    );
    steps.lines().map(|line| format!("# {line}").trim_end().to_owned() + "\n").collect()
}

/// Returns a configuration of HAProxy that listens at `server`, or at all addresses if that has a host name.
pub(super) fn balancer(server: &Address, replicas: &[Address]) -> String {
    let bind = if server.ip().is_some() { server.to_string() } else { format!(":{}", server.port) };
    let servers: String =
        (1..).zip(replicas).map(|(n, replica)| format!("    server replica-{n} {replica}\n")).collect();
    format!(
        "listen tenure
    bind {bind}
    # TLS passes through, so that the replicas see the certificate of the kube-apiserver.
    mode tcp
    balance leastconn
    option redispatch 1
    timeout connect 1s
    timeout check 1s
    # A watch may be silent for an hour.
    timeout client 65m
    timeout server 65m
    option httpchk GET /readyz
    default-server check check-ssl ca-file /etc/haproxy/tenure-ca.pem verifyhost {CERTIFICATE_NAME}
    # A kube-apiserver leaves a replica only when its connection ends.
    default-server inter 1s fall 2 rise 2 on-marked-down shutdown-sessions
{servers}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guide_shows_the_settings_that_are_printed() {
        let guide = include_str!("../../../../docs/kubernetes-cluster.md");
        let replicas = ["tenure-1", "tenure-2", "tenure-3"].map(|host| Address::of_replica(host).unwrap());
        for text in [CONFIG, POLICY, &balancer(&Address::of_server("127.0.0.1").unwrap(), &replicas), FLAG] {
            assert!(guide.contains(text), "docs/kubernetes-cluster.md lacks:\n{text}");
        }
    }

    #[test]
    fn other_steps_are_comments_only() {
        let steps = other_steps();
        assert!(steps.lines().all(|line| line.starts_with('#')), "{steps}");
        for part in [FLAG, CERTIFICATE_NAME, "[security.front_proxy]", "{node}"] {
            assert!(steps.contains(part), "no {part} in {steps}");
        }
    }

    #[test]
    fn balancer_with_a_host_name_listens_at_all_addresses() {
        let text = balancer(&Address::of_server("lb:8443").unwrap(), &[Address::of_replica("::1").unwrap()]);
        assert!(text.contains("bind :8443\n") && text.ends_with("server replica-1 [::1]:7403\n"), "{text}");
    }
}
