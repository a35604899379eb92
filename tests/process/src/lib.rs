//! Clusters of real `tenured` processes, with the tools that drive and judge them. Nothing here links the server: these
//! tests know only what came over a socket, from a log file or from an exit code.

pub mod abuse;
pub mod api;
pub mod binaries;
pub mod candidate;
pub mod chaos;
pub mod clock;
pub mod cluster;
pub mod disk;
pub mod faketime;
pub mod history;
pub mod installed;
pub mod kube;
pub mod mock_guard;
pub mod netns;
mod preload;
pub mod probe;
pub mod program;
pub mod proxy;
pub mod releases;
pub mod replica;
mod skip;
pub mod slow_disk;
pub mod storage;
pub mod stored;
pub mod thread_faults;
pub mod tool;
pub mod wait;
pub mod waiter;
pub mod watcher;
pub mod worker;
pub mod workload;

pub use api::{Api, millis, seconds};
pub use cluster::{Cluster, Settings};
pub use history::History;
pub use skip::skip;
pub use tenure_launch::{page, ports};
pub use tenure_proto::v1;
pub use tool::Tool;
pub use waiter::Waiter;
pub use worker::Worker;
