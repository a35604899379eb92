//! Lets the runtimes of a replica watch each other, because a frozen one cannot report itself.
//!
//! Silence is counted in the beats of the other runtimes and not by a clock, so a pause of the whole process is none.

use std::time::Duration;

/// The time between two beats of a runtime.
pub(crate) const BEAT_INTERVAL: Duration = Duration::from_millis(500);

/// For each runtime, the number of beats that each other one has made since its own last beat.
#[derive(Debug, Default)]
pub(crate) struct Pulses(Vec<Vec<u32>>);

impl Pulses {
    pub(crate) fn new(runtimes: usize) -> Self {
        Self(vec![vec![0; runtimes]; runtimes])
    }

    /// Records a beat of the runtime with this index.
    pub(crate) fn beat(&mut self, runtime: usize) {
        for missed in &mut self.0 {
            missed[runtime] = missed[runtime].saturating_add(1);
        }
        self.0[runtime].fill(0);
    }

    /// Returns the longest time for which one runtime has been silent while another one ran.
    pub(crate) fn longest_silence(&self) -> Duration {
        BEAT_INTERVAL * self.0.iter().flatten().copied().max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_grows_until_every_runtime_beats_again() {
        let mut pulses = Pulses::new(3);
        for _ in 0..10 {
            pulses.beat(0);
            pulses.beat(2);
        }
        assert_eq!(pulses.longest_silence(), 10 * BEAT_INTERVAL);
        pulses.beat(1);
        assert_eq!(pulses.longest_silence(), BEAT_INTERVAL);
    }
}
