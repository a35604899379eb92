//! The sections `[backup]`, `[autopilot]` and `[tracing]`, and the key `log_level`.

use std::{fmt, path::PathBuf, time::Duration};

use serde::Deserialize;
use toml::Spanned;

use super::{ConfigError, file::Source, units::DurationText};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// The work that a replica does for its operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operations {
    /// The schedule of backups. `None`: the replica takes none by itself.
    pub backup: Option<BackupSettings>,
    /// The rules of the autopilot. `None`: only an operator changes the members.
    pub autopilot: Option<AutopilotSettings>,
    /// The URL to which spans are sent by OTLP over HTTP, with its path. `None`: the replica records no spans.
    pub traces_url: Option<String>,
    /// The web console.
    pub console: super::ConsoleSettings,
}

/// The schedule by which the raft leader takes backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    /// The time between two backups. Default 1 h.
    pub every: Duration,
    /// The number of backups of this cluster that are kept; 1 or more. Default 24.
    pub keep: usize,
    /// The place of the backups.
    pub to: BackupTarget,
}

/// A place for backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupTarget {
    /// A directory on the machine of the raft leader.
    Directory(PathBuf),
    /// A bucket of S3, or of a store with the same API. The variables `AWS_*` say how to reach it.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The folder in the bucket, which may be empty.
        prefix: String,
    },
}

impl fmt::Display for BackupTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(dir) => dir.display().fmt(f),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

/// The rules by which the raft leader changes the members without being asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AutopilotSettings {
    /// The time for which a learner must be healthy before it becomes a voter. Default 10 s.
    pub stable_for: Duration,
    /// The time without an answer after which a voter may be replaced. Default 5 min.
    pub dead_after: Duration,
    /// The number of voters that must be left after a removal; 3 or more. Default 3.
    pub min_voters: usize,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BackupSection {
    /// The interval between backups. Range: 1s to 31d. Default: 1h.
    every: Option<Spanned<DurationText>>,
    /// The number of backups to retain. Range: 1 to 10000. Default: 24.
    keep: Option<Spanned<u64>>,
    /// The destination: a directory or `s3://BUCKET/PREFIX`. Required.
    to: Spanned<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AutopilotSection {
    /// Enables the autopilot, which replaces dead voters with spare learners. Required.
    enabled: bool,
    /// How long a learner must be healthy before it is promoted. Range: 1s to 7d. Default: 10s.
    stable_for: Option<Spanned<DurationText>>,
    /// How long a voter must be unresponsive before it can be removed. Range: 1s to 7d. Default: 5m.
    dead_after: Option<Spanned<DurationText>>,
    /// The minimum number of voters that must remain after a removal. Range: 3 to 10000. Default: 3.
    min_voters: Option<Spanned<u64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TracingSection {
    /// The URL of an OTLP/HTTP collector. Required.
    endpoint: Spanned<String>,
}

pub(super) fn check(
    source: &Source<'_>,
    backup: Option<BackupSection>,
    autopilot: Option<AutopilotSection>,
    tracing: Option<TracingSection>,
    console: super::ConsoleSettings,
) -> Result<Operations, ConfigError> {
    Ok(Operations {
        console,
        backup: backup.map(|section| section.check(source)).transpose()?,
        autopilot: autopilot.map(|section| section.check(source)).transpose()?.flatten(),
        traces_url: tracing.map(|section| section.check(source)).transpose()?,
    })
}

pub(super) fn log_level(source: &Source<'_>, given: Spanned<String>) -> Result<String, ConfigError> {
    match crate::base::log_level::parse(given.get_ref()) {
        Ok(_) => Ok(given.into_inner()),
        Err(message) => Err(source.error_at(&given, "log_level", message)),
    }
}

/// Returns a count that is at least `min`, if one is given.
fn count(source: &Source<'_>, key: &str, given: Option<Spanned<u64>>, min: u64) -> Result<Option<usize>, ConfigError> {
    let Some(given) = given else { return Ok(None) };
    source.within(key, &given, min..=10_000)?;
    Ok(usize::try_from(given.into_inner()).ok())
}

impl BackupSection {
    fn check(self, source: &Source<'_>) -> Result<BackupSettings, ConfigError> {
        let text = self.to.get_ref();
        let to = match text.split_once("://").map(|(scheme, rest)| (scheme, rest.split_once('/').unwrap_or((rest, ""))))
        {
            None if !text.is_empty() => BackupTarget::Directory(text.into()),
            Some(("s3", (bucket, prefix))) if !bucket.is_empty() => {
                BackupTarget::S3 { bucket: bucket.into(), prefix: prefix.into() }
            }
            _ => return Err(source.error_at(&self.to, "backup.to", "must be a directory, or s3://BUCKET/FOLDER")),
        };
        Ok(BackupSettings {
            every: source.duration("backup.every", self.every.as_ref(), HOUR, SECOND..=HOUR * 24 * 31)?,
            keep: count(source, "backup.keep", self.keep, 1)?.unwrap_or(24),
            to,
        })
    }
}

impl AutopilotSection {
    fn check(self, source: &Source<'_>) -> Result<Option<AutopilotSettings>, ConfigError> {
        let time = |key, given, default| source.duration(key, given, default, SECOND..=HOUR * 24 * 7);
        let settings = AutopilotSettings {
            stable_for: time("autopilot.stable_for", self.stable_for.as_ref(), SECOND * 10)?,
            dead_after: time("autopilot.dead_after", self.dead_after.as_ref(), SECOND * 300)?,
            min_voters: count(source, "autopilot.min_voters", self.min_voters, 3)?.unwrap_or(3),
        };
        Ok(self.enabled.then_some(settings))
    }
}

impl TracingSection {
    fn check(self, source: &Source<'_>) -> Result<String, ConfigError> {
        let text = self.endpoint.get_ref();
        match text.parse::<http::Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https"))) {
            Some(url) if url.path() == "/" => Ok(format!("{}/v1/traces", text.trim_end_matches('/'))),
            Some(_) => Ok(text.clone()),
            None => {
                let message =
                    "must be the URL at which a collector accepts OTLP over HTTP, such as http://127.0.0.1:4318";
                Err(source.error_at(&self.endpoint, "tracing.endpoint", message))
            }
        }
    }
}
