//! The query parameters of requests, with the errors of Kubernetes for those that it refuses.

use std::time::Duration;

use crate::{
    Cause, Failure, Reason,
    errors::{self, Options},
    object::FieldValidation,
};

/// The parameters of one request, in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Query(Vec<(String, String)>);

/// The version of the leases that a read asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    /// The newest one.
    Newest,
    /// The version that this replica has.
    Any,
    /// A version that has at least this revision.
    AtLeast(u64),
    /// The version with exactly this revision.
    Exactly(u64),
}

impl Query {
    /// Parses the query of a URI.
    pub(super) fn parse(query: Option<&str>) -> Self {
        Self(form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect())
    }

    /// Returns the first value of a parameter. An empty value counts as none, as in Kubernetes.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.raw(name).filter(|value| !value.is_empty())
    }

    fn raw(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Tells whether a parameter is switched on. Kubernetes takes every value but `false` and `0` as true, even none.
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.flag(name) == Some(true)
    }

    /// Returns the value of a switch, or `None` if it is not given.
    fn flag(&self, name: &str) -> Option<bool> {
        self.raw(name).map(|value| !value.eq_ignore_ascii_case("false") && value != "0")
    }

    /// Returns the number in a parameter.
    fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let invalid = |_| Failure::new(400, Reason::BadRequest, format!("{name}: \"{value}\" is not a number"));
        value.parse().map(Some).map_err(invalid)
    }

    /// Tells whether a write is only tried.
    pub(super) fn dry_run(&self, options: Options) -> Result<bool, Failure> {
        let values: Vec<&str> =
            self.0.iter().filter(|(name, value)| name == "dryRun" && !value.is_empty()).map(|(_, v)| &**v).collect();
        errors::dry_run(options, &values)
    }

    /// Returns what is done about unknown and duplicate fields.
    pub(super) fn field_validation(&self, options: Options) -> Result<FieldValidation, Failure> {
        match self.get("fieldValidation") {
            None => Ok(FieldValidation::default()),
            Some("Ignore") => Ok(FieldValidation::Ignore),
            Some("Warn") => Ok(FieldValidation::Warn),
            Some("Strict") => Ok(FieldValidation::Strict),
            Some(other) => Err(options.invalid(&[Cause {
                reason: "FieldValueNotSupported",
                message: format!(
                    "Unsupported value: {other:?}: supported values: \"\", \"Ignore\", \"Strict\", \"Warn\""
                ),
                field: "fieldValidation".to_owned(),
            }])),
        }
    }

    /// Returns the greatest number of leases in an answer, or `None` if there is no limit.
    pub(super) fn limit(&self) -> Result<Option<usize>, Failure> {
        let limit: Option<i64> = self.number("limit")?;
        Ok(limit.and_then(|limit| usize::try_from(limit).ok()).filter(|limit| *limit > 0))
    }

    /// Returns the time after which a watch ends, if the client wants one.
    pub(super) fn timeout(&self) -> Result<Option<Duration>, Failure> {
        let seconds: Option<i64> = self.number("timeoutSeconds")?;
        Ok(seconds.and_then(|seconds| u64::try_from(seconds).ok()).filter(|n| *n > 0).map(Duration::from_secs))
    }

    /// Returns the resource version, which is `None` if it is not given.
    ///
    /// # Errors
    /// Returns an error with the given code if it is no number. Kubernetes has different ones.
    pub(super) fn resource_version(&self, code: u16) -> Result<Option<u64>, Failure> {
        self.get("resourceVersion").map(|text| errors::parse_version(text, code)).transpose()
    }

    /// Returns the version that a list asks for.
    pub(super) fn version_of_list(&self) -> Result<Version, Failure> {
        if self.raw("sendInitialEvents").is_some() {
            let forbidden = |field: &str| forbidden(field, "sendInitialEvents is forbidden for list");
            return Err(Options::List.invalid(&[forbidden("sendInitialEvents")]));
        }
        let version = self.resource_version(400)?;
        match (self.get("resourceVersionMatch"), version) {
            (None, None) => Ok(Version::Newest),
            (None | Some("NotOlderThan"), Some(0)) => Ok(Version::Any),
            (None | Some("NotOlderThan"), Some(revision)) => Ok(Version::AtLeast(revision)),
            (Some("Exact"), Some(revision)) if revision > 0 => Ok(Version::Exactly(revision)),
            (Some("Exact"), Some(_)) => Err(Options::List.invalid(&[forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch \"Exact\" is forbidden for resourceVersion \"0\"",
            )])),
            (Some("Exact" | "NotOlderThan"), None) => Err(Options::List.invalid(&[forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden unless resourceVersion is provided",
            )])),
            (Some(other), _) => Err(unknown_match(other)),
        }
    }

    /// Tells whether a watch begins with the leases that exist. `None`: the client leaves it to the resource version.
    pub(super) fn initial_events(&self) -> Result<Option<bool>, Failure> {
        let wanted = self.flag("sendInitialEvents");
        let causes = match (self.get("resourceVersionMatch"), wanted) {
            (None, None) | (Some("NotOlderThan"), Some(_)) => return Ok(wanted),
            (Some("Exact") | None, Some(_)) => forbidden(
                "resourceVersionMatch",
                "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ),
            (Some("Exact" | "NotOlderThan"), None) => forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            ),
            (Some(other), _) => return Err(unknown_match(other)),
        };
        Err(Options::List.invalid(&[causes]))
    }
}

fn forbidden(field: &str, message: &str) -> Cause {
    Cause { reason: "FieldValueForbidden", message: format!("Forbidden: {message}"), field: field.to_owned() }
}

fn unknown_match(value: &str) -> Failure {
    Options::List.invalid(&[Cause {
        reason: "FieldValueNotSupported",
        message: format!("Unsupported value: {value:?}: supported values: \"Exact\", \"NotOlderThan\", \"\""),
        field: "resourceVersionMatch".to_owned(),
    }])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::parse(Some(text))
    }

    #[test]
    fn switches_are_on_unless_they_are_false_or_0() {
        for (text, expected) in [
            ("watch", true),
            ("watch=", true),
            ("watch=1", true),
            ("watch=yes", true),
            ("watch=False", false),
            ("watch=0", false),
            ("", false),
        ] {
            assert_eq!(query(text).is_on("watch"), expected, "{text}");
        }
    }

    #[test]
    fn limits_of_less_than_one_are_no_limits() {
        for (text, expected) in [("limit=2", Some(2)), ("limit=0", None), ("limit=-1", None), ("limit=", None)] {
            assert_eq!(query(text).limit(), Ok(expected), "{text}");
        }
        assert_eq!(query("limit=x").limit().map_err(|error| error.code), Err(400));
    }

    #[test]
    fn version_of_a_list_follows_from_two_parameters() {
        for (text, expected) in [
            ("", Ok(Version::Newest)),
            ("resourceVersion=0", Ok(Version::Any)),
            ("resourceVersion=7", Ok(Version::AtLeast(7))),
            ("resourceVersion=7&resourceVersionMatch=NotOlderThan", Ok(Version::AtLeast(7))),
            ("resourceVersion=7&resourceVersionMatch=Exact", Ok(Version::Exactly(7))),
            ("resourceVersion=0&resourceVersionMatch=Exact", Err(422)),
            ("resourceVersionMatch=Exact", Err(422)),
            ("resourceVersion=7&resourceVersionMatch=Some", Err(422)),
            ("resourceVersion=abc", Err(400)),
            ("resourceVersion=-1", Err(400)),
            ("sendInitialEvents=true&resourceVersionMatch=NotOlderThan", Err(422)),
        ] {
            assert_eq!(query(text).version_of_list().map_err(|error| error.code), expected, "{text}");
        }
    }

    #[test]
    fn initial_events_need_the_match_not_older_than() {
        for (text, expected) in [
            ("", Ok(None)),
            ("sendInitialEvents=true&resourceVersionMatch=NotOlderThan", Ok(Some(true))),
            ("sendInitialEvents=false&resourceVersionMatch=NotOlderThan", Ok(Some(false))),
            ("sendInitialEvents=true", Err(422)),
            ("sendInitialEvents=true&resourceVersionMatch=Exact", Err(422)),
            ("resourceVersionMatch=NotOlderThan", Err(422)),
        ] {
            assert_eq!(query(text).initial_events().map_err(|error| error.code), expected, "{text}");
        }
    }
}
