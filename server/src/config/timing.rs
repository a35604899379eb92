//! The section `[raft]`: a profile or a round trip gives the timing, and single keys change it.

use std::time::Duration;

use serde::Deserialize;
use toml::Spanned;

use super::{ConfigError, RaftTiming, file::Source, units::DurationText};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RaftSection {
    /// A preset round-trip time: "lan" is 50 ms, and "wan" is 200 ms. Default: "lan".
    profile: Option<Profile>,
    /// The longest round-trip time between replicas, as an alternative to `profile`. It raises the defaults of
    /// `heartbeat`, `election_min` and `election_max` to 0.5, 3 and 6 times this value. Range: 1ms to 500ms.
    /// Default: 50ms.
    round_trip: Option<Spanned<DurationText>>,
    /// The Raft heartbeat interval. It must be less than half of `election_min`. Range: 5ms to 10s. Default: 50ms.
    heartbeat: Option<Spanned<DurationText>>,
    /// The minimum election timeout. Range: 20ms to 60s. Default: 150ms.
    election_min: Option<Spanned<DurationText>>,
    /// The maximum election timeout. An unresponsive Raft leader is replaced after one to two times this value.
    /// Range: 30ms to 120s. Default: 300ms.
    election_max: Option<Spanned<DurationText>>,
}

/// A name for the distance between replicas.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Profile {
    Lan,
    Wan,
}

/// Returns the timing that the profile or the round trip stands for.
fn by_distance(source: &Source<'_>, section: &RaftSection) -> Result<RaftTiming, ConfigError> {
    let ms = Duration::from_millis;
    let of_profile = match (section.profile, &section.round_trip) {
        (Some(_), Some(both)) => {
            return Err(source.error_at(both, "raft.round_trip", "duplicates raft.profile: set only one of them"));
        }
        (Some(Profile::Wan), None) => ms(200),
        _ => ms(50),
    };
    let given = section.round_trip.as_ref();
    source.duration("raft.round_trip", given, of_profile, ms(1)..=super::MAX_ROUND_TRIP).map(RaftTiming::for_round_trip)
}

pub(super) fn raft(source: &Source<'_>, section: &RaftSection) -> Result<RaftTiming, ConfigError> {
    let default = by_distance(source, section)?;
    let ms = Duration::from_millis;
    let heartbeat = ("raft.heartbeat", section.heartbeat.as_ref());
    let election_min = ("raft.election_min", section.election_min.as_ref());
    let election_max = ("raft.election_max", section.election_max.as_ref());
    let read = |(key, given), default, range| source.duration(key, given, default, range);
    let timing = RaftTiming {
        heartbeat: read(heartbeat, default.heartbeat, ms(5)..=ms(10_000))?,
        election_min: read(election_min, default.election_min, ms(20)..=ms(60_000))?,
        election_max: read(election_max, default.election_max, ms(30)..=ms(120_000))?,
    };
    // The error names a key that the file has, because the defaults agree with each other.
    let conflict = |other, message: String| match (other, election_min) {
        ((key, Some(at)), _) | (_, (key, Some(at))) => source.error_at(at, key, message),
        (_, (key, None)) => source.error_for_file(key, message),
    };
    if timing.heartbeat * 2 >= timing.election_min {
        let message = format!(
            "twice the heartbeat ({:?}) must be less than election_min ({:?}), so that one lost heartbeat does not \
             start an election",
            timing.heartbeat, timing.election_min
        );
        return Err(conflict(heartbeat, message));
    }
    if timing.election_min >= timing.election_max {
        let message = format!(
            "election_min ({:?}) must be less than election_max ({:?})",
            timing.election_min, timing.election_max
        );
        return Err(conflict(election_max, message));
    }
    Ok(timing)
}
