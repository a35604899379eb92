//! Tells a wrong setting from an outage, and warns of both while calls go on trying. It changes nothing about a call.

use std::{
    fmt, io,
    sync::atomic::{AtomicU8, Ordering},
};

/// The number of failed attempts of one call that is more than a hiccup. Their back-offs add up to about a second.
pub(crate) const PERSISTENT_FAILURES: u32 = 8;

/// The remedy for an endpoint at which another protocol is spoken.
pub(crate) const PORT_ADVICE: &str = "use the port for gRPC clients, which is 7400 by default";

/// Returns the failure of a connection to a server that the settings of this client do not fit, and that has taken no
/// call on it. Only the kind and the text of an error pass through the layers of HTTP/2.
pub(crate) fn wrong_setting(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, why.into())
}

/// Tells whether [`wrong_setting`] has made an error.
pub(crate) fn is_wrong_setting(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported && error.get_ref().is_some()
}

/// A reason for a warning. A later one tells more than an earlier one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trouble {
    /// An attempt has broken off or timed out. A refusal looks like that when the connection ends before it is read.
    Unanswered = 1,
    /// No connection could be made, and the failure says why.
    Unreachable,
    WrongSetting,
}

/// The worst trouble of which a client has warned since its last answer.
#[derive(Debug, Default)]
pub(crate) struct Warnings(AtomicU8);

impl Warnings {
    /// Warns once for all calls of the client.
    pub(crate) fn warn(&self, trouble: Trouble, error: &impl fmt::Display) {
        if self.0.fetch_max(trouble as u8, Ordering::Relaxed) >= trouble as u8 {
            return;
        }
        match trouble {
            Trouble::Unanswered | Trouble::Unreachable => {
                tracing::warn!(target: "tenure_client::outage", %error, "no replica responds; retrying")
            }
            Trouble::WrongSetting => {
                tracing::warn!(
                    target: "tenure_client::outage",
                    %error,
                    "the client's settings do not match an endpoint"
                )
            }
        }
    }

    pub(crate) fn answered(&self) {
        if self.0.load(Ordering::Relaxed) != 0 {
            self.0.store(0, Ordering::Relaxed);
        }
    }
}
