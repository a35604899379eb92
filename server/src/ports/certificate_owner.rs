//! The owner of a certificate.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use rustls::pki_types::CertificateDer;

use crate::config::TlsSettings;

/// The owner that a certificate names, in exactly one URI: `tenure://CLUSTER/member/N`, `tenure://CLUSTER/user/NAME`,
/// or a SPIFFE id for which the settings have a rule. The common name is read only for a front proxy, because every
/// certificate authority fills it differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CertificateOwner {
    /// The member with this node id.
    Member(u64),
    /// A user with this name.
    User(String),
    /// A kube-apiserver, which says for whom it speaks. The names of those get this prefix.
    FrontProxy { prefix: Arc<str> },
}

/// The owner of a certificate that a connection has shown, or the reason why it names none. Empty until the handshake is
/// over, and for ever if there is no certificate.
pub(crate) type VerifiedOwner = Arc<OnceLock<Result<CertificateOwner, String>>>;

impl fmt::Display for CertificateOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(id) => write!(f, "member {id}"),
            Self::User(name) => write!(f, "user {name}"),
            Self::FrontProxy { .. } => f.write_str("a front proxy"),
        }
    }
}

impl CertificateOwner {
    /// Reads the owner of a certificate of this cluster. The caller has verified the certificate.
    ///
    /// # Errors
    /// Returns what is wrong with the names in the certificate.
    pub(crate) fn of(certificate: &CertificateDer<'_>, settings: &TlsSettings) -> Result<Self, String> {
        let cluster = settings.cluster_name();
        let certificate = webpki::EndEntityCert::try_from(certificate)
            .map_err(|error| format!("the certificate cannot be read: {error}"))?;
        let names: Vec<&str> = certificate.valid_uri_names().collect();
        let [name] = names[..] else {
            return Err(format!(
                "the certificate has {} URIs, and must have one: tenure://{cluster}/user/NAME, \
                 tenure://{cluster}/member/N or a SPIFFE id",
                names.len()
            ));
        };
        if name.starts_with("spiffe://") {
            return Self::from_spiffe_id(name, settings).ok_or_else(|| {
                format!(
                    "the certificate is for {name:?}, which no rule in [security.spiffe] maps to a member or a user"
                )
            });
        }
        Self::from_uri(name, cluster)
            .ok_or_else(|| format!("the certificate is for {name:?}, and not for cluster {cluster}"))
    }

    fn from_uri(uri: &str, cluster: &str) -> Option<Self> {
        let (kind, name) = uri.strip_prefix("tenure://")?.strip_prefix(cluster)?.strip_prefix('/')?.split_once('/')?;
        match kind {
            "member" => Self::member(name),
            "user" if !name.is_empty() && !name.contains('/') => Some(Self::User(name.to_owned())),
            _ => None,
        }
    }

    fn from_spiffe_id(id: &str, settings: &TlsSettings) -> Option<Self> {
        match settings.owner_of_spiffe_id(id)?.split_once(':')? {
            ("member", node_id) => Self::member(node_id),
            ("user", name) => Some(Self::User(name.to_owned())),
            _ => None,
        }
    }

    /// Reads a node id. Only the usual form of the number counts, so that no two names stand for the same member.
    fn member(node_id: &str) -> Option<Self> {
        node_id.parse().ok().filter(|id: &u64| *id > 0 && id.to_string() == node_id).map(Self::Member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_this_cluster_in_their_usual_form_count() {
        let of = |uri| CertificateOwner::from_uri(uri, "prod");
        assert_eq!(of("tenure://prod/member/3"), Some(CertificateOwner::Member(3)));
        assert_eq!(of("tenure://prod/user/alice"), Some(CertificateOwner::User("alice".into())));
        for wrong in [
            "tenure://prod/member/0",
            "tenure://prod/member/03",
            "tenure://prod/member/+3",
            "tenure://prod/member/",
            "tenure://prod/user/",
            "tenure://prod/user/a/b",
            "tenure://prod2/member/3",
            "tenure://pro/member/3",
            "https://prod/member/3",
            "tenure://prod",
        ] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
    }
}
