//! The flags of `tenure mcp`.

use std::time::Duration;

use crate::base::text::parse_duration;

#[derive(clap::Args, Debug)]
pub(crate) struct McpArgs {
    /// Holder name for this agent's claims [default: host name, process id and a random part]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Lease duration (TTL): how long other clients wait if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    pub(crate) duration: Duration,
}
