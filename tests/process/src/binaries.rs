//! Finds `tenured`, `tenure` and the other programs beside the running test. Cargo builds them when they are missing or
//! stale.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use anyhow::{Context as _, ensure};

/// Returns the folder of the running profile, such as `target/debug`.
#[must_use]
pub fn profile_dir() -> PathBuf {
    let exe = std::env::current_exe().expect("a running program has a path");
    let dir = exe.parent().expect("a file is in a folder");
    // Binaries are in the folder of the profile, and tests below it, in build/PACKAGE/HASH/out.
    let build = dir.ancestors().nth(3).filter(|build| dir.ends_with("out") && build.ends_with("build"));
    let dir = build.and_then(Path::parent).unwrap_or(dir);
    // tests/cargo puts its binaries one folder deeper. They must find the same files as the tests.
    match (dir.parent().filter(|above| above.ends_with("optimised")), dir.file_name()) {
        (Some(optimised), Some(profile)) => optimised.with_file_name(profile),
        _ => dir.to_owned(),
    }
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

/// Returns the folder of `tenured` and `tenure`. `TENURE_BIN_DIR` names a folder that is used as it is.
pub fn bin_dir() -> anyhow::Result<PathBuf> {
    built(&["--bin", "tenured", "--bin", "tenure"])
}

/// Returns the path of the `tenured` that can die at named places. See `server/src/base/failpoint.rs`.
pub fn tenured_failpoints() -> anyhow::Result<PathBuf> {
    Ok(built(&["--workspace", "--bin", "tenured-failpoints", "--features", "tenure-server/failpoints"])?
        .join("tenured-failpoints"))
}

/// Returns the folder of the SDK's examples.
pub fn examples() -> anyhow::Result<PathBuf> {
    Ok(built(&["--examples"])?.join("examples"))
}

/// Builds these targets once in a process, and returns their folder.
fn built(targets: &'static [&'static str]) -> anyhow::Result<PathBuf> {
    static BUILT: Mutex<BTreeMap<&[&str], Result<PathBuf, String>>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    let result = built.entry(targets).or_insert_with(|| build(targets).map_err(|error| format!("{error:#}")));
    result.clone().map_err(anyhow::Error::msg)
}

fn build(targets: &[&str]) -> anyhow::Result<PathBuf> {
    if let Ok(dir) = std::env::var("TENURE_BIN_DIR") {
        return Ok(dir.into());
    }
    let dir = profile_dir();
    let profile = match dir.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(name) => name,
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let target = dir.parent().context("a profile's folder is in the target folder")?;
    // Examples add the features of development dependencies, with which `cargo test` has compiled everything. Programs
    // for measurements and releases are built without those.
    let like_tests = profile == "dev" && !targets.contains(&"--examples");
    let output = Command::new(cargo)
        .current_dir(repository())
        .args(["build", "--quiet", "--offline", "--profile", profile])
        .args(like_tests.then_some("--examples"))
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
    Ok(built(&["--workspace", "--bin", "tenure-bench"])?.join("tenure-bench"))
}

/// Builds the candidate of the Rust SDK, and returns its path.
pub fn sdk_candidate() -> anyhow::Result<PathBuf> {
    Ok(built(&["--bin", "sdk-candidate"])?.join("sdk-candidate"))
}
