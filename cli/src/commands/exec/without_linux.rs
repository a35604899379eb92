//! The `exec` command on other systems than Linux, where it refuses to run. It must find and stop every process that
//! its command has started, and only Linux offers the means.

pub(crate) mod args;

use tenure_client::Client;

use self::args::ExecArgs;
use crate::{base::fail::Failed, process::signals::Inherited, supervise::needs_linux};

#[expect(clippy::unused_async, reason = "the command for Linux is async")]
pub(crate) async fn exec(_: &Client, _: &str, _: ExecArgs, _: Inherited) -> Result<(), Failed> {
    Err(needs_linux("exec"))
}
