//! Puts a replica together, and runs it on a real machine or inside another program.

#[cfg(tenure_bugs)]
mod bugs;
pub(crate) mod embedded;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub(crate) mod lifecycle;
pub mod machine;
