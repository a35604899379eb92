//! `tenured dev` with the kubeconfig that it prints.

use tempfile::TempDir;
use tenure_tests::{
    Tool, binaries, kube,
    ports::{self, Port},
};
use tokio::process::Command;

/// A running `tenured dev`. Dropping it kills the process and removes its folder.
pub(crate) struct Dev {
    _process: Tool,
    pub(crate) kubeconfig: String,
    /// The client port of the first replica.
    pub(crate) port: Port,
    pub(crate) dir: TempDir,
}

impl Dev {
    pub(crate) async fn start(flags: &[&str]) -> anyhow::Result<Self> {
        let mut dev = Command::new(binaries::tenured()?);
        let (port, dir) = (ports::block()?, tempfile::tempdir_in(binaries::scratch())?);
        dev.args(["dev", "--base-port", &port.number.to_string(), "--data-dir"]).arg(dir.path().join("data"));
        dev.args(flags);
        let process = Tool::spawn(dev)?;
        let printed = |line: &str| {
            let (_, rest) = line.split_once("kubectl --kubeconfig ")?;
            rest.strip_suffix(" get leases -A").map(str::to_owned)
        };
        let kubeconfig = process.line("the command for kubectl", printed).await?;
        Ok(Self { _process: process, kubeconfig, port, dir })
    }
}

#[tokio::test]
async fn python_client_makes_every_call_with_the_kubeconfig_of_a_secured_cluster() -> anyhow::Result<()> {
    let mut python = Command::new(kube::python()?);
    let dev = Dev::start(&["--secure"]).await?;
    python.arg(binaries::repository().join("tests/kube-clients/calls.py")).arg(&dev.kubeconfig);
    python.env("TMPDIR", dev.dir.path());
    Tool::spawn(python)?.ended().await?.exited(0).map(drop)
}
