//! The callers for whom a front proxy speaks. A kube-apiserver has authenticated them, and names them in headers.

use std::sync::Arc;

use http::HeaderMap;
use tonic::Status;

use super::{Credential, Principal};
use crate::{ports::reasons, replica::write::rules::MAX_PRINCIPAL};

const USER: &str = "x-remote-user";
const GROUP: &str = "x-remote-group";
const CREDENTIAL_ID: &str = "x-remote-extra-authentication.kubernetes.io%2fcredential-id";
const POD: &str = "x-remote-extra-authentication.kubernetes.io%2fpod-uid";

/// Returns the caller that the headers of a front proxy name.
pub(super) fn forwarded_user(prefix: &Arc<str>, headers: &HeaderMap) -> Result<Principal, Status> {
    let invalid = |why: String| reasons::CREDENTIALS_INVALID.status(why);
    let names = |header: &str, kind: &str| -> Result<Vec<Arc<str>>, Status> {
        let name = |value: &http::HeaderValue| match std::str::from_utf8(value.as_bytes()) {
            Ok(name) if !name.is_empty() => Ok(format!("{kind}:{prefix}{name}").into()),
            _ => Err(invalid(format!("the header {header} must be a name in UTF-8"))),
        };
        headers.get_all(header).iter().map(name).collect()
    };
    let Ok([name]) = <[_; 1]>::try_from(names(USER, "user")?) else {
        return Err(invalid(
            "the certificate belongs to a front proxy, so the header X-Remote-User must occur exactly once".into(),
        ));
    };
    if name.len() > MAX_PRINCIPAL {
        return Err(invalid(format!(
            "the name in X-Remote-User and its prefix may have at most {MAX_PRINCIPAL} bytes"
        )));
    }
    let credential = Credential::FrontProxy { prefix_bytes: "user:".len() + prefix.len() };
    Ok(Principal { name, groups: names(GROUP, "group")?.into(), credential, expires_at: None })
}

/// Returns what tells a process from others of the same user behind a front proxy: its pod, or the fingerprint of its
/// certificate. The id of a token does not, because a process gets new ones.
pub(crate) fn process_of(headers: &HeaderMap) -> Option<&str> {
    let text = |name| headers.get(name)?.to_str().ok();
    text(POD).or_else(|| text(CREDENTIAL_ID).filter(|id| id.starts_with("X509SHA256=")))
}

impl Principal {
    /// Returns the beginning of the names of all users behind the same front proxy. `None`: this one is behind none.
    pub(crate) fn front_proxy(&self) -> Option<&str> {
        let Credential::FrontProxy { prefix_bytes } = self.credential else { return None };
        self.name.get(..prefix_bytes)
    }
}
