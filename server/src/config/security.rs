//! The section `[security]`: certificates for each port, and who may do what.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use serde::Deserialize;
use toml::Spanned;

use super::{
    Addresses,
    file::{ConfigError, Source},
    front_proxy::FrontProxySection,
    issuer::{IssuerSection, JwtIssuer},
    spiffe,
    units::DurationText,
};

/// The settings of `[security]`. The default protects nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// The certificates for connections between replicas. `None`: those connections are neither encrypted nor
    /// authenticated, and whoever reaches the peer port controls the cluster.
    pub peer: Option<TlsSettings>,
    /// The authentication of clients, and their rights. `None`: whoever reaches the client port may do everything.
    pub client: Option<ClientSecurity>,
    /// The certificates for health checks and metrics. `None`: they are served without encryption.
    pub http: Option<TlsSettings>,
}

/// The certificates of one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The name of the cluster in its certificates. It belongs to the operator, and exists before the cluster does.
    /// The rules of `[security.spiffe]` follow it, each as a space and `ID=OWNER`.
    pub cluster: String,
    /// The treatment of connections without TLS.
    pub mode: TlsMode,
    /// The PEM file with this replica's certificate, followed by those between it and the authority.
    pub cert: PathBuf,
    /// The PEM file with the private key of the certificate.
    pub key: PathBuf,
    /// The PEM file with the certificates of the authorities that sign for this cluster.
    pub ca: PathBuf,
    /// The PEM file with revocation lists of these authorities. `None`: `ca` with the extension `crl`, if it exists.
    pub crl: Option<PathBuf>,
}

impl TlsSettings {
    /// Returns the name of the cluster without the rules for SPIFFE ids.
    pub(crate) fn cluster_name(&self) -> &str {
        spiffe::name(&self.cluster)
    }

    /// Returns the file of revocation lists. By default, it is beside the CA file, and need not exist.
    pub(crate) fn revocation_file(&self) -> PathBuf {
        self.crl.clone().unwrap_or_else(|| self.ca.with_extension("crl"))
    }

    /// Returns `member:N` or `user:NAME` by the closest rule for a SPIFFE id, if there is one.
    pub(crate) fn owner_of_spiffe_id(&self, id: &str) -> Option<String> {
        spiffe::owner(&self.cluster, id)
    }
}

/// The authentication of clients, and their rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSecurity {
    /// The certificates of the port. `None`: the listener authenticates its connections, as in simulations.
    pub tls: Option<TlsSettings>,
    /// The file with roles, grants and quotas. `None`: the built-in policy applies.
    pub policy: Option<PathBuf>,
    /// A certificate whose user has all permissions under the built-in policy. The Helm chart names it in
    /// `TENURE_ADMIN_CERTIFICATE`, because its image may be that of the previous release, which rejects unknown keys.
    pub admin_certificate: Option<PathBuf>,
    /// The file with the digests of static tokens.
    pub tokens: Option<PathBuf>,
    /// The issuers whose JSON Web Tokens are accepted.
    pub jwt: Vec<JwtIssuer>,
    /// The age at which a connection is closed, so that its client shows its certificate again. Default
    /// [`DEFAULT_MAX_CONNECTION_AGE`].
    pub max_connection_age: Duration,
    /// The record of what clients do. `None`: there is none.
    pub audit: Option<AuditSettings>,
}

/// The default of `security.client.max_connection_age`, a day.
pub const DEFAULT_MAX_CONNECTION_AGE: Duration = Duration::from_secs(24 * 3600);

/// The record of what clients do.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditSettings {
    /// The audit log file. Records are appended as one JSON object per line. Required.
    pub file: PathBuf,
    /// Which calls to record: "changes" (changes and rejected calls) or "all". Default: "changes".
    #[serde(default)]
    pub level: AuditLevel,
    /// What to do while the file cannot be written: "refuse" rejects changes, and "drop" discards records.
    /// Default: "refuse".
    #[serde(default)]
    pub on_full: AuditOnFull,
}

/// The calls that are recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditLevel {
    /// Everything that was refused for a missing right, and every change except renewals.
    #[default]
    Changes,
    /// Reads as well.
    All,
}

/// The treatment of calls whose record has no room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditOnFull {
    /// The call goes on, and the missing records are counted.
    Drop,
    /// The call is refused before it changes anything. Renewals and releases never are.
    #[default]
    Refuse,
}

/// The treatment of connections without TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// TLS is not used at all.
    Off,
    /// Connections with and without TLS are accepted, and no call is refused for a missing right. This protects
    /// nothing. It is for the time in which a running cluster changes from one to the other.
    Accept,
    /// Connections without TLS are refused.
    #[default]
    Require,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SecuritySection {
    /// The cluster name used in certificates. Required.
    cluster: Spanned<String>,
    /// The TLS mode: "require", "accept" or "off". "accept" also allows plaintext connections, and does not enforce
    /// permissions. Default: "require".
    mode: Option<TlsMode>,
    /// The replica's certificate file.
    cert: Option<PathBuf>,
    /// The replica's private key file.
    key: Option<PathBuf>,
    /// The file of trusted CA certificates.
    ca: Option<PathBuf>,
    /// The file of certificate revocation lists. Default: the `ca` file with the extension `.crl`, if that exists.
    crl: Option<PathBuf>,
    peer: Option<PortSection>,
    client: Option<ClientSection>,
    /// The HTTP port uses TLS only if this section is present.
    http: Option<PortSection>,
    audit: Option<AuditSettings>,
    pub(super) front_proxy: Option<FrontProxySection>,
    /// A table that maps SPIFFE IDs to members and users.
    #[serde(default)]
    spiffe: BTreeMap<String, Spanned<String>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct PortSection {
    mode: Option<TlsMode>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    ca: Option<PathBuf>,
    crl: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientSection {
    mode: Option<TlsMode>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    ca: Option<PathBuf>,
    crl: Option<PathBuf>,
    /// The policy file, which defines permissions and quotas. Default: the built-in policy.
    policy: Option<PathBuf>,
    /// The file of access token digests.
    tokens: Option<PathBuf>,
    #[serde(default)]
    jwt: Vec<IssuerSection>,
    /// The age at which a connection stops accepting new calls, with 10 % jitter in either direction. Range: 1m
    /// to 365d. Default: 24h.
    max_connection_age: Option<Spanned<DurationText>>,
}

fn check_cluster(source: &Source<'_>, cluster: &Spanned<String>) -> Result<(), ConfigError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    if !cluster.get_ref().is_empty() && cluster.get_ref().chars().all(is_allowed) {
        return Ok(());
    }
    let message = "must be a name of letters, digits, '-', '.' and '_', the same for all replicas of the cluster";
    Err(source.error_at(cluster, "security.cluster", message))
}

impl SecuritySection {
    /// Returns the name of the cluster with the rules for SPIFFE ids, as [`TlsSettings::cluster`] has them.
    fn cluster_with_rules(&self, source: &Source<'_>) -> Result<String, ConfigError> {
        self.spiffe.iter().try_fold(self.cluster.get_ref().clone(), |cluster, (id, owner)| {
            spiffe::with_rule(&cluster, id, owner.get_ref())
                .map_err(|why| source.error_at(owner, &format!("security.spiffe.{id:?}"), why))
        })
    }

    pub(super) fn check(self, source: &Source<'_>) -> Result<Security, ConfigError> {
        check_cluster(source, &self.cluster)?;
        let cluster = self.cluster_with_rules(source)?;
        let for_all = PortSection { mode: self.mode, cert: self.cert, key: self.key, ca: self.ca, crl: self.crl };
        let port = |name: &str, own: Option<PortSection>| {
            // Certificates for all ports secure those that clients and replicas use. Health checks stay as they are
            // until they have a section, because few probes have certificates.
            let Some(own) = own.or_else(|| (for_all.cert.is_some() && name != "http").then(PortSection::default))
            else {
                return Ok(None);
            };
            let mode = own.mode.or(for_all.mode).unwrap_or_default();
            if mode == TlsMode::Off {
                return Ok(None);
            }
            let file = |key: &str, own: Option<PathBuf>, for_all: &Option<PathBuf>| {
                own.or_else(|| for_all.clone()).ok_or_else(|| {
                    let message = format!("must be set, here or as `security.{key}` for all ports");
                    source.error_for_file(&format!("security.{name}.{key}"), message)
                })
            };
            Ok(Some(TlsSettings {
                cluster: cluster.clone(),
                mode,
                cert: file("cert", own.cert, &for_all.cert)?,
                key: file("key", own.key, &for_all.key)?,
                ca: file("ca", own.ca, &for_all.ca)?,
                crl: own.crl.or_else(|| for_all.crl.clone()),
            }))
        };
        let peer = port("peer", self.peer)?;
        let http = port("http", self.http)?;
        let own = self.client.as_ref().map(|own| {
            let ClientSection { mode, cert, key, ca, crl, .. } = own;
            PortSection { mode: *mode, cert: cert.clone(), key: key.clone(), ca: ca.clone(), crl: crl.clone() }
        });
        let tls = port("client", own)?;
        let section = self.client.unwrap_or_default();
        let age = source.duration(
            "security.client.max_connection_age",
            section.max_connection_age.as_ref(),
            DEFAULT_MAX_CONNECTION_AGE,
            Duration::from_secs(60)..=Duration::from_secs(365 * 24 * 3600),
        )?;
        let jwt = section.jwt.iter().map(|issuer| issuer.check(source)).collect::<Result<Vec<_>, _>>()?.concat();
        if !jwt.is_empty() && section.policy.is_none() {
            let message = "must be set if there is a section [[security.client.jwt]], because an issuer may have \
                           accounts that are not yours: write a policy that names your users (docs/security.md)";
            return Err(source.error_for_file("security.client.policy", message));
        }
        let has_audit = self.audit.is_some();
        let client = tls.map(|tls| ClientSecurity {
            tls: Some(tls),
            policy: section.policy,
            admin_certificate: None,
            tokens: section.tokens,
            jwt,
            max_connection_age: age,
            audit: self.audit,
        });
        if client.is_none() && has_audit {
            let message = "needs certificates for clients, whose calls it records: set security.cert, .key and .ca";
            return Err(source.error_for_file("security.audit", message));
        }
        Ok(Security { peer, client, http })
    }
}

/// Refuses a configuration in which others than this machine reach a port that nothing protects, unless it says that
/// this is meant.
pub(super) fn check_exposure(
    source: &Source<'_>,
    listen: &Addresses,
    failover: Option<&str>,
    security: &Security,
    insecure: bool,
) -> Result<(), ConfigError> {
    let ports = [
        ("client", listen.client.as_str(), security.client.is_some()),
        ("peer", &listen.peer, security.peer.is_some()),
        ("kube", &listen.kube, security.client.is_some()),
        ("failover", failover.unwrap_or_default(), security.client.is_some()),
    ];
    let exposed =
        ports.into_iter().find(|(_, address, secured)| !secured && !address.is_empty() && !is_loopback(address));
    match exposed {
        Some((port, address, _)) if !insecure => Err(source.error_for_file(
            &format!("listen.{port}"),
            format!(
                "{address} is reachable from other machines, and nothing protects this port: add a section [security] \
                 (docs/security.md), or set insecure = true if anyone who can reach the port may control the cluster"
            ),
        )),
        _ => Ok(()),
    }
}

/// Tells whether only this machine reaches an address. A host name other than `localhost` may stand for anything.
pub(super) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}
