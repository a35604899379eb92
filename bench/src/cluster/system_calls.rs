//! Counts the system calls of processes with `perf stat` and a tracepoint of the kernel. /proc has only reads and
//! writes, and `strace` slows a server so much that it puts other numbers of requests into a commit.

use std::{process::Stdio, sync::Once, time::Duration};

use anyhow::{Context as _, bail};
use tenure_text::errln;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
    time::timeout,
};

const EVENT: &str = "raw_syscalls:sys_enter";
const TIMEOUT: Duration = Duration::from_secs(10);

/// A count that is under way.
#[derive(Debug)]
pub(crate) struct SystemCalls(Child);

impl SystemCalls {
    /// Begins to count. `None` if this machine does not allow it, which is said once.
    pub(crate) async fn begin(pids: &[u32]) -> Option<Self> {
        Self::start(pids).await.map_err(explain).ok()
    }

    /// perf counts for as long as its `cat` runs. So an echo shows that it has begun, and the end of the input ends it.
    async fn start(pids: &[u32]) -> anyhow::Result<Self> {
        let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x", ";", "-e", EVENT, "-p", &pids, "--", "cat"]).env("LC_ALL", "C").kill_on_drop(true);
        perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut perf = perf.spawn().context("cannot start perf")?;
        let (input, output) = perf.stdin.as_mut().zip(perf.stdout.as_mut()).context("perf has no pipes")?;
        let echo = async { input.write_all(b"\n").await.and(output.read_u8().await) };
        if timeout(TIMEOUT, echo).await.context("perf did not start")?.is_err() {
            bail!("perf says: {}", Self(perf).output().await?.lines().take(2).collect::<Vec<_>>().join(" "));
        }
        Ok(Self(perf))
    }

    /// Returns the calls of all threads since the beginning.
    pub(crate) async fn end(self) -> Option<u64> {
        self.output().await.and_then(|output| count(&output)).map_err(explain).ok()
    }

    async fn output(mut self) -> anyhow::Result<String> {
        drop(self.0.stdin.take());
        let output = timeout(TIMEOUT, self.0.wait_with_output()).await.context("perf did not exit")??;
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn count(output: &str) -> anyhow::Result<u64> {
    let line = output.lines().find(|line| line.contains(EVENT));
    line.and_then(|line| line.split(';').next()?.parse().ok()).with_context(|| format!("perf says: {}", output.trim()))
}

fn explain(error: anyhow::Error) {
    static SAID: Once = Once::new();
    SAID.call_once(|| errln!("cannot count system calls without perf and permission to trace: {error:#}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_is_taken_for_a_count() {
        assert_eq!(count("a warning\n29;;raw_syscalls:sys_enter;1460073;100.00;;\n").ok(), Some(29));
        assert_eq!(count("<not counted>;;raw_syscalls:sys_enter;0;100.00;;\n").ok(), None);
    }
}
