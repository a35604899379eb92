//! The paths of the API, parsed into what they name.

use percent_encoding::percent_decode_str;

use crate::errors::GROUP;

/// The thing that a path names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// A document that describes the API, for which the module `discovery` has the path.
    Document,
    /// `/healthz`, `/livez` or `/readyz`, with the name of one check behind it or without.
    Health { readiness: bool },
    /// All leases of a namespace, or of all namespaces.
    Leases { namespace: Option<String>, watch: bool },
    /// One lease.
    Lease { namespace: String, name: String, watch: bool },
    /// All namespaces.
    Namespaces { watch: bool },
    /// One namespace.
    Namespace { name: String },
    /// A question of a caller about itself.
    Review(Review),
}

/// The questions that a caller can ask about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Review {
    /// `SelfSubjectAccessReview`: may I do this?
    Access,
    /// `SelfSubjectRulesReview`: what may I do in this namespace?
    Rules,
    /// `SelfSubjectReview`: who am I?
    Subject,
}

/// Returns what a path names, or `None` if no resource has this path. Names may be percent-encoded.
pub(super) fn parse(path: &str) -> Option<Target> {
    let path = path.strip_prefix('/')?;
    let path = path.strip_suffix('/').unwrap_or(path);
    let segments = path.split('/').map(decoded).collect::<Option<Vec<String>>>()?;
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    match &segments[..] {
        ["healthz" | "livez"] | ["healthz" | "livez", _] => Some(Target::Health { readiness: false }),
        ["readyz"] | ["readyz", _] => Some(Target::Health { readiness: true }),
        ["api", "v1", rest @ ..] if !rest.is_empty() => core(rest),
        ["apis", group, "v1", rest @ ..] if *group == GROUP && !rest.is_empty() => leases(rest),
        ["apis", "authorization.k8s.io", "v1", "selfsubjectaccessreviews"] => Some(Target::Review(Review::Access)),
        ["apis", "authorization.k8s.io", "v1", "selfsubjectrulesreviews"] => Some(Target::Review(Review::Rules)),
        ["apis", "authentication.k8s.io", "v1", "selfsubjectreviews"] => Some(Target::Review(Review::Subject)),
        _ => Some(Target::Document),
    }
}

fn decoded(segment: &str) -> Option<String> {
    percent_decode_str(segment).decode_utf8().ok().map(String::from)
}

fn core(path: &[&str]) -> Option<Target> {
    match path {
        ["namespaces"] => Some(Target::Namespaces { watch: false }),
        ["watch", "namespaces"] => Some(Target::Namespaces { watch: true }),
        ["namespaces", name] => Some(Target::Namespace { name: (*name).to_owned() }),
        _ => None,
    }
}

fn leases(path: &[&str]) -> Option<Target> {
    let (watch, path) = match path {
        ["watch", path @ ..] => (true, path),
        path => (false, path),
    };
    let owned = |text: &&str| (*text).to_owned();
    match path {
        ["leases"] => Some(Target::Leases { namespace: None, watch }),
        ["namespaces", namespace, "leases"] => Some(Target::Leases { namespace: Some(owned(namespace)), watch }),
        ["namespaces", namespace, "leases", name] => {
            Some(Target::Lease { namespace: owned(namespace), name: owned(name), watch })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_name_leases_with_or_without_a_slash_at_the_end() {
        let of =
            |namespace: Option<&str>, watch| Some(Target::Leases { namespace: namespace.map(str::to_owned), watch });
        for (path, expected) in [
            ("/apis/coordination.k8s.io/v1/leases", of(None, false)),
            ("/apis/coordination.k8s.io/v1/namespaces/a/leases/", of(Some("a"), false)),
            ("/apis/coordination.k8s.io/v1/watch/namespaces/a/leases", of(Some("a"), true)),
            ("/apis/coordination.k8s.io/v1/namespaces/a/leases/b/status", None),
            ("/apis/coordination.k8s.io/v1/pods", None),
            ("/api/v1/pods", None),
            ("/api/v1/namespaces", Some(Target::Namespaces { watch: false })),
            ("/readyz/raft", Some(Target::Health { readiness: true })),
            ("/apis/coordination.k8s.io/v1", Some(Target::Document)),
            ("/api/v1", Some(Target::Document)),
            ("", None),
        ] {
            assert_eq!(parse(path), expected, "{path}");
        }
    }

    #[test]
    fn names_may_be_percent_encoded() {
        let lease = |name: &str| Some(Target::Lease { namespace: "a".to_owned(), name: name.to_owned(), watch: false });
        assert_eq!(parse("/apis/coordination.k8s.io/v1/namespaces/a/leases/%6Aob"), lease("job"));
        assert_eq!(parse("/apis/coordination.k8s.io/v1/namespaces/a/leases/b%2Fc"), lease("b/c"));
        assert_eq!(parse("/apis/coordination.k8s.io/v1/namespaces/a/leases/%FF"), None);
    }
}
