//! The fuzzer of this workspace. Every function that reads input of clients, replicas, disks or people gets random
//! mutations of such input.
//!
//! A [`Target`] is one function that takes bytes. It must not panic, whatever the bytes are, and it asserts what must
//! hold for every input that it accepts. Each target has a corpus under `corpus/`: valid inputs in real encodings,
//! inputs that once reached new code, and every input that ever broke something. `.ci/run fuzz` runs the corpora and some
//! mutations of them. `just fuzz` (main.rs) runs campaigns. The crate reads a clock only to end a
//! campaign and to measure an input.

pub mod campaign;
mod clock;
pub mod corpus;
mod coverage;
mod memory;
mod mutate;
mod run;
pub mod targets;
#[doc(hidden)]
pub mod wire;

pub use run::{Violation, run};
pub use targets::{ALL, Target};
