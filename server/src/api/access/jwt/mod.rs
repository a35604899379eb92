//! JSON Web Tokens, as identity providers and Kubernetes issue them.
//!
//! Only signatures with public keys count. A signature with a shared secret (HS256) is never accepted, because whoever
//! can read the public key could make one.

mod claims;
mod keys;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    fmt,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use jsonwebtoken::{
    AlgorithmFamily, Header, Validation, dangerous::insecure_decode_claims, decode, decode_header, errors::ErrorKind,
};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

pub(super) use self::keys::read_keys;
use self::{claims::Claims, keys::Key};
use super::Principal;
use crate::{
    config::{JwtIssuer, KeySetSource},
    storage::reload::{FileError, InFile as _},
};

/// The difference between the clocks of an issuer and a replica that is tolerated, in seconds.
const LEEWAY: u64 = 30;
/// The greatest number of tokens whose signatures are not checked again.
const MAX_VERIFIED: usize = 10_000;
/// The greatest length of a token. Longer ones do not fit into the headers of a call.
const MAX_BYTES: usize = 16 << 10;
/// The greatest number of characters of a claim that an error repeats.
const MAX_QUOTED_CHARS: usize = 200;

/// Quotes a claim of a token whose signature was not verified.
fn quoted(claim: Option<&Value>) -> String {
    let text = claim.map_or_else(|| "none".to_owned(), Value::to_string);
    tenure_text::escape::shown(&text.chars().take(MAX_QUOTED_CHARS).collect::<String>()).into_owned()
}

/// The issuers with their keys, and the tokens that were verified with them.
#[derive(Debug, Default)]
pub(super) struct Issuers {
    issuers: Vec<Issuer>,
    verified: Mutex<HashMap<[u8; 32], (Principal, u64)>>,
}

struct Issuer {
    settings: JwtIssuer,
    /// The keys. There are none before they were fetched.
    keys: Vec<Key>,
    has_key_set: bool,
    /// Whether a token without the claim for groups was logged.
    has_warned: AtomicBool,
}

impl fmt::Debug for Issuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Issuer({})", self.settings.issuer)
    }
}

/// The reason why a token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Invalid(String),
    /// The token expired so many seconds ago.
    Expired(u64),
    UnknownKey(UnknownKey),
}

/// The key of a token, which is not among those of its issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UnknownKey {
    /// The digest of its id, or of the token if that names no new id.
    pub(super) digest: [u8; 32],
    /// True if the issuer has a key with this id, so that the signature may simply be wrong.
    pub(super) has_known_id: bool,
    /// The places in the configuration of the sections that might accept the token with other keys.
    pub(super) issuers: Vec<usize>,
}

impl Issuers {
    /// Reads the key sets of the issuers. An issuer without one has not been reached yet.
    ///
    /// # Errors
    /// Returns what is wrong with a key set.
    pub(super) fn new<'a>(issuers: impl Iterator<Item = (&'a JwtIssuer, Option<&'a str>)>) -> Result<Self, FileError> {
        let issuer = |(settings, key_set): (&JwtIssuer, Option<&str>)| {
            let keys = key_set.map(|text| read_keys(text, &settings.jwks)).transpose();
            let keys = keys.in_file(Path::new(&settings.jwks.to_string()))?.unwrap_or_default();
            let has_key_set = key_set.is_some();
            Ok(Issuer { settings: settings.clone(), keys, has_key_set, has_warned: AtomicBool::default() })
        };
        Ok(Self { issuers: issuers.map(issuer).collect::<Result<_, _>>()?, verified: Mutex::default() })
    }

    pub(super) fn warn_of_useless_key_sets(&self) {
        for issuer in self.issuers.iter().filter(|issuer| issuer.has_key_set && issuer.keys.is_empty()) {
            tracing::warn!("{} has no key that can verify a token: it needs {}", issuer.settings.jwks, keys::WANTED);
        }
    }

    /// Returns the owner of a token. `now` is in seconds since 1970.
    pub(super) fn verify(&self, token: &str, now: u64) -> Result<Principal, Refusal> {
        let digest = Sha256::digest(token).into();
        let known = self.verified.lock().get(&digest).cloned();
        let (principal, not_before) = match known {
            Some(known) => known,
            None => {
                let verified = self.verify_signature(token)?;
                let mut all = self.verified.lock();
                if all.len() >= MAX_VERIFIED {
                    all.clear();
                }
                all.insert(digest, verified.clone());
                verified
            }
        };
        let expires_at = principal.expires_at.unwrap_or_default();
        if now >= expires_at.saturating_add(LEEWAY) {
            return Err(Refusal::Expired(now - expires_at));
        }
        if now + LEEWAY < not_before {
            return Err(Refusal::Invalid(format!("the token is not valid for another {} s", not_before - now)));
        }
        Ok(principal)
    }

    /// Returns the owner of a token, and the time from which it is valid.
    fn verify_signature(&self, token: &str) -> Result<(Principal, u64), Refusal> {
        let invalid = |why: &str| Refusal::Invalid(why.to_owned());
        if self.issuers.is_empty() || token.len() > MAX_BYTES {
            return Err(invalid("unknown token"));
        }
        let claimed: Claims =
            insecure_decode_claims(token).map_err(|_| invalid("the token is neither listed here nor a JWT"))?;
        let header = decode_header(token).ok().filter(|header| header.alg.family() != AlgorithmFamily::Hmac);
        let header = header.ok_or_else(|| {
            invalid("the token is not signed with ES256, ES384, EdDSA, RS256, RS384, RS512, PS256, PS384 or PS512")
        })?;
        let name = claimed.get("iss").and_then(Value::as_str);
        let mut sections =
            self.issuers.iter().enumerate().filter(|(_, it)| Some(&*it.settings.issuer) == name).peekable();
        sections.peek().ok_or_else(|| {
            invalid(&format!("the token's issuer is not accepted (iss: {})", quoted(claimed.get("iss"))))
        })?;
        let audiences =
            claims::texts(&claimed, "aud").ok_or_else(|| invalid("the token has no audience (claim aud)"))?;
        let (mut refusal, mut issuers) = (None, Vec::new());
        for (place, issuer) in sections.filter(|(_, it)| audiences.contains(&&*it.settings.audience)) {
            match issuer.verify(token, &header) {
                Some(Ok(verified)) => return Ok(verified),
                Some(Err(why)) => refusal = refusal.or(Some(why)),
                None => issuers.push(place),
            }
        }
        if issuers.is_empty() {
            return Err(Refusal::Invalid(refusal.unwrap_or_else(|| {
                format!("the token's audience is not accepted (aud: {})", quoted(claimed.get("aud")))
            })));
        }
        // An id that is in use for another key does not tell this one from the next.
        let mut keys = issuers.iter().flat_map(|index| &self.issuers[*index].keys);
        let has_known_id = header.kid.is_some() && keys.any(|key| key.id == header.kid);
        let new_id = header.kid.as_deref().filter(|_| !has_known_id);
        let digest = Sha256::digest(new_id.unwrap_or(token)).into();
        Err(Refusal::UnknownKey(UnknownKey { digest, has_known_id, issuers }))
    }
}

impl Issuer {
    /// Returns the owner of a token and the time from which it is valid, or why it is refused. `None`: its key is not
    /// among those of the issuer.
    fn verify(&self, token: &str, header: &Header) -> Option<Result<(Principal, u64), String>> {
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[&self.settings.audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        // The caller compares the times with the replica's own clock.
        validation.validate_exp = false;
        let mut refusal = None;
        for key in self.keys.iter().filter(|key| key.id.is_none() || header.kid.is_none() || key.id == header.kid) {
            let decoded = key.algorithms.contains(&header.alg).then(|| decode(token, &key.public, &validation));
            let why = match decoded {
                Some(Ok(verified)) => return Some(self.principal(&verified.claims)),
                Some(Err(error)) if *error.kind() == ErrorKind::InvalidSignature => {
                    "its signature is invalid".to_owned()
                }
                Some(Err(error)) => return Some(Err(format!("the token is not accepted: {error}"))),
                None => format!("its key is not for {:?}", header.alg),
            };
            // A wrong signature is the only sign of a new key without an id, or with the id of its predecessor.
            if key.id.is_some() && key.id == header.kid && matches!(self.settings.jwks, KeySetSource::File(_)) {
                refusal = Some(Err(format!("the token is not accepted: {why}")));
            }
        }
        refusal
    }

    fn principal(&self, claims: &Claims) -> Result<(Principal, u64), String> {
        let JwtIssuer { issuer, groups, .. } = &self.settings;
        // Many issuers have no groups, so the default name may be missing. Entra ID refers to groups that are too many.
        let is_expected = groups != "groups" || claims.contains_key("groups") || claims.contains_key("_claim_names");
        if is_expected && claims::texts(claims, groups).is_none() && !self.has_warned.swap(true, Ordering::Relaxed) {
            let has = claims.keys().collect::<Vec<_>>();
            tracing::warn!(
                issuer,
                groups,
                ?has,
                "a token's groups claim is neither a string nor a list, so its user has no groups"
            );
        }
        claims::principal(claims, &self.settings)
    }
}
