//! The sections `[[security.client.jwt]]`: issuers of JSON Web Tokens, and the place of their keys.

use std::{fmt, path::PathBuf};

use http::Uri;
use serde::Deserialize;

use super::{
    file::{ConfigError, Source},
    security::is_loopback,
};

/// An issuer of JSON Web Tokens, with one audience. A section with several audiences makes one of these for each.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JwtIssuer {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// The claim `aud` that a token must have.
    pub audience: String,
    /// The issuer's public keys, as a JSON Web Key Set.
    pub jwks: KeySetSource,
    /// The PEM file with the authorities that may sign the certificate of the server with the keys. `None`: those that
    /// the operating system trusts.
    pub jwks_ca: Option<PathBuf>,
    /// The file with the token that the server with the keys asks for. `None`: it asks for none.
    pub jwks_token_file: Option<PathBuf>,
    /// The claim that names the user, or the path to it with dots. Default `sub`.
    #[serde(default = "default_user_claim")]
    pub user: String,
    /// The claim that names the user's groups, or the path to it with dots. Default `groups`.
    #[serde(default = "default_groups_claim")]
    pub groups: String,
    /// The text before the names of its users and groups, which tells them from those of others.
    pub prefix: String,
}

/// A section as the file has it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerSection {
    /// The `iss` claim of this issuer's tokens. Required.
    issuer: String,
    /// The accepted `aud` claim, or a list of accepted values. Required.
    audience: Audiences,
    /// The path or URL of the issuer's JSON Web Key Set. Required.
    jwks: KeySetSource,
    /// The CA file that verifies the server at the `jwks` URL. Default: the system trust store.
    jwks_ca: Option<PathBuf>,
    /// A file containing the bearer token to send to the `jwks` URL.
    jwks_token_file: Option<PathBuf>,
    /// The claim that contains the user name. Default: "sub".
    #[serde(default = "default_user_claim")]
    user: String,
    /// The claim that contains the user's groups. Default: "groups".
    #[serde(default = "default_groups_claim")]
    groups: String,
    /// The prefix added to user and group names from this issuer, such as "sso:". Required.
    prefix: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "must be a quoted string, or a list of strings")]
enum Audiences {
    One(String),
    Several(Vec<String>),
}

fn default_user_claim() -> String {
    "sub".to_owned()
}

fn default_groups_claim() -> String {
    "groups".to_owned()
}

/// The place of a key set.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum KeySetSource {
    /// A file, which somebody else keeps current.
    File(PathBuf),
    /// An address from which the replica fetches the keys.
    Url(KeySetUrl),
}

/// The address of a key set: `https`, or `http` on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySetUrl(Uri);

impl TryFrom<String> for KeySetSource {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if !text.contains("://") {
            return Ok(Self::File(text.into()));
        }
        let url: Uri = text.parse().map_err(|error| format!("{text:?} is not a URL: {error}"))?;
        let (host, authority) = (url.host().unwrap_or_default(), url.authority().map_or("", |all| all.as_str()));
        if host.is_empty() || authority.contains('@') {
            return Err(format!("{text:?} must have a host name and no user name"));
        }
        if authority != host && url.port_u16().is_none() {
            return Err(format!("{text:?} must have a port from 1 to 65535, or none"));
        }
        let url = KeySetUrl(url);
        match url.0.scheme_str() {
            Some("https") => Ok(Self::Url(url)),
            Some("http") if is_loopback(&url.address()) => Ok(Self::Url(url)),
            // Whoever changed the answer on its way could sign tokens for every user.
            Some("http") => Err(format!("{text:?} must start with https://, because it is on another machine")),
            _ => Err(format!("{text:?} must be a file, or start with https://")),
        }
    }
}

impl fmt::Display for KeySetSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Url(url) => url.0.fmt(f),
        }
    }
}

impl KeySetUrl {
    /// Tells whether the connection is encrypted.
    pub(crate) fn is_https(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// Returns the host, as a certificate names it.
    pub(crate) fn host(&self) -> &str {
        self.0.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']')
    }

    /// Returns the host and the port, as they are in the URL.
    pub(crate) fn authority(&self) -> &str {
        self.0.authority().map_or("", |authority| authority.as_str())
    }

    /// Returns the address to connect to.
    pub(crate) fn address(&self) -> String {
        let port = self.0.port_u16().unwrap_or(if self.is_https() { 443 } else { 80 });
        format!("{}:{port}", self.0.host().unwrap_or_default())
    }

    /// Returns the path and the query.
    pub(crate) fn path(&self) -> &str {
        self.0.path_and_query().map_or("/", |path| path.as_str())
    }
}

impl IssuerSection {
    /// Returns the issuer once for each of its audiences.
    pub(super) fn check(&self, source: &Source<'_>) -> Result<Vec<JwtIssuer>, ConfigError> {
        let refuse = |key: &str, why: &str| {
            Err(source.error_for_file(&format!("security.client.jwt.{key}"), format!("{why} (issuer {})", self.issuer)))
        };
        let is_https = matches!(&self.jwks, KeySetSource::Url(url) if url.is_https());
        if self.jwks_ca.is_some() && !is_https {
            return refuse("jwks_ca", "has no effect, because jwks does not start with https://");
        }
        if self.jwks_token_file.is_some() && matches!(self.jwks, KeySetSource::File(_)) {
            return refuse("jwks_token_file", "has no effect, because jwks is a file");
        }
        let audiences = match &self.audience {
            Audiences::One(audience) => std::slice::from_ref(audience),
            Audiences::Several(none) if none.is_empty() => {
                return refuse("audience", "must name at least one audience");
            }
            Audiences::Several(audiences) => audiences,
        };
        let Some(prefix) = &self.prefix else {
            return refuse(
                "prefix",
                "must be set, as in prefix = \"sso:\", so that an account named admin at the issuer is not your \
                 user:admin; the policy then names it user:sso:admin",
            );
        };
        let issuer = |audience: &String| JwtIssuer {
            issuer: self.issuer.clone(),
            audience: audience.clone(),
            jwks: self.jwks.clone(),
            jwks_ca: self.jwks_ca.clone(),
            jwks_token_file: self.jwks_token_file.clone(),
            user: self.user.clone(),
            groups: self.groups.clone(),
            prefix: prefix.clone(),
        };
        Ok(audiences.iter().map(issuer).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Settings;

    fn source(text: &str) -> Result<KeySetSource, String> {
        KeySetSource::try_from(text.to_owned())
    }

    #[test]
    fn keys_come_from_files_and_over_https_and_from_this_machine() {
        assert_eq!(source("/etc/jwks.json"), Ok(KeySetSource::File("/etc/jwks.json".into())));
        for (text, address, host, path) in [
            ("https://id.example.net/keys?v=2", "id.example.net:443", "id.example.net", "/keys?v=2"),
            ("https://[2001:db8::1]:8443", "[2001:db8::1]:8443", "2001:db8::1", "/"),
            ("http://127.0.0.1:8080/keys", "127.0.0.1:8080", "127.0.0.1", "/keys"),
            ("http://[::1]/keys", "[::1]:80", "::1", "/keys"),
            ("http://localhost/keys", "localhost:80", "localhost", "/keys"),
        ] {
            let Ok(KeySetSource::Url(url)) = source(text) else { panic!("{text}") };
            assert_eq!((&*url.address(), url.host(), url.path()), (address, host, path), "{text}");
        }
    }

    #[test]
    fn every_other_place_is_refused_with_the_reason() {
        for (text, expected) in [
            ("http://id.example.net/keys", "must start with https://"),
            ("http://127.0.0.1.example.net/keys", "must start with https://"),
            ("http://localhost@id.example.net/keys", "no user name"),
            ("ftp://id.example.net/keys", "must be a file, or start with https://"),
            ("https:///keys", "is not a URL"),
            ("https://id.example.net:x/keys", "must have a port"),
        ] {
            let error = source(text).expect_err(text);
            assert!(error.contains(expected), "{error}");
        }
    }
    #[test]
    fn mistake_in_a_section_is_named_with_its_place() {
        let parse = |lines: &str| {
            let section = "[security]\ncluster = \"prod\"\ncert = \"c\"\nkey = \"k\"\nca = \"a\"\ncrl = \"r\"";
            let issuer = "client.policy = 'p'\n[[security.client.jwt]]\nissuer = \"i\"\naudience = \"tenure\"";
            let text =
                format!("node_id = 1\ndata_dir = \"d\"\n{section}\n{issuer}\n{lines}\n[security.http]\ncrl = \"own\"");
            Settings::parse(&text, Path::new("x.toml")).map(|settings| settings.config.security)
        };
        let correct = "jwks = 'https://i/keys'\njwks_ca = 'a'\njwks_token_file = 't'\nprefix = 'i:'";
        let security = parse(correct).expect("correct");
        let lists = [security.peer, security.client.and_then(|client| client.tls), security.http];
        let lists = lists.map(|port| port.and_then(|port| port.crl).expect("each port has a list"));
        assert_eq!(lists, ["r", "r", "own"].map(PathBuf::from));
        for (lines, expected) in [
            (
                "jwks = \"http://i/keys\"",
                "x.toml, line 13, `security.client.jwt.jwks`: \"http://i/keys\" must start with",
            ),
            ("jwks = 'f'", "`security.client.jwt.prefix`: must be set"),
            ("jwks = \"f\"\njwks_ca = \"a\"", "`security.client.jwt.jwks_ca`: has no effect"),
            ("jwks = \"http://localhost\"\njwks_ca = \"a\"", "`security.client.jwt.jwks_ca`: has no effect"),
            ("jwks = \"f\"\njwks_token_file = \"t\"", "`security.client.jwt.jwks_token_file`: has no effect"),
        ] {
            let error = parse(lines).expect_err(lines).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
