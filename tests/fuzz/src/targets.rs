//! The targets. Each has a file of its own, with the function that reads the input and the assertions about every input
//! that it accepts.

mod answers;
mod config;
mod entries;
mod files;
mod group_seeds;
mod history;
mod kube;
mod leases;
mod log;
mod manifest;
mod peers;
mod requests;
pub mod seeds;
mod selector;
mod shared_seeds;
mod snapshot;
mod table;
mod texts;

/// The shape of a target's inputs, which decides how they are mutated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Bytes without a known structure.
    Bytes,
    /// Text with lines and words.
    Text,
    /// One byte that chooses the type of a message, and then that message as protobuf.
    Messages,
}

/// One function that takes bytes.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name, which is also the name of its corpus.
    pub name: &'static str,
    /// The kind of input that it reads.
    pub reads: &'static str,
    /// The shape of its inputs.
    pub shape: Shape,
    /// Words that occur in its inputs. Mutations insert them.
    pub words: &'static [&'static str],
    /// The number of mutations that `.ci/run fuzz` runs. They take a second or two in a debug build.
    pub mutations: u32,
    /// The function itself. It panics if something is wrong, and otherwise tells whether it accepted the input as
    /// valid.
    pub run: fn(&[u8]) -> bool,
}

/// All targets.
pub const ALL: &[Target] = &[
    requests::TARGET,
    kube::TARGET,
    peers::TARGET,
    entries::TARGET,
    leases::TARGET,
    log::TARGET,
    snapshot::TARGET,
    table::TARGET,
    files::TARGET,
    selector::TARGET,
    config::TARGET,
    manifest::TARGET,
    texts::TARGET,
    answers::TARGET,
    history::TARGET,
];

/// Returns the target with this name.
#[must_use]
pub fn named(name: &str) -> Option<&'static Target> {
    ALL.iter().find(|target| target.name == name)
}

/// Words that occur in requests, log entries and answers.
const LEASE_WORDS: &[&str] = &[
    "default",
    "kube-node-lease",
    "job",
    "pool",
    "pool:0",
    "pool:1",
    "mail",
    "mail:2",
    "report",
    "tenure.dev/shared",
    "worker-1",
    "a.b.c",
    "r-1",
    "app",
    "example.com/app",
    "web",
    "labels",
    "annotations",
    "retention",
    "é",
    "A",
    "-",
    "a=b,c",
];
