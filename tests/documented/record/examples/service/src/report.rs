//! The leader's work.

use std::{path::PathBuf, time::Duration};

use tenure_client::{FencedError, FencedWriter, Term, WorkResult};

const INTERVAL: Duration = Duration::from_secs(1);

/// Writes a report every second until the term is cancelled.
pub(crate) async fn write_reports(term: Term, file: PathBuf, author: String) -> WorkResult {
    let token = term.token();
    tracing::info!(token, "leading");
    for number in (1_u64..).take_while(|_| !term.is_cancelled()) {
        let report = format!("report {number} by {author} with token {token}\n");
        let writer = FencedWriter::new(&file);
        // The process may be paused between the check above and this write, so the file checks the token too. The
        // write is awaited to its end, because the lease is released as soon as this function returns.
        match term.spawn_blocking(move || writer.write(token, report.as_bytes())).await? {
            Ok(()) => {}
            // The next renewal reports the loss, and cancels the term.
            Err(FencedError::Stale { seen, .. }) => {
                tracing::warn!(token, seen, "a newer leader has written the report")
            }
            Err(error) => return Err(format!("cannot write {}: {error}; check REPORT_FILE", file.display()).into()),
        }
        tokio::select! { () = tokio::time::sleep(INTERVAL) => {}, () = term.cancelled() => {} }
    }
    tracing::info!(token, "stopped working");
    Ok(())
}
