//! The policy: roles say what may be done, and grants say who has which role. It comes from a file on each replica.
//!
//! A caller's rights are compiled when the caller is first seen, so that a decision takes a few lookups, however many
//! rules there are.

use std::{
    collections::{BTreeMap, HashMap},
    path::Path,
    sync::Arc,
};

use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use tenure_proto::peer::v1 as peer;
use toml::Spanned;

use super::{
    Principal,
    pattern::{Pattern, PatternMap},
    verb::{Verb, Verbs},
};
use crate::config::{ConfigError, file::Source};

/// The greatest number of callers whose rights are kept compiled. With more, all are compiled anew.
const MAX_COMPILED: usize = 100_000;

/// The digest of the built-in policy.
const BUILT_IN: &str = "built-in";

/// The rules of a policy file.
#[derive(Debug, Default)]
pub(crate) struct Policy {
    /// The beginning of the file's SHA-256, so that operators see which replicas have the same policy, or [`BUILT_IN`].
    pub(crate) digest: String,
    roles: HashMap<String, Arc<Role>>,
    /// The roles of each principal and group, for example `user:alice`, `user:node-*` or `group:nodes`.
    grants: PatternMap<Vec<Grant>>,
    quotas: Quotas,
    compiled: Mutex<HashMap<NameAndGroups, Arc<Rights>>>,
}

/// The names by which a caller is given roles.
type NameAndGroups = (Arc<str>, Arc<[Arc<str>]>);

#[derive(Clone, Debug)]
struct Grant {
    role: Arc<Role>,
    /// The principals and groups that do not get the role by this grant.
    except: Arc<[Pattern]>,
}

#[derive(Debug)]
struct Role {
    name: String,
    rules: Vec<Rule>,
}

#[derive(Debug)]
struct Rule {
    namespaces: Vec<Pattern>,
    names: Vec<Pattern>,
    /// The holder names that may be used. Empty: any.
    holders: Vec<Pattern>,
    verbs: Verbs,
}

#[derive(Debug, Default)]
struct Quotas {
    /// The quota of those for whom there is no other.
    default: Quota,
    of_principals: PatternMap<Option<Quota>>,
    of_namespaces: Arc<HashMap<String, peer::Quota>>,
}

/// The limits of one caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Quota {
    /// The number of leases.
    pub(super) leases: Option<u64>,
    /// The bytes of leases.
    pub(super) lease_bytes: Option<u64>,
    /// The number of places in queues.
    pub(super) waiters: Option<u64>,
    /// The number of calls that one replica accepts in a second. Renewals and releases are not counted.
    pub(super) requests_per_second: Option<u32>,
    /// The number of connections to one replica.
    pub(super) connections: Option<usize>,
    /// The number of calls under way at one replica, and also that of calls that renew or release leases.
    pub(super) calls: Option<usize>,
    /// The number of watches at one replica.
    pub(super) watches: Option<usize>,
    /// The bytes of requests that have arrived at one replica in part.
    pub(super) request_bytes: Option<usize>,
}

/// The rights of one caller under one policy.
#[derive(Debug, Default)]
pub(crate) struct Rights {
    /// True if there is no policy file. The caller may then acquire every lease.
    pub(super) are_built_in: bool,
    cluster: Verbs,
    /// The rules by namespace, and then by name.
    leases: PatternMap<PatternMap<Vec<Allowance>>>,
    pub(crate) quota: Quota,
    pub(crate) namespace_quotas: Arc<HashMap<String, peer::Quota>>,
}

#[derive(Debug)]
struct Allowance {
    verbs: Verbs,
    holders: Vec<Pattern>,
    role: Arc<Role>,
}

/// What a call wants to do. `None` stands for every namespace, or every name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Need<'a> {
    pub(crate) verb: Verb,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) name: Option<&'a str>,
    /// The holder name of an acquire.
    pub(crate) holder: Option<&'a str>,
}

impl Quota {
    /// Returns the quota without the limits that each replica has for itself.
    fn of_cluster(self) -> Self {
        let Self { leases, lease_bytes, waiters, .. } = self;
        Self { leases, lease_bytes, waiters, ..Self::default() }
    }

    pub(crate) fn replicated(self) -> Option<peer::Quota> {
        let quota = peer::Quota { leases: self.leases, bytes: self.lease_bytes, waiters: self.waiters };
        (quota != peer::Quota::default()).then_some(quota)
    }
}

impl Rights {
    /// Returns the role that allows something, or `None` if it is not allowed.
    pub(crate) fn allowing<'a>(&'a self, need: &'a Need<'_>) -> Option<&'a str> {
        if need.verb.is_of_cluster() {
            return self.cluster.contains(need.verb).then_some("");
        }
        // The rights for a lease are those for its subleases.
        let name = need.name.map(|name| tenure_lease::split_sublease(name).map_or(name, |(lease, _)| lease));
        let rules = self.leases.matching(need.namespace).flat_map(|names| names.matching(name)).flatten();
        let mut allowing = rules.filter(|rule| {
            let holder = |holder| rule.holders.is_empty() || rule.holders.iter().any(|allowed| allowed.matches(holder));
            rule.verbs.contains(need.verb) && need.holder.is_none_or(holder)
        });
        allowing.next().map(|rule| rule.role.name.as_str())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    role: Vec<RoleSection>,
    #[serde(default)]
    grant: Vec<GrantSection>,
    #[serde(default)]
    quota: BTreeMap<Spanned<String>, Quota>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleSection {
    name: Spanned<String>,
    allow: Vec<RuleSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleSection {
    #[serde(default)]
    namespaces: Vec<Spanned<String>>,
    names: Option<Vec<Spanned<String>>>,
    #[serde(default)]
    holders: Vec<Spanned<String>>,
    #[serde(default)]
    verbs: Vec<Spanned<VerbText>>,
    #[serde(default)]
    cluster: Vec<Spanned<VerbText>>,
}

/// A verb, or `*` for all.
#[derive(Clone, Copy, Deserialize)]
#[serde(untagged, expecting = "it must be \"*\" or one of the verbs in docs/security.md")]
enum VerbText {
    One(Verb),
    All(Star),
}

#[derive(Clone, Copy, Deserialize)]
enum Star {
    #[serde(rename = "*")]
    Star,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantSection {
    role: Spanned<String>,
    to: Vec<Spanned<String>>,
    #[serde(default)]
    except: Vec<Spanned<String>>,
}

impl Policy {
    /// Returns the policy of a replica without a policy file. `admin` names a user who may do everything, as the user
    /// admin may.
    pub(crate) fn built_in(admin: Option<&str>) -> Self {
        let mut policy = Self::parse(include_str!("built_in_policy.toml"), Path::new(BUILT_IN)).expect("it is valid");
        if let Some(admin) = admin {
            let grant = Grant { role: Arc::clone(&policy.roles["admin"]), except: Arc::new([]) };
            policy.grants.entry(Pattern::Name(format!("user:{admin}"))).push(grant);
        }
        Self { digest: BUILT_IN.to_owned(), ..policy }
    }

    /// Reads the text of a policy file. `file` is only named in errors.
    pub(crate) fn parse(text: &str, file: &Path) -> Result<Self, ConfigError> {
        let source = Source { text, file };
        let document: Document = source.read()?;
        if document.role.is_empty() {
            return Err(source.error_for_file("role", "there must be at least one role, or nobody has any permission"));
        }
        let digest = Sha256::digest(text).iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        let mut policy = Self { digest, ..Self::default() };
        for section in &document.role {
            let name = section.name.get_ref();
            let role = Arc::new(Role { name: name.clone(), rules: rules(&source, section)? });
            if policy.roles.insert(name.clone(), role).is_some() {
                return Err(source.error_at(&section.name, "role.name", format!("two roles have the name {name}")));
            }
        }
        for grant in &document.grant {
            let Some(role) = policy.roles.get(grant.role.get_ref()) else {
                let message = format!("there is no role {}", grant.role.get_ref());
                return Err(source.error_at(&grant.role, "grant.role", message));
            };
            let except = grant.except.iter().map(|text| whom(&source, text, "grant.except"));
            let given = Grant { role: Arc::clone(role), except: except.collect::<Result<_, _>>()? };
            for to in &grant.to {
                policy.grants.entry(whom(&source, to, "grant.to")?).push(given.clone());
            }
        }
        let mut of_namespaces = HashMap::new();
        for (of, quota) in document.quota {
            if let Some(namespace) = of.get_ref().strip_prefix("namespace:") {
                if namespace.contains('*') || quota != quota.of_cluster() {
                    let message = "a namespace quota needs the full name of the namespace, and may only set leases, \
                                   lease_bytes and waiters";
                    return Err(source.error_at(&of, "quota", message));
                }
                of_namespaces.insert(namespace.to_owned(), quota.replicated().unwrap_or_default());
            } else if of.get_ref() == "default" {
                policy.quotas.default = quota;
            } else {
                *policy.quotas.of_principals.entry(whom(&source, &of, "quota")?) = Some(quota);
            }
        }
        policy.quotas.of_namespaces = Arc::new(of_namespaces);
        Ok(policy)
    }

    /// Returns the rights of a caller.
    pub(crate) fn rights_of(&self, principal: &Principal) -> Arc<Rights> {
        let key = (Arc::clone(&principal.name), Arc::clone(&principal.groups));
        if let Some(rights) = self.compiled.lock().get(&key) {
            return Arc::clone(rights);
        }
        let rights = Arc::new(self.compile(principal));
        let mut compiled = self.compiled.lock();
        if compiled.len() >= MAX_COMPILED {
            compiled.clear();
        }
        compiled.insert(key, Arc::clone(&rights));
        rights
    }

    fn compile(&self, principal: &Principal) -> Rights {
        let mut rights = Rights { are_built_in: self.digest == BUILT_IN, ..Rights::default() };
        let mut verbs_of_cluster = Vec::new();
        let names = || std::iter::once(&principal.name).chain(principal.groups.iter());
        let applies = |grant: &&Grant| !names().any(|name| grant.except.iter().any(|except| except.matches(name)));
        let own = |patterns: &[Pattern]| -> Vec<_> {
            patterns.iter().filter_map(|it| it.for_user(principal.user())).collect()
        };
        for Grant { role, .. } in names().flat_map(|name| self.grants.matching(Some(name)).flatten()).filter(applies) {
            for rule in &role.rules {
                verbs_of_cluster.extend(Verb::OF_CLUSTER.into_iter().filter(|verb| rule.verbs.contains(*verb)));
                let holders = own(&rule.holders);
                if holders.is_empty() && !rule.holders.is_empty() {
                    continue;
                }
                for namespace in own(&rule.namespaces) {
                    let of_namespace = rights.leases.entry(namespace);
                    for name in own(&rule.names) {
                        let allowance =
                            Allowance { verbs: rule.verbs, holders: holders.clone(), role: Arc::clone(role) };
                        of_namespace.entry(name).push(allowance);
                    }
                }
            }
        }
        rights.cluster = verbs_of_cluster.into_iter().collect();
        // The quota of the caller itself comes before those of its groups, and a longer pattern before a shorter one.
        let closest = |name| self.quotas.of_principals.matching(Some(name)).flatten().last().copied();
        rights.quota = names().find_map(|name| closest(name.as_ref())).unwrap_or(self.quotas.default);
        rights.namespace_quotas = Arc::clone(&self.quotas.of_namespaces);
        rights
    }
}

/// Reads the name of a principal or of a group.
fn whom(source: &Source<'_>, text: &Spanned<String>, key: &str) -> Result<Pattern, ConfigError> {
    let is_one = text.get_ref() == "*" || ["user:", "group:"].iter().any(|kind| text.get_ref().starts_with(kind));
    Pattern::parse(text.get_ref()).filter(|_| is_one).ok_or_else(|| {
        let message = format!(
            "\"{}\" must be user:NAME, group:NAME or \"*\" for everybody; a name may end with *",
            text.get_ref()
        );
        source.error_at(text, key, message)
    })
}

fn rules(source: &Source<'_>, role: &RoleSection) -> Result<Vec<Rule>, ConfigError> {
    let patterns = |key: &str, texts: &[Spanned<String>]| -> Result<Vec<Pattern>, ConfigError> {
        let pattern = |text: &Spanned<String>| {
            let message = || format!("\"{}\" may have a * only at its end", text.get_ref());
            Pattern::parse(text.get_ref()).ok_or_else(|| source.error_at(text, &format!("role.allow.{key}"), message()))
        };
        texts.iter().map(pattern).collect()
    };
    let verbs = |key: &str, texts: &[Spanned<VerbText>], known: &[Verb]| -> Result<Vec<Verb>, ConfigError> {
        let mut verbs = Vec::new();
        for text in texts {
            match text.get_ref() {
                VerbText::All(Star::Star) => verbs.extend(known),
                VerbText::One(verb) if known.contains(verb) => verbs.push(*verb),
                VerbText::One(verb) => {
                    let known = known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
                    let message = format!("{verb} is not allowed here; the verbs for this key are {known}");
                    return Err(source.error_at(text, &format!("role.allow.{key}"), message));
                }
            }
        }
        Ok(verbs)
    };
    let rule = |section: &RuleSection| {
        let of_leases = verbs("verbs", &section.verbs, &Verb::OF_LEASES)?;
        let of_cluster = verbs("cluster", &section.cluster, &Verb::OF_CLUSTER)?;
        if of_leases.is_empty() != section.namespaces.is_empty() || (of_leases.is_empty() && of_cluster.is_empty()) {
            let message = "each rule needs `namespaces` with `verbs`, or `cluster`, or all three";
            return Err(source.error_at(&role.name, "role.allow", message));
        }
        let names = match &section.names {
            Some(names) => patterns("names", names)?,
            None => vec![Pattern::Prefix(String::new())],
        };
        Ok(Rule {
            namespaces: patterns("namespaces", &section.namespaces)?,
            names,
            holders: patterns("holders", &section.holders)?,
            verbs: of_leases.into_iter().chain(of_cluster).collect(),
        })
    };
    role.allow.iter().map(rule).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = r#"
        [[role]]
        name = "node"
        allow = [{ namespaces = ["nodes"], names = ["{user}"], holders = ["{user}"], verbs = ["acquire", "get"] }]

        [[role]]
        name = "payments"
        allow = [
            { namespaces = ["payments"], verbs = ["list", "watch", "get"] },
            { namespaces = ["payments"], names = ["app-*"], verbs = ["acquire"] },
        ]

        [[role]]
        name = "operator"
        allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["status", "members"] }]

        [[grant]]
        role = "node"
        to = ["group:nodes", "user:node-*"]

        [[grant]]
        role = "payments"
        to = ["user:alice"]

        [[grant]]
        role = "operator"
        to = ["user:root"]

        [quota.default]
        leases = 10

        [quota."group:nodes"]
        leases = 3
        requests_per_second = 5

        [quota."user:node-1"]
        waiters = 1

        [quota."namespace:payments"]
        lease_bytes = 1000
    "#;

    fn policy(text: &str) -> Result<Policy, ConfigError> {
        Policy::parse(text, Path::new("policy.toml"))
    }

    fn principal(name: &str, groups: &[&str]) -> Principal {
        Principal { groups: groups.iter().map(|group| Arc::from(*group)).collect(), ..Principal::user_for_test(name) }
    }

    fn need<'a>(verb: Verb, namespace: &'a str, name: Option<&'a str>) -> Need<'a> {
        Need { verb, namespace: Some(namespace), name, holder: None }
    }

    #[test]
    fn roles_allow_what_they_say_and_nothing_else() {
        let policy = policy(POLICY).expect("a policy");
        let may = |who: &Principal, need: &Need<'_>| policy.rights_of(who).allowing(need).is_some();
        let node = principal("node-7", &[]);
        assert!(may(&node, &need(Verb::Acquire, "nodes", Some("node-7"))));
        assert!(!may(&node, &need(Verb::Acquire, "nodes", Some("node-8"))), "the lease of another node");
        assert!(!may(&node, &need(Verb::Get, "nodes", None)), "every lease of the namespace");
        let holder = |holder| Need { holder: Some(holder), ..need(Verb::Acquire, "nodes", Some("node-7")) };
        assert!(may(&node, &holder("node-7")) && !may(&node, &holder("node-8")));
        assert!(may(&principal("x", &["group:nodes"]), &need(Verb::Get, "nodes", Some("x"))));

        let alice = principal("alice", &[]);
        assert!(may(&alice, &need(Verb::List, "payments", None)));
        assert!(!may(&alice, &Need { namespace: None, ..need(Verb::List, "", None) }), "all namespaces");
        assert!(may(&alice, &need(Verb::Acquire, "payments", Some("app-1"))));
        assert!(!may(&alice, &need(Verb::Acquire, "payments", Some("other"))));
        assert!(!may(&alice, &need(Verb::Put, "payments", Some("app-1"))));
        assert!(!may(&alice, &need(Verb::Status, "", None)));

        let root = principal("root", &[]);
        assert!(may(&root, &Need { namespace: None, ..need(Verb::Revoke, "", None) }));
        assert!(may(&root, &need(Verb::Members, "", None)) && !may(&root, &need(Verb::Metrics, "", None)));
        assert!(!may(&principal("eve", &[]), &need(Verb::Get, "payments", Some("app-1"))));
    }

    #[test]
    fn built_in_policy_withholds_four_permissions_from_all_but_administrators() {
        let policy = Policy::built_in(Some("ops*"));
        let withheld = |who: Principal| {
            let rights = policy.rights_of(&who);
            let verbs = Verb::OF_LEASES.into_iter().chain(Verb::OF_CLUSTER);
            Vec::from_iter(verbs.filter(|verb| rights.allowing(&need(*verb, "any", Some("lease"))).is_none()))
        };
        assert_eq!([withheld(principal("admin", &[])), withheld(principal("ops*", &[]))], [[], []]);
        for other in [principal("admin2", &[]), principal("ops-1", &[]), principal("a", &["group:admin"])] {
            assert_eq!(withheld(other), [Verb::Revoke, Verb::Members, Verb::Backup, Verb::Configure]);
        }
    }

    /// With `--nocapture` this also prints the times.
    #[test]
    fn each_of_ten_thousand_rules_allows_its_own_leases() {
        use crate::base::clock::{Clock as _, SystemClock};
        let rule = |n| format!("{{ namespaces = ['team-{}'], names = ['app-{n}-*'], verbs = ['acquire'] }},", n % 100);
        let rules: String = (0..10_000).map(rule).collect();
        let text = format!("role = [{{ name = 'r', allow = [{rules}] }}]\ngrant = [{{ role = 'r', to = ['*'] }}]");
        let policy = policy(&text).expect("a policy");
        let keys: Vec<_> = (0..20_000).map(|n| (format!("team-{}", n % 100), format!("app-{n}-leader"))).collect();
        let begun = SystemClock.readings();
        let rights = policy.rights_of(&principal("alice", &[]));
        let compiled = SystemClock.readings();
        for (n, (namespace, name)) in keys.iter().enumerate() {
            assert_eq!(rights.allowing(&need(Verb::Acquire, namespace, Some(name))).is_some(), n < 10_000, "{name}");
        }
        let each = SystemClock.readings().elapsed_min(compiled) / 20_000;
        println!("{} µs for the rights of a caller, {each} ns for a decision", compiled.elapsed_min(begun) / 1_000);
    }

    #[test]
    fn node_of_kubernetes_has_only_its_own_lease_and_others_are_no_nodes() {
        let text = r#"
            role = [
                { name = "all", allow = [{ namespaces = ["kube-system"], verbs = ["acquire"] }] },
                { name = "own", allow = [{ namespaces = ["nodes"], names = ["{node}"], verbs = ["acquire"] }] },
                { name = "as", allow = [{ namespaces = ["jobs"], holders = ["{node}*"], verbs = ["acquire"] }] },
            ]
            grant = [
                { role = "all", to = ["user:k:*"], except = ["user:k:system:node:*", "group:k:guests"] },
                { role = "own", to = ["*"] },
                { role = "as", to = ["*"] },
            ]"#;
        let policy = policy(text).expect("a policy");
        let may = |who: &Principal| {
            [("kube-system", "x"), ("nodes", "n1"), ("nodes", "n2"), ("nodes", "{node}"), ("jobs", "x")].map(
                |(namespace, name)| {
                    let need = Need { holder: Some("n1"), ..need(Verb::Acquire, namespace, Some(name)) };
                    policy.rights_of(who).allowing(&need).is_some()
                },
            )
        };
        assert_eq!(may(&principal("k:system:node:n1", &[])), [false, true, false, false, true]);
        assert_eq!(may(&principal("k:n1", &[])), [true, false, false, false, false]);
        assert_eq!(may(&principal("k:n1", &["group:k:guests"])), [false; 5]);
    }

    #[test]
    fn closest_quota_counts() {
        let policy = policy(POLICY).expect("a policy");
        let quota = |who: &Principal| policy.rights_of(who).quota;
        assert_eq!(quota(&principal("alice", &[])).leases, Some(10));
        assert_eq!(quota(&principal("x", &["group:nodes"])).requests_per_second, Some(5));
        let own = quota(&principal("node-1", &["group:nodes"]));
        assert_eq!((own.waiters, own.leases), (Some(1), None));
        let of_namespaces = policy.rights_of(&principal("alice", &[])).namespace_quotas.clone();
        assert_eq!(of_namespaces["payments"].bytes, Some(1000));
    }

    #[test]
    fn mistakes_are_named_with_their_place() {
        let role = "[[role]]\nname = \"r\"\n";
        let cases = [
            ("", "role", "at least one role"),
            (
                &format!("{role}allow = [{{ cluster = [\"status\"] }}]\n[[grant]]\nrole = \"x\"\nto = [\"user:a\"]"),
                "line 5",
                "there is no role x",
            ),
            (
                &format!("{role}allow = [{{ cluster = [\"status\"] }}]\n[[grant]]\nrole = \"r\"\nto = [\"alice\"]"),
                "line 6",
                "must be user:NAME",
            ),
            (&format!("{role}allow = [{{ namespaces = [\"a*b\"], verbs = [\"get\"] }}]"), "line 3", "only at its end"),
            (&format!("{role}allow = [{{ namespaces = [\"a\"], verbs = [\"fly\"] }}]"), "line 3", "one of the verbs"),
            (
                &format!("{role}allow = [{{ namespaces = [\"a\"], verbs = [\"status\"] }}]"),
                "line 3",
                "is not allowed here",
            ),
            (&format!("{role}allow = [{{ namespaces = [\"a\"] }}]"), "line 2", "each rule needs"),
            (&format!("{role}alow = []"), "alow", "did you mean `allow`"),
        ];
        for (text, place, message) in cases {
            let error = policy(text).expect_err(text).to_string();
            assert!(error.contains(place) && error.contains(message), "{text}\n{error}");
        }
    }
}
