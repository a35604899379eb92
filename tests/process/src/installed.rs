//! Programs of other projects that tests use. Each is installed once, below the target folder.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use crate::binaries;

/// Returns the `bin` folder of a virtual environment of Python with these packages from PyPI.
pub fn from_pypi(packages: &[&str]) -> anyhow::Result<PathBuf> {
    once(&packages.join("+"), |dir| {
        run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(dir))?;
        run(Command::new(dir.join("bin/python")).args(["-m", "pip", "install", "--quiet"]).args(packages))
    })
}

/// Returns the `bin` folder of a package from conda-forge. It needs micromamba.
pub fn from_conda_forge(package: &str) -> anyhow::Result<PathBuf> {
    once(package, |dir| {
        let create = ["create", "--yes", "--quiet", "--channel", "conda-forge", package, "--prefix"];
        run(Command::new("micromamba").args(create).arg(dir))
    })
}

/// Builds the workspace in a folder of `tests/`, and returns the folder of its programs.
pub fn from_workspace(name: &str) -> anyhow::Result<PathBuf> {
    let target = binaries::profile_dir().with_file_name(name);
    let mut cargo = cargo_in(&binaries::repository().join("tests").join(name));
    run(cargo.args(["build", "--quiet", "--locked", "--target-dir"]).arg(&target))?;
    Ok(target.join("debug"))
}

/// Builds the candidate of an SDK in `sdk/`, and returns the program.
pub fn sdk_candidate(language: &str) -> anyhow::Result<PathBuf> {
    let dir = binaries::scratch().join(format!("candidate-{language}"));
    fs::create_dir_all(&dir)?;
    run(Command::new(binaries::repository().join("sdk").join(language).join("build-candidate.sh")).arg(&dir))?;
    Ok(dir.join("candidate"))
}

/// Builds the `tenured` of the previous release, whose commit or tag is in `tests/previous-release`. `None`: this copy of
/// the sources has no such history.
pub fn previous_release() -> anyhow::Result<Option<PathBuf>> {
    let release = fs::read_to_string(binaries::repository().join("tests/previous-release"))?.trim().to_owned();
    let git = |args: &[&str]| run(Command::new("git").current_dir(binaries::repository()).args(args));
    if git(&["cat-file", "-e", &release]).is_err() {
        return Ok(None);
    }
    let bin = once(&format!("tenured-{release}"), |dir| {
        // A folder below this workspace would have its settings for cargo, too.
        let sources = tempfile::tempdir()?;
        git(&["archive", "--output", &sources.path().join("sources.tar").to_string_lossy(), &release])?;
        run(Command::new("tar").current_dir(&sources).args(["-xf", "sources.tar"]))?;
        let mut cargo = cargo_in(sources.path());
        // Without optimisation the build takes a third of the time.
        cargo.envs([
            ("CARGO_PROFILE_DEV_OPT_LEVEL", "0"),
            ("CARGO_PROFILE_DEV_DEBUG", "false"),
            ("CARGO_INCREMENTAL", "0"),
        ]);
        run(cargo.args(["build", "--quiet", "--locked", "-p", "tenure-server", "--target-dir", "target"]))?;
        fs::create_dir_all(dir.join("bin"))?;
        Ok(fs::copy(sources.path().join("target/debug/tenured"), dir.join("bin/tenured")).map(drop)?)
    })?;
    Ok(Some(bin.join("tenured")))
}

/// Returns the command for cargo in another workspace, which is built without the flags of this one.
fn cargo_in(workspace: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(workspace).env("RUSTFLAGS", "");
    cargo
}

/// Calls `install` with a folder, unless an earlier call has succeeded. Tests that need the same folder wait meanwhile.
fn once(name: &str, install: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<PathBuf> {
    let dir = binaries::scratch().join(name.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
    let lock = File::create(dir.with_extension("lock"))?;
    lock.lock()?;
    let mark = dir.join("installed");
    if !mark.exists() {
        install(&dir).with_context(|| format!("cannot install {name}"))?;
        fs::write(mark, "")?;
    }
    Ok(dir.join("bin"))
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("cannot run {:?}", command.get_program()))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
