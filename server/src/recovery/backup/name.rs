//! The names of scheduled backups: `tenure-TIME-CLUSTER.backup`, with the time in UTC.

use jiff::{Timestamp, civil::DateTime, tz::Offset};

pub(super) const BEGINNING: &str = "tenure-";
const TIME: &str = "%Y%m%dT%H%M%SZ";

pub(super) fn format(time: Timestamp, cluster_id: &str) -> String {
    format!("{BEGINNING}{}-{cluster_id}.backup", time.strftime(TIME))
}

/// Returns the time and the cluster id. `None`: the file is no scheduled backup.
pub(super) fn parse(name: &str) -> Option<(Timestamp, &str)> {
    let (time, cluster_id) = name.strip_prefix(BEGINNING)?.strip_suffix(".backup")?.split_once('-')?;
    Some((Offset::UTC.to_timestamp(DateTime::strptime(TIME, time).ok()?).ok()?, cluster_id))
}
