//! The time for which a restored or recovered cluster grants nothing, and the rule for choosing it.

use std::str::FromStr;

use tenure_proto::peer::v1::{BackupHead, Founding, MemberNode};

/// The longest quarantine that needs no decision of the operator.
const MAX_UNASKED_MS: u32 = 60_000;
/// The duration to assume if a state has seen no grant at all. It is the default of the SDKs and the CLI.
const DEFAULT_DURATION_MS: u32 = 15_000;
const MAX_DAYS: u32 = 49;

/// The length of a quarantine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quarantine {
    /// The longest duration that the old cluster has granted.
    Full,
    /// This number of milliseconds.
    Millis(u32),
}

/// The error of a restore or a recovery that needs `--quarantine`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the old cluster has granted leases of up to {longest}, and their holders may still be working. Choose how long \
     the new cluster grants nothing:\n  \
     --quarantine full      {longest}, which outlasts every such holder\n  \
     --quarantine DURATION  a shorter time, such as 30s or 0. This is safe only if by then {longest} have passed since \
     the old cluster stopped, or the remaining holders are stopped or fenced",
    longest = duration_text(*.0)
)]
pub struct Undecided(u32);

impl Quarantine {
    /// Returns the operator's choice, or the longest duration if that is short enough to need none.
    pub(crate) fn decide(chosen: Option<Self>, longest_ms: u32) -> Result<Self, Undecided> {
        chosen
            .or((longest_ms <= MAX_UNASKED_MS).then_some(Self::Millis(Self::Full.millis(longest_ms))))
            .ok_or(Undecided(longest_ms))
    }

    /// Returns the choice in a prepared directory. Releases up to 0.1.6 stored only whether there is a quarantine.
    pub(crate) fn of(head: &BackupHead) -> Self {
        let stored = head.founding.as_ref().and_then(|it| it.quarantine_ms.or(it.no_quarantine.then_some(0)));
        stored.map_or(Self::Full, Self::Millis)
    }

    /// Returns the instructions for a bootstrap with this quarantine.
    pub(crate) fn founding(self, members: Vec<MemberNode>) -> Founding {
        let quarantine_ms = match self {
            Self::Full => None,
            Self::Millis(ms) => Some(ms),
        };
        Founding { members, no_quarantine: false, quarantine_ms }
    }

    pub(crate) fn millis(self, longest_ms: u32) -> u32 {
        match self {
            Self::Full if longest_ms == 0 => DEFAULT_DURATION_MS,
            Self::Full => longest_ms,
            Self::Millis(ms) => ms,
        }
    }

    /// Tells the operator what this quarantine does.
    pub(crate) fn explain(self, longest_ms: u32) -> String {
        let effect = match self.millis(longest_ms) {
            0 => "grants them again at once".to_owned(),
            ms => format!("grants nothing for its first {}", duration_text(ms)),
        };
        let mut text = format!("All holders lose their leases, and the new cluster {effect}.");
        if self.millis(longest_ms) < longest_ms {
            let longest = duration_text(longest_ms);
            text += &format!(" Old holders may go on working until {longest} after the old cluster stopped.");
        }
        text
    }
}

impl FromStr for Quarantine {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.trim().eq_ignore_ascii_case("full") {
            return Ok(Self::Full);
        }
        let duration = tenure_text::duration::parse(text).map_err(|why| format!("use `full` or a duration. {why}"))?;
        let ms = u32::try_from(duration.as_micros().div_ceil(1_000)).ok().filter(|ms| *ms <= MAX_DAYS * 86_400_000);
        ms.map(Self::Millis).ok_or_else(|| format!("use `full`, or a duration of at most {MAX_DAYS}d"))
    }
}

/// Returns a duration exactly, in a form that `--quarantine` accepts.
pub(crate) fn duration_text(ms: u32) -> String {
    format!("{:#}", jiff::SignedDuration::from_millis(ms.into())).replace(' ', "")
}

#[cfg(test)]
mod tests {
    use super::{
        Quarantine::{Full, Millis},
        *,
    };

    #[test]
    fn more_than_a_minute_needs_a_decision() {
        assert_eq!(Quarantine::decide(None, 60_000), Ok(Millis(60_000)));
        assert_eq!(Quarantine::decide(None, 60_001), Err(Undecided(60_001)));
        for chosen in [Full, Millis(0), Millis(900_000)] {
            assert_eq!(Quarantine::decide(Some(chosen), 600_000), Ok(chosen));
        }
    }

    #[test]
    fn state_without_any_grant_waits_for_the_default_duration() {
        assert_eq!(Quarantine::decide(None, 0), Ok(Millis(15_000)));
        assert_eq!((Full.millis(0), Full.millis(2_000), Millis(0).millis(0)), (15_000, 2_000, 0));
    }

    #[test]
    fn choice_is_stored_and_that_of_an_earlier_release_is_understood() {
        let read = |founding| Quarantine::of(&BackupHead { founding: Some(founding), ..BackupHead::default() });
        for chosen in [Full, Millis(0), Millis(5)] {
            assert_eq!(read(chosen.founding(Vec::new())), chosen);
        }
        assert_eq!(read(Founding::default()), Full);
        assert_eq!(read(Founding { no_quarantine: true, ..Founding::default() }), Millis(0));
    }

    #[test]
    fn printed_durations_are_accepted_and_wrong_ones_are_explained() {
        for ms in [0, 1_500, 630_000, 86_400_000] {
            assert_eq!(duration_text(ms).parse(), Ok(Millis(ms)));
        }
        assert_eq!("full".parse(), Ok(Full));
        for wrong in ["", "60", "-1s", "none", "50d"] {
            assert!(wrong.parse::<Quarantine>().unwrap_err().contains("`full`"), "{wrong}");
        }
    }
}
