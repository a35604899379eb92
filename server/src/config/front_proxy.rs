//! The section `[security.front_proxy]`: the kube-apiservers that pass requests on, and say who has sent them.

use std::path::PathBuf;

use serde::Deserialize;
use toml::Spanned;

use super::file::{ConfigError, Source};

/// The common name that kubeadm gives the certificate of the front proxy.
const KUBEADM_NAME: &str = "front-proxy-client";
const DEFAULT_PREFIX: &str = "kubernetes:";
const MAX_PREFIX: usize = 32;

/// The certificates whose owners may speak for others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrontProxy {
    /// The PEM file with the authorities that sign them.
    pub(crate) ca: PathBuf,
    /// The common names that they may have.
    pub(crate) names: Vec<String>,
    /// The text before the names of the users and groups for which they speak. It is not empty.
    pub(crate) prefix: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FrontProxySection {
    /// The CA file that verifies the kube-apiserver's front proxy certificate. Required.
    ca: PathBuf,
    /// The allowed common names of the front proxy certificate. Default: `["front-proxy-client"]`.
    names: Option<Spanned<Vec<String>>>,
    /// The prefix added to proxied user and group names. It must end in a colon, and can be up to 32 bytes long.
    /// Default: "kubernetes:".
    prefix: Option<Spanned<String>>,
}

impl FrontProxySection {
    pub(super) fn check(self, source: &Source<'_>, has_certificates: bool) -> Result<FrontProxy, ConfigError> {
        if !has_certificates {
            let message = "needs certificates for clients: set security.cert, .key and .ca";
            return Err(source.error_for_file("security.front_proxy", message));
        }
        let lacks_a_name = |names: &&Spanned<Vec<String>>| names.get_ref().iter().min().is_none_or(String::is_empty);
        if let Some(names) = self.names.as_ref().filter(lacks_a_name) {
            let message =
                "must list the common name of the kube-apiserver's --proxy-client-cert-file, and no empty name";
            return Err(source.error_at(names, "security.front_proxy.names", message));
        }
        let is_usable = |prefix: &str| prefix.ends_with(':') && (2..=MAX_PREFIX).contains(&prefix.len());
        if let Some(prefix) = self.prefix.as_ref().filter(|prefix| !is_usable(prefix.get_ref())) {
            let message = format!(
                "must be a word of less than {MAX_PREFIX} bytes and a colon, such as \"{DEFAULT_PREFIX}\", so that \
                 Kubernetes user names cannot collide with Tenure user names"
            );
            return Err(source.error_at(prefix, "security.front_proxy.prefix", message));
        }
        Ok(FrontProxy {
            ca: self.ca,
            names: self.names.map_or_else(|| vec![KUBEADM_NAME.to_owned()], Spanned::into_inner),
            prefix: self.prefix.map_or_else(|| DEFAULT_PREFIX.to_owned(), Spanned::into_inner),
        })
    }
}
