//! The causes of failures by which this crate and the command line decide. They are not offered to other programs.

// Only text passes from a connection through HTTP/2. So its failures are written with these words, and
// `Cause::of_connection` alone reads them.
pub(crate) const REQUIRES_TLS: &str = "the server requires TLS";
pub(crate) const WITHOUT_TLS: &str = "the server does not use TLS";
pub(crate) const OWN_CERTIFICATE: &str = "certificate of this client";
pub(crate) const OTHER_SERVER_ID: &str = "must have exactly one SPIFFE id, matching";
pub(crate) const CERTIFICATE_IS_NOT: &str = "the server's certificate is not";

/// The metadata that marks the status of a call which was not sent for lack of a token.
pub(crate) const NO_TOKEN: &str = "tenure-no-token";

/// The cause that this crate has found for a failure.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    ServerRequiresTls,
    ServerWithoutTls,
    OwnCertificate,
    /// The server id is no SPIFFE id, or not that of the server.
    WrongServerId,
    /// The server has a SPIFFE id in place of its host name.
    MissingServerId,
    ServerCertificate,
    BrokenConnection,
    NoToken,
    NoRaftLeader,
    WrongDuration,
}

impl Cause {
    pub(crate) fn of_connection(text: &str) -> Option<Self> {
        let causes = [
            (REQUIRES_TLS, Self::ServerRequiresTls),
            (WITHOUT_TLS, Self::ServerWithoutTls),
            (OWN_CERTIFICATE, Self::OwnCertificate),
            (OTHER_SERVER_ID, Self::WrongServerId),
            ("spiffe://", Self::MissingServerId),
            (CERTIFICATE_IS_NOT, Self::ServerCertificate),
        ];
        causes.into_iter().find(|(words, _)| text.contains(words)).map(|(_, cause)| cause)
    }
}
