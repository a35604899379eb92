//! The commands, each with its own flags, and the options and help that they share.

pub(crate) mod access;
pub(crate) mod apply;
pub(crate) mod cluster;
pub(crate) mod context;
pub(crate) mod cron;
pub(crate) mod delete;
pub(crate) mod elect;
mod ended;
#[cfg_attr(not(target_os = "linux"), path = "exec/without_linux.rs")]
pub(crate) mod exec;
pub(crate) mod fence;
pub(crate) mod global;
pub(crate) mod guard;
pub(crate) mod heartbeat;
pub(crate) mod help;
pub(crate) mod history;
pub(crate) mod hold;
pub(crate) mod jobs;
pub(crate) mod kubeconfig;
pub(crate) mod kubernetes;
pub(crate) mod mcp;
pub(crate) mod nodes;
pub(crate) mod read;
pub(crate) mod revoke;
pub(crate) mod shards;
pub(crate) mod terms;
pub(crate) mod top;
pub(crate) mod why;
pub(crate) mod yielding;
