//! Programs of other projects that tests use. Each is installed once, below the target folder.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

use crate::{binaries, releases::Release};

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

/// Builds `tenured` and `tenure` of a release from the history of git, and returns their folder.
pub fn release(release: &Release) -> anyhow::Result<PathBuf> {
    once(&format!("release-{}", release.name()), |dir| {
        // The releases share their dependencies, so they are built in one target folder, one at a time.
        let target = binaries::scratch().join("releases");
        let _turn = lock(&target)?;
        // A folder below this workspace would have its settings for cargo, too.
        let work = tempfile::tempdir()?;
        let sources = work.path().join(release.name());
        unpack(&release.commit, &sources)?;
        let mut cargo = cargo_in(&sources);
        cargo.envs([
            ("CARGO_PROFILE_DEV_OPT_LEVEL", "0"),
            ("CARGO_PROFILE_DEV_DEBUG", "false"),
            ("CARGO_INCREMENTAL", "0"),
        ]);
        cargo.args(["build", "--quiet", "--locked", "-p", "tenure-server", "-p", "tenure-cli"]);
        run(cargo.arg("--target-dir").arg(&target))?;
        fs::create_dir_all(dir.join("bin"))?;
        for program in ["tenured", "tenure"] {
            fs::copy(target.join("debug").join(program), dir.join("bin").join(program))?;
        }
        Ok(())
    })
}

/// Puts the sources of a commit into a new folder, without their profiles. Those would optimise, which takes three
/// times as long, and would differ between commits. The sources get our compiler, so that no other must be installed.
fn unpack(commit: &str, sources: &Path) -> anyhow::Result<()> {
    let (archive, manifest) = (sources.with_extension("tar"), sources.join("Cargo.toml"));
    run(Command::new("git").current_dir(binaries::repository()).args(["archive", commit, "--output"]).arg(&archive))
        .with_context(|| format!("git does not have the release {commit} here: run `git fetch --unshallow`"))?;
    fs::create_dir(sources)?;
    // With the times of the commit, cargo could take what it has built of another commit for up to date.
    run(Command::new("tar").current_dir(sources).args(["--touch", "-xf"]).arg(&archive))?;
    fs::copy(binaries::repository().join("rust-toolchain.toml"), sources.join("rust-toolchain.toml"))?;
    let text = fs::read_to_string(&manifest)?;
    let sections: Vec<&str> = text.split("\n[").filter(|section| !section.starts_with("profile.")).collect();
    Ok(fs::write(manifest, sections.join("\n["))?)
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
    let _turn = lock(&dir)?;
    let mark = dir.join("installed");
    if !mark.exists() {
        install(&dir).with_context(|| format!("cannot install {name}"))?;
        fs::write(mark, "")?;
    }
    Ok(dir.join("bin"))
}

/// Waits until no other test uses a folder, and keeps it until the result is dropped.
fn lock(dir: &Path) -> anyhow::Result<File> {
    let lock = File::create(dir.with_extension("lock"))?;
    lock.lock()?;
    Ok(lock)
}

/// Runs a program to its end, and fails with its errors if it fails.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("cannot run {:?}", command.get_program()))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
