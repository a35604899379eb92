//! The name of the manager that a write counts for.

use serde_json::json;

use crate::{Failure, Reason};

/// The bytes that the name of a manager may have, as in Kubernetes.
const MAX_BYTES: usize = 128;

/// Returns the manager of a write: the query parameter `fieldManager`, or else the beginning of the `User-Agent`.
///
/// `options` is the kind of the request's options, for example `PatchOptions`, which errors name.
///
/// # Errors
/// Returns the error of Kubernetes for a parameter that is too long or cannot be printed.
pub fn manager(options: &str, field_manager: Option<&str>, user_agent: Option<&str>) -> Result<String, Failure> {
    match field_manager {
        Some(name) if !name.is_empty() => checked(options, name),
        _ => Ok(from_user_agent(user_agent.unwrap_or_default())),
    }
}

/// Returns the manager of a server-side apply, which must be given as the query parameter `fieldManager`.
///
/// # Errors
/// Returns the error of Kubernetes for a parameter that is missing, too long or cannot be printed.
pub fn applying_manager(field_manager: Option<&str>) -> Result<String, Failure> {
    match field_manager.unwrap_or_default() {
        "" => Err(invalid("PatchOptions", "FieldValueRequired", "Required value: is required for apply patch")),
        name => checked("PatchOptions", name),
    }
}

fn checked(options: &str, name: &str) -> Result<String, Failure> {
    if name.len() > MAX_BYTES {
        let problem = format!("Too long: may not be more than {MAX_BYTES} bytes");
        return Err(invalid(options, "FieldValueTooLong", &problem));
    }
    if let Some((position, character)) = name.char_indices().find(|(_, character)| !is_printable(*character)) {
        let code = u32::from(character);
        let problem = format!("Invalid value: {name:?}: invalid character U+{code:04X} (at position {position})");
        return Err(invalid(options, "FieldValueInvalid", &problem));
    }
    Ok(name.to_owned())
}

fn invalid(options: &str, reason: &str, problem: &str) -> Failure {
    let message = format!("{options}.meta.k8s.io \"\" is invalid: fieldManager: {problem}");
    Failure::new(422, Reason::Invalid, message)
        .with("group", "meta.k8s.io")
        .with("kind", options)
        .with("causes", json!([{ "reason": reason, "message": problem, "field": "fieldManager" }]))
}

fn from_user_agent(user_agent: &str) -> String {
    let mut name = String::new();
    for character in user_agent.split('/').next().unwrap_or_default().chars().filter(|c| is_printable(*c)) {
        if name.len() + character.len_utf8() > MAX_BYTES {
            break;
        }
        name.push(character);
    }
    if name.is_empty() { "unknown".to_owned() } else { name }
}

fn is_printable(character: char) -> bool {
    character == ' ' || !(character.is_control() || character.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manager_is_the_parameter_or_the_beginning_of_the_user_agent() {
        let manager = |parameter, agent| manager("CreateOptions", parameter, agent).unwrap();
        assert_eq!(manager(Some("me"), Some("kubectl/v1.37 (linux)")), "me");
        assert_eq!(manager(Some(""), Some("kubectl/v1.37 (linux)")), "kubectl");
        assert_eq!(manager(None, Some("my\tprogram 1")), "myprogram 1");
        assert_eq!(manager(None, Some("/v1")), "unknown");
        assert_eq!(manager(None, None), "unknown");
        assert_eq!(manager(None, Some(&"ä".repeat(100))), "ä".repeat(64));
    }

    #[test]
    fn parameter_for_the_manager_has_at_most_128_printable_bytes() {
        assert!(manager("UpdateOptions", Some(&"a".repeat(128)), None).is_ok());
        let failure = manager("UpdateOptions", Some(&"a".repeat(129)), None).unwrap_err();
        assert_eq!(
            failure.status(),
            json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                "message": "UpdateOptions.meta.k8s.io \"\" is invalid: \
                    fieldManager: Too long: may not be more than 128 bytes",
                "reason": "Invalid",
                "details": {
                    "group": "meta.k8s.io", "kind": "UpdateOptions",
                    "causes": [{
                        "reason": "FieldValueTooLong", "message": "Too long: may not be more than 128 bytes",
                        "field": "fieldManager",
                    }],
                },
                "code": 422,
            })
        );
        let failure = manager("UpdateOptions", Some("a\nb"), None).unwrap_err();
        assert!(failure.message.ends_with("invalid character U+000A (at position 1)"), "{}", failure.message);
    }

    #[test]
    fn server_side_apply_needs_a_manager() {
        let failure = applying_manager(None).unwrap_err();
        assert_eq!(
            failure.message,
            "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch"
        );
        assert_eq!(applying_manager(Some("me")).unwrap(), "me");
    }
}
