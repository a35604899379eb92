//! Runs the command of `--check` once.

use std::{io, process::Stdio, time::Duration};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{io::AsyncReadExt as _, process::Command, time::timeout};

use crate::base::text::short;

const MAX_SHOWN_BYTES: u64 = 400;
/// The time for the error output of a command that has ended. A daemon that it has started may keep the pipe open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(100);

/// The processes of one run, which are killed when this is dropped.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

/// Returns the reason why the check has failed, if it has.
pub(super) async fn failure(command: &str, limit: Duration) -> Option<String> {
    match timeout(limit, run(command)).await {
        Ok(Ok(failure)) => failure,
        Ok(Err(error)) => Some(format!("the check cannot be run: {error}")),
        Err(_) => Some(format!("the check has not ended within {}", short(limit))),
    }
}

async fn run(command: &str) -> io::Result<Option<String>> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).process_group(0);
    let mut child = shell.spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).map(Group);
    let mut stderr = child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut said = Vec::new();
    let status = {
        let mut read = std::pin::pin!(async {
            (&mut stderr).take(MAX_SHOWN_BYTES).read_to_end(&mut said).await?;
            tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await
        });
        tokio::select! {
            _ = &mut read => child.wait().await?,
            status = child.wait() => {
                drop(group);
                let _ = timeout(OUTPUT_TIMEOUT, read).await;
                status?
            }
        }
    };
    let failure = format!("the check has failed ({status}) {}", String::from_utf8_lossy(&said));
    Ok((!status.success()).then(|| failure.trim_end().to_owned()))
}
