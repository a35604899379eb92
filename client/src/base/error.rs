//! The error of all calls, split by what the caller may conclude from it. This is the only file that looks into a
//! `tonic::Status`.
//!
//! **Invariant**: an outcome is unknown, unless a replica said that the call was not applied, or the call was never
//! sent.

use std::{collections::BTreeMap, error::Error as _, fmt, io, time::Duration};

use tenure_proto::v1::DataError;
use tonic::{ConnectError, Status, TimeoutExpired};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::base::{
    cause::{Cause, NO_TOKEN, REQUIRES_TLS},
    code::Code,
    convert,
    outage::{PORT_ADVICE, is_wrong_setting},
};

/// The error that a call returns.
///
/// The variant shows whether the request may have taken effect, [`Error::reason`] identifies the cause, and the message
/// says what to do.
#[non_exhaustive]
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The cluster rejected the request, and nothing changed. A retry gets the same response until something else
    /// changes.
    #[error("{0}")]
    Refused(Box<Failure>),
    /// Nothing changed, and it is safe to retry. The client has already tried all endpoints until the request timeout.
    #[error("{lead}{0}; nothing was changed, so it is safe to try again", lead = Lead(.0))]
    NotApplied(Box<Failure>),
    /// The request may or may not have taken effect. Read the lease before you retry.
    #[error("{lead}{0}; it may or may not have happened, so check the current state before you retry", lead = Lead(.0))]
    OutcomeUnknown(Box<Failure>),
    /// The call is invalid. For example, a field is out of range, an endpoint is not an address, or the server does not
    /// support the call.
    #[error("{0}")]
    Misuse(Box<Failure>),
    /// A watch cannot resume, because the changes that it missed have been compacted or it has reached another
    /// cluster. List the leases again, and watch from the revision of that list.
    #[error("{0}")]
    Relist(Box<Failure>),
}

/// The details of a failure.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Failure {
    /// The call that failed, such as `renew` or `acquire default/job`.
    pub call: String,
    /// The last endpoint that was tried, or empty if none was tried.
    pub endpoint: String,
    /// The status code. A failure to connect is [`Code::Unavailable`].
    pub code: Code,
    /// A human-readable explanation.
    pub message: String,
    /// The stable reason code from the replica, such as `LEASE_NOT_FOUND`. See docs/errors.md for all reasons.
    pub reason: Option<String>,
    /// Additional details about the reason, as key-value pairs.
    pub metadata: BTreeMap<String, String>,
    /// The minimum delay before a retry, if the replica specified one.
    pub retry_after: Option<Duration>,
    /// The invalid fields of the request, each with a description of the problem.
    pub violations: Vec<(String, String)>,
    /// The failures of earlier attempts, as pairs of endpoint and message.
    pub earlier: Vec<(String, String)>,
    #[doc(hidden)]
    pub cause: Option<Cause>,
    /// The causes of earlier attempts, each with the first endpoint that had it.
    #[doc(hidden)]
    pub earlier_causes: BTreeMap<Cause, String>,
    /// The reason of the last earlier renewal attempt that a replica rejected.
    pub(crate) earlier_reason: Option<String>,
    /// Set if there was no connection, so that no server can have seen the call.
    pub(crate) unsent: bool,
    /// Set if the transport made up the failure when the connection broke. Its code is then a guess, and not the
    /// answer of a server.
    pub(crate) local: bool,
    /// Set if the endpoint has another authority, scheme or protocol than this client expects, which no wait cures.
    pub(crate) wrong_setting: bool,
    /// Set if each connection was closed without an answer, as the ports for replicas and for metrics do.
    pub(crate) always_closed: bool,
}

impl Error {
    /// Returns whether a retry is safe and might succeed.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::NotApplied(_))
    }

    /// Returns whether the request may have taken effect.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, Self::OutcomeUnknown(_))
    }

    /// Returns the stable reason code from the replica, such as `LEASE_NOT_FOUND`. See docs/errors.md for all reasons.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.failure().reason.as_deref()
    }

    /// Returns the status code.
    #[must_use]
    pub fn code(&self) -> Code {
        self.failure().code
    }

    /// Returns the details of the failure.
    #[must_use]
    pub fn failure(&self) -> &Failure {
        match self {
            Self::Refused(failure)
            | Self::NotApplied(failure)
            | Self::OutcomeUnknown(failure)
            | Self::Misuse(failure)
            | Self::Relist(failure) => failure,
        }
    }

    pub(crate) fn because(mut self, cause: Cause) -> Self {
        let (Self::Refused(failure)
        | Self::NotApplied(failure)
        | Self::OutcomeUnknown(failure)
        | Self::Misuse(failure)
        | Self::Relist(failure)) = &mut self;
        failure.cause = Some(cause);
        self
    }

    /// Returns the same failure for a call of which an earlier step or attempt may have taken effect.
    pub(crate) fn in_doubt(self) -> Self {
        match self {
            Self::Refused(failure) | Self::NotApplied(failure) => Self::OutcomeUnknown(failure),
            other => other,
        }
    }

    pub(crate) fn refused(call: String, message: String) -> Self {
        Self::Refused(Box::new(Failure::new(call, String::new(), Code::FailedPrecondition, message)))
    }

    /// Returns the error of a call that has found its lease lost.
    pub(crate) fn hold_ended(call: String, message: String) -> Self {
        let failure = Failure::new(call, String::new(), Code::FailedPrecondition, message);
        Self::Refused(Box::new(Failure { reason: Some("HOLD_ENDED".into()), ..failure }))
    }

    pub(crate) fn misuse(call: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Misuse(Box::new(Failure::new(call.into(), String::new(), Code::InvalidArgument, message.into())))
    }

    /// Returns the error for an option that this crate refuses itself. `why` continues a sentence about the option.
    pub(crate) fn wrong_option(call: &str, option: &str, why: &str) -> Self {
        let mut failure = Failure::new(call.into(), String::new(), Code::InvalidArgument, format!("{option} {why}"));
        failure.violations.push((option.to_owned(), why.to_owned()));
        Self::Misuse(Box::new(failure))
    }
}

/// The domain of every `google.rpc.ErrorInfo` that a replica sends.
const DOMAIN: &str = "tenure.dev";

const NO_MAJORITY: &str = "no quorum: no reachable replica has a Raft leader";

const TLS_CAUSES: [Cause; 6] = [
    Cause::ServerRequiresTls,
    Cause::ServerWithoutTls,
    Cause::OwnCertificate,
    Cause::WrongServerId,
    Cause::MissingServerId,
    Cause::ServerCertificate,
];

/// The short sentence with which an error begins, if its failure has a summary.
struct Lead<'a>(&'a Failure);

impl fmt::Display for Lead<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.summary().map_or(Ok(()), |summary| write!(f, "{summary}. Details: "))
    }
}

/// The meaning of one failed attempt for the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conclusion {
    Refused,
    NotApplied,
    Unknown,
    Misuse,
}

impl Failure {
    pub(crate) fn new(call: String, endpoint: String, code: Code, message: String) -> Self {
        Self {
            call,
            endpoint,
            code,
            message,
            reason: None,
            metadata: BTreeMap::new(),
            retry_after: None,
            violations: Vec::new(),
            earlier: Vec::new(),
            cause: None,
            earlier_causes: BTreeMap::new(),
            earlier_reason: None,
            unsent: false,
            local: false,
            wrong_setting: false,
            always_closed: false,
        }
    }

    pub(crate) fn from_status(call: String, endpoint: String, status: &Status) -> Self {
        let mut failure = Self::new(call, endpoint, convert::code(status.code()), status.message().to_owned());
        let details = status.get_error_details();
        // Nothing may be concluded from the details that others add, such as a proxy.
        if let Some(info) = details.error_info().filter(|info| info.domain == DOMAIN) {
            failure.reason = Some(info.reason.clone());
            failure.metadata = info.metadata.clone().into_iter().collect();
        }
        failure.retry_after = details.retry_info().and_then(|info| info.retry_delay);
        if let Some(bad) = details.bad_request() {
            failure.violations =
                bad.field_violations.iter().map(|v| (v.field.clone(), v.description.clone())).collect();
        }
        let mut cause = status.source();
        failure.local = cause.is_some();
        while let Some(error) = cause {
            // A server may refuse a connection only after the client has taken it for established (see `tls`).
            let of_io = error.downcast_ref::<io::Error>();
            let refused = of_io.map(io::Error::kind) == Some(io::ErrorKind::ConnectionRefused);
            failure.wrong_setting |= of_io.is_some_and(is_wrong_setting);
            if refused || failure.wrong_setting || error.is::<ConnectError>() {
                failure.unsent = true;
                failure.code = Code::Unavailable;
                failure.message = format!("cannot connect: {}", innermost(error));
            }
            cause = error.source();
        }
        if failure.is_from_another_service() {
            failure.wrong_setting = true;
            let answer = if status.message().is_empty() { String::new() } else { format!(" ({})", status.message()) };
            failure.message = format!("this port does not serve the call{answer}: {PORT_ADVICE}");
        }
        if failure.reason.is_none() && status.message().contains("HTTP status code 431") {
            // The HTTP/2 layer of a replica rejects such a request before it can give a reason.
            failure.code = Code::ResourceExhausted;
            failure.message = "the request's headers exceed 16 KiB: use a shorter token, with fewer groups".to_owned();
        }
        failure.cause = match status.source() {
            Some(_) => Cause::of_connection(&failure.message)
                .or((failure.code == Code::Unknown).then_some(Cause::BrokenConnection)),
            None if status.metadata().contains_key(NO_TOKEN) => Some(Cause::NoToken),
            None => (failure.reason.as_deref() == Some("NO_RAFT_LEADER")).then_some(Cause::NoRaftLeader),
        };
        if failure.reason.as_deref() == Some("TLS_REQUIRED") {
            // The server's advice is for grpcurl, so this reads like the TLS alert of a proxy.
            failure.wrong_setting = true;
            failure.unsent = true;
            failure.cause = Some(Cause::ServerRequiresTls);
            failure.message = format!("cannot connect: {REQUIRES_TLS}");
        }
        failure
    }

    /// Says in a few words what kept a call from the cluster, or returns `None` if the message alone is clearer. The
    /// last attempt may have gone to a replica that is down, so the earlier ones count too.
    #[doc(hidden)]
    #[must_use]
    pub fn summary(&self) -> Option<&'static str> {
        let had = |cause| self.cause == Some(cause) || self.earlier_causes.contains_key(&cause);
        let is_tls = TLS_CAUSES.into_iter().any(had);
        let never_connected = self.earlier.iter().all(|(_, message)| message.starts_with("cannot connect"));
        Some(match self.reason.as_deref() {
            Some("NO_RAFT_LEADER") => NO_MAJORITY,
            None | Some("OUTCOME_UNKNOWN") if had(Cause::NoRaftLeader) => NO_MAJORITY,
            Some("OUTCOME_UNKNOWN") => "the cluster did not confirm the request",
            // The cluster itself works.
            Some("NEW_REPLICA_UNREACHABLE") => return None,
            None | Some("TLS_REQUIRED") if is_tls => "cannot connect with these TLS settings",
            Some(_) if matches!(self.code, Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted) => {
                "the cluster could not serve the request"
            }
            Some(_) => return None,
            None if self.endpoint.is_empty() || self.wrong_setting || self.cause == Some(Cause::NoToken) => {
                return None;
            }
            None if self.unsent && never_connected => "cannot connect to the cluster",
            None if self.code == Code::DeadlineExceeded || self.is_silence() => "the request timed out",
            None if self.local || self.code == Code::Unavailable => "the connection to the cluster failed",
            None => return None,
        })
    }

    /// Returns the reason of the last error that a replica returned, even if later attempts got no response.
    pub(crate) fn last_reason(&self) -> Option<&str> {
        self.reason.as_deref().or(self.earlier_reason.as_deref())
    }

    /// Tells whether the attempt has timed out without any response.
    pub(crate) fn is_silence(&self) -> bool {
        self.reason.is_none() && (self.code == Code::DeadlineExceeded || self.message == TimeoutExpired(()).to_string())
    }

    /// Tells whether something else than the port for clients has answered. That port gives a reason for a call that it
    /// does not know.
    pub(crate) fn is_from_another_service(&self) -> bool {
        self.code == Code::Unimplemented && self.reason.is_none() && !self.local
    }

    /// Decides what the failure means for the call. Proxies and transports answer UNAVAILABLE too, also for calls that
    /// a server has seen, so only an answer with a reason counts as that of a server.
    pub(crate) fn conclusion(&self) -> Conclusion {
        if self.unsent || self.wrong_setting {
            return Conclusion::NotApplied;
        }
        let reason = self.reason.as_deref();
        if reason == Some("OUTCOME_UNKNOWN") || (self.local && reason.is_none()) {
            return Conclusion::Unknown;
        }
        match self.code {
            Code::InvalidArgument | Code::Unimplemented => Conclusion::Misuse,
            Code::OutOfRange
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::PermissionDenied => Conclusion::Refused,
            // A server names a time if the same call may succeed later: after the end of a rush, or with another token.
            Code::ResourceExhausted | Code::Aborted | Code::Unauthenticated if self.retry_after.is_none() => {
                Conclusion::Refused
            }
            Code::ResourceExhausted | Code::Aborted | Code::Unauthenticated => Conclusion::NotApplied,
            Code::Unavailable | Code::DeadlineExceeded if reason.is_some() => Conclusion::NotApplied,
            _ => Conclusion::Unknown,
        }
    }
}

/// Returns the error of the data of a renewal as the error of a call, whose parts it has.
pub(crate) fn data_status(error: DataError) -> Status {
    let mut details = ErrorDetails::with_retry_info(convert::duration(error.retry_delay));
    details.set_error_info(error.reason, DOMAIN, std::collections::HashMap::new());
    Status::with_error_details(tonic::Code::from_i32(error.code), error.message, details)
}

/// Tells whether a server that works has rejected a call.
pub(crate) fn is_rejection(status: &Status) -> bool {
    use tonic::Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};

    let is_failure = matches!(status.code(), Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown);
    status.source().is_none() && !is_failure
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.call)?;
        if !self.endpoint.is_empty() {
            write!(f, " at {}", self.endpoint)?;
        }
        if self.message.is_empty() {
            write!(f, ": {}", self.code)?
        } else {
            write!(f, ": {}", self.message)?
        }
        let unsaid: Vec<_> =
            self.violations.iter().filter(|(field, _)| !self.message.contains(field.as_str())).collect();
        for (field, description) in unsaid {
            write!(f, "; {field}: {description}")?;
        }
        if self.always_closed {
            write!(f, "; connections are closed without a response, so check that you {PORT_ADVICE}")?;
        }
        if let Some(after) = self.retry_after {
            write!(f, " (try again in {after:?})")?;
        }
        let (same, others): (Vec<_>, Vec<_>) = self.earlier.iter().partition(|(_, message)| *message == self.message);
        if !same.is_empty() {
            let endpoints: Vec<&str> = same.iter().map(|(endpoint, _)| endpoint.as_str()).collect();
            write!(f, " (same error at {})", endpoints.join(", "))?;
        }
        for (i, (endpoint, message)) in others.iter().enumerate() {
            write!(f, "{}{endpoint}: {message}", if i == 0 { " (earlier attempts: " } else { ", " })?;
        }
        if !others.is_empty() {
            f.write_str(")")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    fn answer(code: tonic::Code, reason: &str) -> Failure {
        let details = ErrorDetails::with_error_info(reason, "tenure.dev", [("held_by".to_owned(), "a".to_owned())]);
        Failure::from_status(
            "acquire default/job".into(),
            "127.0.0.1:7400".into(),
            &Status::with_error_details(code, "no raft leader", details),
        )
    }

    #[test]
    fn only_the_answer_of_a_server_makes_unavailable_not_applied() {
        assert_eq!(answer(Code::Unavailable, "NO_RAFT_LEADER").conclusion(), Conclusion::NotApplied);
        let proxy = Failure::from_status("get".into(), "x".into(), &Status::unavailable("upstream reset"));
        assert_eq!(proxy.conclusion(), Conclusion::Unknown);
    }

    #[test]
    fn unknown_outcome_is_unknown_whatever_the_code() {
        assert_eq!(answer(Code::Unavailable, "OUTCOME_UNKNOWN").conclusion(), Conclusion::Unknown);
        for code in [Code::Unknown, Code::Internal, Code::Cancelled, Code::DataLoss, Code::DeadlineExceeded] {
            assert_eq!(
                Failure::from_status("x".into(), "y".into(), &Status::new(code, "")).conclusion(),
                Conclusion::Unknown,
                "{code:?}"
            );
        }
    }

    #[test]
    fn full_queue_is_retried_and_a_full_namespace_is_not() {
        assert_eq!(answer(Code::ResourceExhausted, "NAMESPACE_FULL").conclusion(), Conclusion::Refused);
        let details = ErrorDetails::with_retry_info(Some(Duration::from_millis(20)));
        let full = Failure::from_status(
            "x".into(),
            "y".into(),
            &Status::with_error_details(Code::ResourceExhausted, "queue is full", details),
        );
        assert_eq!(full.conclusion(), Conclusion::NotApplied);
        assert_eq!(full.retry_after, Some(Duration::from_millis(20)));
    }

    #[test]
    fn error_of_data_is_judged_as_that_of_a_call() {
        let judged = |code: Code, reason: &str, retry_delay| {
            let error = DataError { code: code.into(), reason: reason.into(), message: "no".into(), retry_delay };
            Failure::from_status("x".into(), "y".into(), &data_status(error)).conclusion()
        };
        let soon = Some(prost_types::Duration { seconds: 1, nanos: 0 });
        assert_eq!(judged(Code::ResourceExhausted, "QUOTA_EXCEEDED", None), Conclusion::Refused);
        assert_eq!(judged(Code::ResourceExhausted, "OVERLOADED", soon), Conclusion::NotApplied);
        assert_eq!(judged(Code::DeadlineExceeded, "OUTCOME_UNKNOWN", None), Conclusion::Unknown);
    }

    #[test]
    fn expired_token_is_replaced_and_a_wrong_one_ends_the_call() {
        assert_eq!(answer(Code::Unauthenticated, "CREDENTIALS_INVALID").conclusion(), Conclusion::Refused);
        let mut details = ErrorDetails::with_retry_info(Some(Duration::from_millis(10)));
        details.set_error_info("CREDENTIALS_EXPIRED", DOMAIN, std::collections::HashMap::new());
        let status = Status::with_error_details(Code::Unauthenticated, "the token has expired", details);
        assert_eq!(Failure::from_status("x".into(), "y".into(), &status).conclusion(), Conclusion::NotApplied);
    }

    #[test]
    fn message_names_call_endpoint_and_remedy() {
        let mut failure = answer(Code::Unavailable, "NO_RAFT_LEADER");
        failure.earlier.push(("127.0.0.1:7410".into(), "cannot connect: refused".into()));
        let error = Error::NotApplied(Box::new(failure));
        assert_eq!(
            error.to_string(),
            "no quorum: no reachable replica has a Raft leader. Details: \
             acquire default/job at 127.0.0.1:7400: no raft leader \
             (earlier attempts: 127.0.0.1:7410: cannot connect: refused); \
             nothing was changed, so it is safe to try again"
        );
        assert_eq!(error.reason(), Some("NO_RAFT_LEADER"));
        assert_eq!(error.failure().metadata["held_by"], "a");
        assert!(error.is_retryable() && !error.outcome_unknown());
    }

    #[test]
    fn summary_covers_all_attempts() {
        let mut failure = Failure::from_status("get".into(), "a:1".into(), &Status::unavailable("cannot connect"));
        failure.unsent = true;
        assert_eq!(failure.summary(), Some("cannot connect to the cluster"));
        failure.earlier.push(("b:1".into(), "no answer within 3s".into()));
        assert_eq!(failure.summary(), Some("the connection to the cluster failed"));
        failure.earlier_causes.insert(Cause::NoRaftLeader, "c:1".into());
        assert_eq!(failure.summary(), Some(NO_MAJORITY));
        assert_eq!(answer(Code::Unavailable, "NEW_REPLICA_UNREACHABLE").summary(), None);
    }

    #[test]
    fn equal_answers_of_several_replicas_are_shown_once() {
        let mut failure = answer(Code::Unavailable, "NO_RAFT_LEADER");
        failure.earlier = [("b:1", "no raft leader"), ("c:1", "cannot connect: refused"), ("d:1", "no raft leader")]
            .map(|(at, text)| (at.into(), text.into()))
            .into();
        let text = "acquire default/job at 127.0.0.1:7400: no raft leader (same error at b:1, d:1) \
                    (earlier attempts: c:1: cannot connect: refused)";
        assert_eq!(failure.to_string(), text);
    }

    #[test]
    fn every_violated_field_is_named_once() {
        let mut details = ErrorDetails::new();
        details
            .add_bad_request_violation("holder", "must not be empty")
            .add_bad_request_violation("duration", "is 2 days, at most 24h");
        let status = Status::with_error_details(Code::InvalidArgument, "holder must not be empty", details);
        let failure = Failure::from_status("acquire".into(), "a:1".into(), &status);
        assert_eq!(failure.to_string(), "acquire at a:1: holder must not be empty; duration: is 2 days, at most 24h");
        assert_eq!(failure.conclusion(), Conclusion::Misuse);
    }

    #[test]
    fn broken_connection_is_no_refusal_whatever_its_code() {
        // The status that the transport makes of a connection which the server ended for its own protection.
        let mut status = Status::resource_exhausted("h2 protocol error: http2 error");
        status.set_source(std::sync::Arc::new(std::io::Error::other("enhance your calm")));
        let failure = Failure::from_status("acquire".into(), "a:1".into(), &status);
        assert_eq!(failure.conclusion(), Conclusion::Unknown);
    }
}
