//! Text as people write and read it, in the same way for all parts of Tenure.

#[cfg(feature = "duration")]
pub mod duration;
pub mod escape;
pub mod file;
#[doc(hidden)]
pub mod journal;
pub mod look_alike;
pub mod print;
pub mod shell;
#[doc(hidden)]
pub mod version;
#[cfg(feature = "yaml")]
pub mod yaml;
