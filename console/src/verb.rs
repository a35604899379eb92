//! The things that a viewer can do to a hold, with their addresses, labels and rights.

use crate::{Ending, Right};

/// A thing that a viewer can do to a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    End(Ending),
    Yield,
}

impl Verb {
    pub(crate) const ALL: [Self; 3] = [Self::End(Ending::Release), Self::Yield, Self::End(Ending::Revoke)];

    /// Returns the last segment of its address.
    pub(crate) const fn segment(self) -> &'static str {
        match self {
            Self::End(Ending::Release) => "release",
            Self::End(Ending::Revoke) => "revoke",
            Self::Yield => "yield",
        }
    }

    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::End(Ending::Release) => "Release",
            Self::End(Ending::Revoke) => "Revoke",
            Self::Yield => "Ask to yield",
        }
    }

    pub(crate) const fn right(self) -> Right {
        match self {
            Self::End(Ending::Release) => Right::Acquire,
            Self::End(Ending::Revoke) | Self::Yield => Right::Revoke,
        }
    }
}
