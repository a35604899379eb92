//! The flags of `tenure mcp`.

use std::time::Duration;

use crate::base::text::parse_duration;

#[derive(clap::Args, Debug)]
pub(crate) struct McpArgs {
    /// Name under which others see the claims of this agent [default: host name, process id and a random part]
    #[arg(long)]
    pub(crate) holder: Option<String>,
    /// Time until others can have the claims if this process dies
    #[arg(long, value_parser = parse_duration, default_value = "30s")]
    pub(crate) duration: Duration,
}
