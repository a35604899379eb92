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

/// Rejects a token whose issuer has not verified the claim that names the user (OpenID Connect Core, 5.1). Many issuers
/// let an account choose any email address, so an address counts as verified only if the token says so.
fn check_verified(claims: &Claims, user: &str) -> Result<(), String> {
    let (beside, is_address) = (format!("{user}_verified"), user.ends_with("email"));
    let names = [Some(&*beside), is_address.then_some("email_verified")];
    let marks: Vec<_> = names.into_iter().flatten().filter_map(|name| Some((name, find(claims, name)?))).collect();
    if is_address && marks.is_empty() {
        return Err(format!(
            "the token has no claim email_verified, so its {user} cannot name the user: have the issuer send that \
             claim, or set security.client.jwt.user to another claim, such as sub"
        ));
    }
    // Cognito and Apple write it as text.
    let is_true = |mark: &Value| mark == true || mark.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"));
    match marks.into_iter().find(|(_, mark)| !is_true(mark)) {
        Some((name, _)) => Err(format!("the token's {name} is not true: verify your {user} at the issuer")),
        None => Ok(()),
    }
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
