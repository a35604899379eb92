//! Loads a library that injects faults into a replica.

use std::{path::Path, process::Command};

use crate::{binaries, installed, replica::Replica};

/// Compiles a C file of this folder, and loads it at the next start. A variable tells it the path that controls it.
pub(crate) fn install(replica: &mut Replica, source: &str, variable: &str, control: &Path) -> anyhow::Result<()> {
    let library = replica.config.with_extension("so");
    installed::run(
        Command::new("cc")
            .args(["-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"])
            .arg(&library)
            .arg(binaries::repository().join("tests/process/src").join(source)),
    )?;
    let variables = [("LD_PRELOAD", &*library), (variable, control)];
    replica.env.extend(variables.map(|(name, path)| (name.to_owned(), path.display().to_string())));
    Ok(())
}
