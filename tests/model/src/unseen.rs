//! The parts of a state that do not tell it from other states.

use std::{
    fmt,
    hash::{Hash, Hasher},
    ops::Deref,
};

/// A value that is equal to any other. Tokens, names and the table itself record how a state was reached. A model that
/// wraps them compares states by their situation alone, so it needs no bound on the number of steps.
#[derive(Clone)]
pub(crate) struct Unseen<T>(pub(crate) T);

impl<T> PartialEq for Unseen<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Unseen<T> {}

impl<T> Hash for Unseen<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<T> fmt::Debug for Unseen<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("_")
    }
}

impl<T> Deref for Unseen<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}
