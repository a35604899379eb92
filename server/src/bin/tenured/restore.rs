//! `tenured restore`, `tenured recover` and `tenured check --backup`: their output.

use std::{path::Path, process::ExitCode};

use tenure_server::{
    config::Settings,
    recovery::{self, Host, Source, Survivors},
};
use tenure_text::{errln, escape::shown, outln};

use super::args::{Recover, Restore};

const PREVIEW: &str = "This is a preview: nothing was changed.";

/// Opens a backup, and says which one it is if `file` is a folder.
fn open(file: &Path) -> anyhow::Result<Source> {
    let source = Source::open(file)?;
    if source.location != file {
        errln!("tenured: the newest backup is {}", shown(&source.location.to_string_lossy()));
    }
    if let Some(other) = source.of_other_clusters.first() {
        let (clusters, other) = (source.of_other_clusters.len() + 1, shown(other));
        warn(Some(format!("the folder has backups of {clusters} clusters: to use another, name it, such as {other}")));
    }
    Ok(source)
}

/// Verifies a backup. The exit code is 1 if it is damaged, and 2 if there is no such file.
pub(crate) fn check(file: &Path) -> ExitCode {
    let source = match open(file) {
        Ok(source) => source,
        Err(error) => {
            errln!("tenured: {error:#}");
            return ExitCode::from(2);
        }
    };
    let local = source.path();
    match recovery::check_backup(local) {
        Ok(content) => {
            outln!("{} is sound: {content}", source.location.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            errln!("tenured: {error:#}");
            ExitCode::from(if local.is_file() { 1 } else { 2 })
        }
    }
}

pub(crate) fn restore(args: Restore) -> anyhow::Result<()> {
    let configured = args.config.as_deref().map(Settings::load).transpose()?.map(|settings| settings.config.data_dir);
    let source = open(&args.file)?;
    let local = source.path();
    let prepared = if let Some(data_dir) = args.data_dir.or(configured).filter(|_| !args.preview) {
        let prepared = Host::system().restore(local, &data_dir, args.quarantine.chosen())?;
        outln!("restored to {}: {}\n", data_dir.display(), prepared.description);
        outln!(
            "Start this replica, and the other members with empty data directories. Then run `tenure cluster init`,\n\
             unless they have bootstrap = true."
        );
        prepared
    } else {
        let prepared = Host::system().preview(local, args.quarantine.chosen())?;
        outln!("{} can be restored: {}\n\n{PREVIEW}", source.location.display(), prepared.description);
        prepared
    };
    outln!("{}", prepared.quarantine);
    warn(prepared.token_warning);
    Ok(())
}

pub(crate) fn recover(args: &Recover) -> anyhow::Result<()> {
    let config = args.config.as_deref().map(Settings::load).transpose()?.map(|settings| settings.config);
    let mut data_dirs = args.data_dirs.clone();
    if data_dirs.is_empty() {
        data_dirs.extend(config.as_ref().map(|config| config.data_dir.clone()));
    }
    let members = config.map(|config| config.initial_members).unwrap_or_default();
    let survivors = Survivors::read(&data_dirs, &members)?;
    outln!("{survivors}");
    warn(survivors.token_warning());
    let quarantine = survivors
        .explain_quarantine(args.quarantine.chosen())
        .unwrap_or_else(|undecided| format!("The recovery needs a decision, because {undecided}."));
    if args.preview {
        outln!("{PREVIEW}");
    } else {
        let members = Vec::from_iter(survivors.recover(&args.survivors, args.quarantine.chosen())?);
        outln!("recovered: nodes {members:?} bootstrap a new cluster once each of them is recovered and started.");
        outln!(
            "Empty the data directories of all other members before they start again: unless they reach the new \
             cluster,\nthey would form the old one."
        );
        outln!("Also delete bootstrap = true from their configuration, or they bootstrap a second cluster.");
    }
    outln!("{quarantine}");
    Ok(())
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        errln!("tenured: warning: {warning}.");
    }
}
