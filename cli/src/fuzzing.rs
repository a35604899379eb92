//! Entry points for the fuzz targets in tests/fuzz: the parsers of manifests and durations, and the output of leases.
//! Releases are built without this module.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "for one crate, which has them all in one place")]

use std::time::Duration;

use jiff::Timestamp;
use tenure_client::v1;

use crate::{
    base::text,
    manifest,
    output::{rows, view},
};

/// The kind, name and hold duration that one document of a manifest asks for.
pub type Wanted = (&'static str, String, Option<Duration>);

/// Reads a file as `apply -f` does.
pub fn manifest(text: &str) -> Result<Vec<Wanted>, String> {
    let all = manifest::read(text.as_bytes())?;
    Ok(all.into_iter().map(|wanted| (wanted.kind, wanted.name, wanted.hold.map(|hold| hold.duration))).collect())
}

/// Parses a duration as flags do.
pub fn duration(text: &str) -> Result<Duration, String> {
    text::parse_duration(text)
}

/// Formats a duration as `-o json` does.
#[must_use]
pub fn json_duration(duration: Duration) -> String {
    text::json_duration(duration)
}

/// Formats a lease, its holds and an event about it, as tables and as JSON.
#[must_use]
pub fn shown(lease: &v1::Lease, event: &v1::Event) -> String {
    let now = Timestamp::UNIX_EPOCH;
    let mut rows =
        vec![rows::lease(lease, true, now, false), rows::lease(lease, true, now, true), rows::event(event, true, now)];
    rows.extend(lease.recent_holds.iter().map(|hold| rows::hold(hold, true, now)));
    let cells: Vec<String> = rows.into_iter().flatten().map(|cell| cell.0).collect();
    let json = serde_json::to_string(&(view::Lease::from(lease), view::Event::new(event, now)))
        .expect("what is shown is plain data");
    cells.join(" ") + &json
}
