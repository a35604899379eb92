//! The section `[security.spiffe]`: the members and users that SPIFFE ids stand for.
//!
//! The rules travel in `TlsSettings::cluster`, behind the name, because programs write the settings as a struct
//! literal, which a new field would break.

const SCHEME: &str = "spiffe://";

/// Adds a rule to the name of a cluster. An id that ends in `*` stands for all that begin like it.
pub(super) fn with_rule(cluster: &str, id: &str, owner: &str) -> Result<String, &'static str> {
    check(id, owner).map(|()| format!("{cluster} {id}={owner}"))
}

fn check(id: &str, owner: &str) -> Result<(), &'static str> {
    // The trust domain must be whole, so the `*` is checked as a letter of the path.
    if !is_id(&id.strip_suffix('*').map_or_else(|| id.to_owned(), |beginning| format!("{beginning}x"))) {
        return Err("the key must be a SPIFFE id such as spiffe://example.org/worker, whose path may end in *");
    }
    let is_word = |name: &str| !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c.is_control());
    let stars = owner.matches('*').count();
    match owner.split_once(':') {
        Some(("member", "*")) if id.ends_with('*') => Ok(()),
        Some(("member", _)) if id.ends_with('*') => Err("must be member:*, because no two ids may be the same member"),
        Some(("member", node)) if node.parse().is_ok_and(|id: u64| id > 0 && id.to_string() == node) => Ok(()),
        Some(("user", name)) if is_word(name) && stars <= usize::from(id.ends_with('*')) => Ok(()),
        _ => Err("must be member:NODE-ID or user:NAME, where one * stands for what the * of the key matches"),
    }
}

/// Tells whether a text is the SPIFFE id of a workload (SPIFFE-ID, 2.1 and 2.2).
fn is_id(text: &str) -> bool {
    let is_part = |part: &str| {
        !["", ".", ".."].contains(&part) && part.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    };
    text.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/')).is_some_and(|(domain, path)| {
        is_part(domain) && !domain.contains(|c: char| c.is_ascii_uppercase()) && path.split('/').all(is_part)
    })
}

/// Returns the name of a cluster without its rules.
pub(super) fn name(cluster: &str) -> &str {
    cluster.split(' ').next().unwrap_or_default()
}

/// Returns the owner of an id by the closest rule of a cluster.
pub(super) fn owner(cluster: &str, id: &str) -> Option<String> {
    let rules = cluster.split(' ').skip(1).filter_map(|rule| rule.split_once('='));
    let matching = rules.filter_map(|(pattern, owner)| match pattern.strip_suffix('*') {
        Some(beginning) => Some((id.strip_prefix(beginning).filter(|rest| !rest.is_empty())?, owner)),
        None => (pattern == id).then_some(("", owner)),
    });
    let (rest, owner) = matching.min_by_key(|(rest, _)| rest.len()).filter(|_| is_id(id))?;
    Some(owner.replace('*', rest))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::config::{Settings, TlsSettings};

    fn settings(rules: &str) -> Result<TlsSettings, String> {
        let section = "[security]\ncluster = 'prod'\ncert = 'c'\nkey = 'k'\nca = 'a'\n[security.spiffe]";
        let parsed = Settings::parse(&format!("node_id = 1\ndata_dir = 'd'\n{section}\n{rules}"), Path::new("x.toml"));
        Ok(parsed.map_err(|error| error.to_string())?.config.security.peer.expect("it has certificates"))
    }

    #[test]
    fn closest_rule_names_the_owner_of_a_well_formed_id() {
        let rules = "'spiffe://a.org/*' = 'user:a:*'\n'spiffe://a.org/tenure/replica-*' = 'member:*'\n\
                     'spiffe://a.org/tenure/replica-old' = 'member:7'\n'spiffe://a.org/ci/*' = 'user:ci'";
        let settings = settings(rules).expect("correct");
        assert_eq!(settings.cluster_name(), "prod");
        for (id, owner) in [
            ("spiffe://a.org/ns/pay/sa/worker", Some("user:a:ns/pay/sa/worker")),
            ("spiffe://a.org/tenure/replica-2", Some("member:2")),
            ("spiffe://a.org/tenure/replica-old", Some("member:7")),
            ("spiffe://a.org/ci/job/9", Some("user:ci")),
            ("spiffe://a.org.example/x", None),
            ("spiffe://a.org/", None),
            ("spiffe://a.org/ci/../x", None),
            ("spiffe://a.org/a%2Fb", None),
            ("spiffe://a.org/a*", None),
        ] {
            assert_eq!(settings.owner_of_spiffe_id(id).as_deref(), owner, "{id}");
        }
    }

    #[test]
    fn wrong_rule_is_refused_with_its_line() {
        for (rule, expected) in [
            ("'spiffe://a.org*' = 'user:*'", "must be a SPIFFE id"),
            ("'spiffe://*/x' = 'user:x'", "must be a SPIFFE id"),
            ("'https://a.org/x' = 'user:x'", "must be a SPIFFE id"),
            ("'spiffe://a.org/*' = 'member:1'", "must be member:*"),
            ("'spiffe://a.org/x' = 'member:*'", "must be member:NODE-ID or user:NAME"),
            ("'spiffe://a.org/x' = 'member:0'", "must be member:NODE-ID or user:NAME"),
            ("'spiffe://a.org/x' = 'user:*'", "must be member:NODE-ID or user:NAME"),
            ("'spiffe://a.org/x' = 'user:a b'", "must be member:NODE-ID or user:NAME"),
            ("'spiffe://a.org/x' = 'alice'", "must be member:NODE-ID or user:NAME"),
        ] {
            let error = settings(rule).expect_err(rule);
            assert!(error.contains("line 9") && error.contains(expected), "{error}");
        }
    }
}
