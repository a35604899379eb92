//! `tenured restore`, `tenured recover` and `tenured check --backup`: their output.

use std::{path::Path, process::ExitCode};

use tempfile::NamedTempFile;
use tenure_server::{
    config::Settings,
    recovery::{self, Host, Survivors},
};
use tenure_text::{errln, outln};

use super::args::{Quarantine, Recover, Restore};

/// Verifies a backup. The exit code is 1 if it is damaged, and 2 if there is no such file.
pub(crate) fn check(file: &Path) -> ExitCode {
    let downloaded = match recovery::download(file) {
        Ok(downloaded) => downloaded,
        Err(error) => {
            errln!("tenured: {error:#}");
            return ExitCode::from(2);
        }
    };
    let local = downloaded.as_ref().map_or(file, NamedTempFile::path);
    match recovery::check_backup(local) {
        Ok(content) => {
            outln!("{} is sound: {content}", file.display());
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
    let data_dir = args.data_dir.or(configured).expect("the command line has one of them");
    let downloaded = recovery::download(&args.file)?;
    let local = downloaded.as_ref().map_or(args.file.as_path(), NamedTempFile::path);
    let prepared = Host::system().restore(local, &data_dir, args.quarantine.no_quarantine)?;
    outln!("restored to {}: {}\n", data_dir.display(), prepared.description);
    outln!(
        "Start this replica, and the other members with empty data directories. Then run `tenure cluster init`,\n\
         unless they have bootstrap = true."
    );
    explain_holds(&args.quarantine);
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
    if args.preview {
        outln!("This is a preview: nothing was changed.");
        return Ok(());
    }
    let members = Vec::from_iter(survivors.recover(&args.survivors, args.quarantine.no_quarantine)?);
    outln!("recovered: nodes {members:?} bootstrap a new cluster once each of them is recovered and started.");
    outln!(
        "Empty the data directories of all other members before they start again: together they would form the old \
         cluster."
    );
    outln!("Also delete bootstrap = true from their configuration, or they bootstrap a second cluster.");
    explain_holds(&args.quarantine);
    Ok(())
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        errln!("tenured: warning: {warning}.");
    }
}

fn explain_holds(quarantine: &Quarantine) {
    if quarantine.no_quarantine {
        outln!("All holders lose their leases, which are free immediately.");
    } else {
        outln!("All holders lose their leases, and nobody can acquire each of these for its full duration.");
    }
    outln!(
        "Grants that the old cluster made later are not known. If their holders use no fencing tokens, start only when \
         the\nlongest duration in use has passed since the old cluster stopped."
    );
}
