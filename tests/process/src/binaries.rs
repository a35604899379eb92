//! Finds `tenured`, `tenure` and the other programs beside the running test. Cargo builds them when they are missing or
//! stale.

use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use anyhow::{Context as _, ensure};

/// Returns the folder of the running profile, such as `target/debug`.
#[must_use]
pub fn profile_dir() -> PathBuf {
    let exe = std::env::current_exe().expect("a running program has a path");
    let dir = exe.parent().expect("a file is in a folder");
    // Tests are in the folder deps, and binaries beside it.
    if dir.ends_with("deps") { dir.parent().expect("deps is in a folder").to_owned() } else { dir.to_owned() }
}

/// Returns a folder below the target folder for the files of tests.
#[must_use]
pub fn scratch() -> PathBuf {
    let dir = profile_dir().join("tenure-tests");
    std::fs::create_dir_all(&dir).expect("the target folder can be written");
    dir
}

/// Returns the root of the repository.
#[must_use]
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is in the repository")
}

/// Returns the folder of the programs. `TENURE_BIN_DIR` names a folder that is used as it is.
pub fn bin_dir() -> anyhow::Result<&'static Path> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    match BUILT.get_or_init(|| {
        build(&["--bin", "tenured", "--bin", "tenure", "--bin", "tenure-bench"]).map_err(|error| format!("{error:#}"))
    }) {
        Ok(dir) => Ok(dir),
        Err(error) => Err(anyhow::anyhow!(error.clone())),
    }
}

/// Returns the path of the `tenured` that can die at named places. See `server/src/failpoint.rs`.
pub fn tenured_failpoints() -> anyhow::Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let targets = ["--bin", "tenured-failpoints", "--features", "tenure-server/failpoints"];
    match BUILT.get_or_init(|| build(&targets).map_err(|error| format!("{error:#}"))) {
        Ok(dir) => Ok(dir.join("tenured-failpoints")),
        Err(error) => Err(anyhow::anyhow!(error.clone())),
    }
}

/// Returns the folder of the SDK's examples, which are built as [`bin_dir`] builds programs.
pub fn examples() -> anyhow::Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    match BUILT.get_or_init(|| build(&[]).map_err(|error| format!("{error:#}"))) {
        Ok(dir) => Ok(dir.join("examples")),
        Err(error) => Err(anyhow::anyhow!(error.clone())),
    }
}

fn build(targets: &[&str]) -> anyhow::Result<PathBuf> {
    if let Ok(dir) = std::env::var("TENURE_BIN_DIR") {
        return Ok(dir.into());
    }
    let dir = profile_dir();
    let profile = match dir.file_name().and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        Some(name) => name,
        None => "dev",
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let target = dir.parent().context("a profile's folder is in the target folder")?;
    // Tests use the features with which `cargo test --workspace` has compiled everything, so that nothing is compiled
    // again. Examples add the features of development dependencies. Programs for measurements and releases are built
    // without those.
    let like_tests: &[&str] = if profile == "dev" { &["--workspace", "--examples"] } else { &[] };
    let output = Command::new(cargo)
        .current_dir(repository())
        .args(["build", "--quiet", "--offline", "--profile", profile])
        .args(like_tests)
        .args(targets)
        .arg("--target-dir")
        .arg(target)
        .output()
        .context("cannot run cargo")?;
    ensure!(output.status.success(), "cannot build {targets:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(dir)
}

/// Returns the path of `tenured`.
pub fn tenured() -> anyhow::Result<PathBuf> {
    Ok(bin_dir()?.join("tenured"))
}

/// Returns the path of `tenure`.
pub fn tenure() -> anyhow::Result<PathBuf> {
    Ok(bin_dir()?.join("tenure"))
}

/// Returns the path of `tenure-bench`.
pub fn bench() -> anyhow::Result<PathBuf> {
    Ok(bin_dir()?.join("tenure-bench"))
}

/// Builds the candidate of the Rust SDK, and returns its path.
pub fn sdk_candidate() -> anyhow::Result<PathBuf> {
    Ok(build(&["--bin", "sdk-candidate"])?.join("sdk-candidate"))
}
