//! A user of grpcurl needs nothing but the address. Python shows that by calling each port through reflection alone.

use std::process::Command;

use anyhow::ensure;
use tenure_tests::{Cluster, binaries, installed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Python and PyPI: .ci/run tools"]
async fn python_drives_every_port_by_reflection_alone() -> anyhow::Result<()> {
    let python = installed::from_pypi(&["grpcio", "grpcio-reflection"])?.join("python");
    let cluster = Cluster::calm("reflection").await?;
    let script = binaries::repository().join("tests/grpc_by_reflection.py");
    for replica in &cluster.replicas {
        let output = tokio::task::spawn_blocking({
            let mut command = Command::new(&python);
            command.arg(&script).arg(replica.client.addr());
            move || command.output()
        })
        .await??;
        let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{said}");
        println!("{}", said.trim());
    }
    cluster.passed()
}
