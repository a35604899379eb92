//! The real `kubectl`, unmodified, with the file and the command that `tenured dev` prints.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};
use tenure_tests::{Tool, binaries, disk::skipped, ports};

const TEST: &str = "kubectl_creates_shows_applies_patches_watches_and_deletes_leases";

const MANIFEST: &str = r#"
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: example-foo
  namespace: default
spec:
  holderIdentity: my-leader-instance
  leaseDurationSeconds: 30
  renewTime: "2023-12-02T10:00:00Z"
"#;

/// Leases as a kubelet and an API server keep them.
const OF_KUBERNETES: &str = r#"
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: node-1
  namespace: kube-node-lease
spec:
  holderIdentity: node-1
  leaseDurationSeconds: 40
  renewTime: "2026-01-01T00:00:00.000000Z"
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: apiserver-07a5ea9b9b072c4a5f3d1c3702
  namespace: kube-system
  labels:
    apiserver.kubernetes.io/identity: kube-apiserver
spec:
  holderIdentity: apiserver-07a5ea9b9b072c4a5f3d1c3702_0c8914f7-0f35-440e-8676-7844977d3a05
  leaseDurationSeconds: 3600
  renewTime: "2026-01-01T00:00:00.000000Z"
"#;

/// Returns `kubectl`: that of this machine, or else one from conda-forge, which is installed once.
fn find_kubectl() -> anyhow::Result<PathBuf> {
    let runs = |program: &Path| {
        Command::new(program).args(["version", "--client"]).output().is_ok_and(|output| output.status.success())
    };
    let dir = binaries::scratch().join("kubernetes-client");
    let candidates = [PathBuf::from("kubectl"), dir.join("bin/kubectl")];
    if let Some(found) = candidates.iter().find(|program| runs(program)) {
        return Ok(found.clone());
    }
    let mut install = Command::new("micromamba");
    install.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&dir);
    let output = install.arg("kubernetes-client").output().context("there is neither kubectl nor micromamba")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(dir.join("bin/kubectl"))
}

struct Kubectl {
    program: PathBuf,
    kubeconfig: String,
    /// The folder of its cache and of the manifests.
    home: PathBuf,
}

impl Kubectl {
    fn start(&self, args: &[&str]) -> anyhow::Result<Tool> {
        let mut command = tokio::process::Command::new(&self.program);
        command.env("HOME", &self.home).current_dir(&self.home).args(["--kubeconfig", &self.kubeconfig]).args(args);
        Tool::spawn(command)
    }

    /// Runs a command that must succeed, and returns its output.
    async fn run(&self, args: &[&str]) -> anyhow::Result<String> {
        let output = self.start(args)?.ended().await?.exited(0).with_context(|| format!("kubectl {args:?}"))?;
        Ok(output.out)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_creates_shows_applies_patches_watches_and_deletes_leases() -> anyhow::Result<()> {
    let program = match tokio::task::spawn_blocking(find_kubectl).await? {
        Ok(program) => program,
        Err(error) => {
            skipped(TEST, &error);
            return Ok(());
        }
    };
    let dir = tempfile::tempdir_in(binaries::scratch())?;
    let (base, home) = (ports::block()?, dir.path().join("home"));
    fs::create_dir(&home)?;
    let mut dev = tokio::process::Command::new(binaries::tenured()?);
    dev.args(["dev", "--secure", "--base-port", &base.number.to_string(), "--data-dir"]).arg(dir.path().join("data"));
    let dev = Tool::spawn(dev)?;
    let printed = |line: &str| {
        let (_, rest) = line.split_once("kubectl --kubeconfig ")?;
        rest.strip_suffix(" get leases -A").map(str::to_owned)
    };
    let kubeconfig = dev.line("the command for kubectl", printed).await?;
    let kubectl = Kubectl { program, kubeconfig, home };
    let write = |name: &str, text: &str| fs::write(kubectl.home.join(name), text);

    write("kubernetes.yaml", OF_KUBERNETES)?;
    kubectl.run(&["create", "-f", "kubernetes.yaml"]).await?;
    let node = kubectl.run(&["-n", "kube-node-lease", "get", "lease", "node-1"]).await?;
    ensure!(node.starts_with("NAME") && node.contains("HOLDER") && node.contains("node-1"), "{node}");
    let selector = "apiserver.kubernetes.io/identity=kube-apiserver";
    let servers = kubectl.run(&["-n", "kube-system", "get", "lease", "-l", selector]).await?;
    ensure!(servers.lines().count() == 2 && servers.contains("apiserver-07a5ea9b9b072c4a5f3d1c3702"), "{servers}");

    write("foo.yaml", MANIFEST)?;
    let created = kubectl.run(&["create", "-f", "foo.yaml"]).await?;
    ensure!(created.contains("example-foo created"), "{created}");
    let shown = kubectl.run(&["get", "lease", "example-foo", "-o", "yaml"]).await?;
    for part in ["holderIdentity: my-leader-instance", "leaseDurationSeconds: 30", "2023-12-02T10:00:00.000000Z"] {
        ensure!(shown.contains(part), "no {part} in {shown}");
    }

    let watch = kubectl.start(&["get", "lease", "example-foo", "--watch", "--output-watch-events"])?;
    watch.line("the lease", |line| line.starts_with("ADDED").then_some(())).await?;
    write("foo.yaml", &MANIFEST.replace("10:00:00Z", "10:00:10Z"))?;
    let applied = kubectl.run(&["apply", "-f", "foo.yaml"]).await?;
    ensure!(applied.contains("example-foo configured"), "{applied}");
    watch.line("the change", |line| line.starts_with("MODIFIED").then_some(())).await?;
    let again = kubectl.run(&["apply", "--server-side", "--force-conflicts", "-f", "foo.yaml"]).await?;
    ensure!(again.contains("example-foo serverside-applied"), "{again}");
    for (kind, patch) in [
        ("strategic", r#"{"metadata":{"labels":{"a":"1"}}}"#),
        ("merge", r#"{"metadata":{"labels":{"b":"2"}}}"#),
        ("json", r#"[{"op":"add","path":"/metadata/labels/c","value":"3"}]"#),
    ] {
        kubectl.run(&["patch", "lease", "example-foo", "--type", kind, "-p", patch]).await?;
    }
    let labels = kubectl.run(&["get", "lease", "example-foo", "-o", "jsonpath={.metadata.labels}"]).await?;
    ensure!(labels == r#"{"a":"1","b":"2","c":"3"}"#, "{labels}");

    let taken = r#"{"spec":{"holderIdentity":"another"}}"#;
    let refused = kubectl.start(&["patch", "lease", "example-foo", "--type", "merge", "-p", taken])?.ended().await?;
    ensure!(!refused.status.success() && refused.err.contains("my-leader-instance"), "{refused:?}");

    let deleted = kubectl.run(&["delete", "lease", "example-foo"]).await?;
    ensure!(deleted.contains("\"example-foo\" deleted"), "{deleted}");
    watch.line("the end", |line| line.starts_with("DELETED").then_some(())).await?;
    let all = kubectl.run(&["get", "leases", "-A"]).await?;
    ensure!(all.contains("tenured-") && !all.contains("example-foo"), "{all}");
    dev.signal(rustix::process::Signal::TERM)?;
    dev.ended().await?.exited(0).map(drop)
}
