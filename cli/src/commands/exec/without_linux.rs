//! The `exec` command on other systems than Linux, where it refuses to run. It must find and stop every process that
//! its command has started, and only Linux offers the means.

pub(crate) mod args;
pub(crate) mod rules;

use tenure_client::Client;

use self::args::ExecArgs;
use crate::{
    base::fail::{Failed, exec_code},
    process::signals::Inherited,
};

#[expect(clippy::unused_async, reason = "the command for Linux is async")]
pub(crate) async fn exec(_: &Client, _: &str, _: ExecArgs, _: Inherited) -> Result<(), Failed> {
    Err(needs_linux("exec"))
}

/// Reports that `exec`, `shards` or `cron` cannot run here.
pub(crate) fn needs_linux(command: &str) -> Failed {
    let text = format!(
        "`tenure {command}` needs Linux, to stop all processes of the command when the lease ends: run it in a \
         container, or use `tenure acquire` or an SDK"
    );
    Failed::Usage(text).with_code(exec_code::NOT_RUN)
}
