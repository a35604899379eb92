//! `tenure cluster backup`. The file gets its name only when all of it is on disk, and only its owner can read it.

use std::{
    fs::File,
    io::{self, Write as _},
    path::Path,
};

use rustix::process::Signal;
use serde_json::json;
use tenure_client::{
    Client, Error,
    v1::{BackupRequest, BackupSummary},
};

use crate::{
    base::{fail::Failed, hint, note::note},
    output::print::Printer,
    process::signals::Signals,
};

/// The number of bytes between two lines of progress.
const PROGRESS_BYTES: usize = 64 << 20;
/// The number of bytes between two syncs. One sync of the whole file would delay a replica on the same disk.
const SYNC_BYTES: usize = 4 << 20;

pub(super) async fn backup(client: &Client, printer: Printer, path: &Path, stale: bool) -> Result<(), Failed> {
    let shown = path.display().to_string();
    if shown == "-" || path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failed::Usage(format!("{shown} is not a regular file: specify a file for the backup")));
    }
    let mut signals = Signals::listen(&[Signal::INT, Signal::TERM, Signal::HUP])?;
    let written = tokio::select! {
        written = write(client, path, stale) => written,
        _ = signals.next() => Err(Failed::Interrupted),
    };
    let (BackupSummary { header, leases, held }, bytes) = written.map_err(|failed| match failed {
        Failed::Output(error) => Failed::Usage(format!("cannot write {shown}: {error}")),
        Failed::Client(ref error @ Error::NotApplied(_)) if !stale && !hint::has_no_majority(error) => {
            failed.hint("Without a quorum, use --stale to back up one replica's local state.")
        }
        other => other,
    })?;
    let header = header.unwrap_or_default();
    let (cluster, revision, node) = (header.cluster_id, header.revision, header.served_by);
    if printer.is_document() {
        return printer.document(&json!({
            "file": shown, "bytes": bytes, "leases": leases, "held": held,
            "clusterId": cluster, "revision": revision, "servedBy": node, "stale": stale,
        }));
    }
    printer.line(&format!(
        "wrote {shown} ({bytes} bytes): {leases} leases, {held} held, at revision {revision} of node {node}"
    ))
}

/// Writes the file, and returns its summary and its size.
async fn write(client: &Client, path: &Path, stale: bool) -> Result<(BackupSummary, usize), Failed> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (mut file, mut bytes) = (tempfile::NamedTempFile::new_in(dir)?, 0);
    let mut pieces = client.raw().backup(BackupRequest { stale }).await?;
    loop {
        let piece = pieces.next().await?;
        file.write_all(&piece.data)?;
        bytes += piece.data.len();
        if bytes % SYNC_BYTES < piece.data.len() || piece.summary.is_some() {
            file.as_file().sync_all()?;
        }
        if bytes % PROGRESS_BYTES < piece.data.len() {
            note(&format!("{} MiB received", bytes >> 20));
        }
        if let Some(summary) = piece.summary {
            file.persist(path).map_err(io::Error::from)?;
            File::open(dir)?.sync_all()?;
            return Ok((summary, bytes));
        }
    }
}
