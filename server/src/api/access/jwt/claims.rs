//! The user and the groups that the claims of a verified token name.

use std::sync::Arc;

use serde_json::{Map, Value};

use crate::{
    api::access::{Credential, Principal},
    config::JwtIssuer,
    replica::write::rules::MAX_PRINCIPAL,
};

/// The claims of a token.
pub(super) type Claims = Map<String, Value>;

/// Finds a claim by its name, or else by a path with dots. Names may have dots themselves, as those of Auth0 and of
/// Kubernetes do, so the longest name that is there comes first.
fn find<'a>(claims: &'a Claims, path: &str) -> Option<&'a Value> {
    let inside = |(dot, _)| find(claims.get(&path[..dot])?.as_object()?, &path[dot + 1..]);
    claims.get(path).or_else(|| path.rmatch_indices('.').find_map(inside))
}

/// Returns the texts of a claim that has one or a list. `None`: there is no such claim.
pub(super) fn texts<'a>(claims: &'a Claims, path: &str) -> Option<Vec<&'a str>> {
    match find(claims, path)? {
        Value::String(text) => Some(vec![text]),
        Value::Array(all) => Some(all.iter().filter_map(Value::as_str).collect()),
        _ => None,
    }
}

/// Refuses a token whose issuer says that nobody has verified the claim that names the user (OpenID Connect Core, 5.1).
fn check_verified(claims: &Claims, user: &str) -> Result<(), String> {
    let beside = format!("{user}_verified");
    for name in [Some(&*beside), user.ends_with("email").then_some("email_verified")].into_iter().flatten() {
        match find(claims, name) {
            None | Some(Value::Bool(true)) => {}
            // Cognito and Apple write it as text.
            Some(Value::String(text)) if text.eq_ignore_ascii_case("true") => {}
            Some(_) => return Err(format!("the token's {name} is not true: verify your {user} at the issuer")),
        }
    }
    Ok(())
}

/// Returns the owner of a token, and the time from which it is valid.
pub(super) fn principal(claims: &Claims, settings: &JwtIssuer) -> Result<(Principal, u64), String> {
    let JwtIssuer { user, groups, prefix, .. } = settings;
    let name = find(claims, user).and_then(Value::as_str).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| format!("the token has no claim {user} that names its user"))?;
    check_verified(claims, user)?;
    let name = format!("user:{prefix}{name}");
    if name.len() > MAX_PRINCIPAL || name.chars().any(char::is_control) {
        return Err(format!("the user of the token has more than {MAX_PRINCIPAL} bytes, or control characters"));
    }
    let seconds = |claim: &str| claims.get(claim).and_then(Value::as_f64).map(|seconds| seconds as u64);
    let expires_at = Some(seconds("exp").ok_or("the token has no claim exp")?);
    let groups = texts(claims, groups).unwrap_or_default();
    let groups = groups.into_iter().map(|group| Arc::from(format!("group:{prefix}{group}"))).collect();
    let principal = Principal { name: name.into(), groups, credential: Credential::Jwt, expires_at };
    Ok((principal, seconds("nbf").unwrap_or_default()))
}
