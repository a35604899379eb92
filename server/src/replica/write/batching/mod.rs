//! Decides when queued commands become a log entry. It reads no clock, does no I/O and starts no timer.
//!
//! A commit costs as much CPU as dozens of commands, so commands share entries (group commit). [`Policy::next`] has the
//! raft leader's rules, in order. [`RoutinePause`] is the part of the state that each queue keeps, because followers
//! need it too, and because senders consult it without waking Raft's thread.
//!
//! **Invariant**: while the pipeline has room for it and no retry is pending, a command waits for at most
//! [`MAX_LINGER`]. Only a routine renewal may wait for [`ROUTINE_PAUSE`] before that. A tick waits for neither.
//!
//! **Invariant**: all entries in flight together have no more ordinary commands than one entry may have. So a renewal
//! waits behind no more work with pipelining than without it.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tenure_lease::LeaseTime;

use super::lease_clock::LeaseClock;
use crate::base::{backoff::RETRY_DELAY, clock::Readings, overlap::Overlap};

/// The largest number of commands in an entry.
pub(super) const MAX_ENTRY_COMMANDS: usize = 4_096;
/// The bytes that a follower can take, write and fsync without delaying the heartbeat.
pub(super) const MAX_ENTRY_BYTES: usize = 1 << 20;
/// The bytes in flight from which not even renewals get a further entry.
const MAX_BYTES_IN_FLIGHT: usize = 3 * MAX_ENTRY_BYTES;

/// The time beyond the round trip above which an entry counts as slow.
const SLOW_ENTRY: Duration = Duration::from_millis(40);
/// The number of ordinary commands that may be in flight, however slow entries are.
const MIN_WINDOW: usize = 256;

/// The load is light with fewer entries and commands in flight than these.
const LIGHT_ENTRIES: usize = 4;
const LIGHT_COMMANDS: usize = 8;
/// The round trip below which pipelining makes writes slower, because they wait for CPU and not for the network.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(500);

/// The longest time for which a batch waits for more commands.
const MAX_LINGER: Duration = Duration::from_millis(2);
/// The largest number of blocked acquires that linger. More are worth an entry of their own.
const MAX_BLOCKED_ACQUIRES: usize = 4;
/// The number of commands from which an entry is busy.
const BUSY_ENTRY: usize = 8;
/// The number of commands beside which the cost of their commit is small.
const MAX_TARGET_BATCH: usize = 256;

/// The milliseconds of lease clock between two entries while anything is held or waited for. A change of raft leader
/// may cost that much (promise G4).
const TICK_MS: u64 = 500;
/// The smallest number of milliseconds of lease clock between an entry and a tick, so that the deadlines of many leases
/// share ticks.
const MIN_TICK_GAP_MS: u64 = 5;

/// The time between two batches of routine renewals. One that is sent to a follower can wait so long there, and again
/// at the raft leader.
pub(super) const ROUTINE_PAUSE: Duration = Duration::from_millis(50);
/// The largest number of routine renewals that wait in a queue. More are worth an entry of their own.
pub(super) const MAX_ROUTINE: usize = 1_024;
/// The number of consecutive useless pauses after which pauses are suspended. A single one may be chance.
const MAX_USELESS_PAUSES: u32 = 3;
/// The time for which pauses are then suspended, before one more is tried.
const SUSPENSION: Duration = Duration::from_secs(1);

/// A read-only view of the raft leader. Most answers take a lock, so the policy asks only for those that it needs.
pub(super) trait Observations {
    /// Returns the time in which a quorum answers.
    fn round_trip(&self) -> Duration;
    /// Tells whether the cluster's Bootstrap is applied.
    fn is_bootstrapped(&self) -> bool;
    /// Tells whether the next entry would raise the cluster to a version that this build serves.
    fn is_upgrade_due(&self) -> bool;
    /// Returns the number of queued commands.
    fn queued(&self) -> usize;
    /// Returns [`RoutinePause::is_ready`] for the queue.
    fn is_queue_ready(&self) -> bool;
    /// Tells whether the queue has from one to `most` commands, all of them acquires behind other waiters.
    fn has_only_blocked_acquires(&self, most: usize) -> bool;
    /// Returns the earliest timer of the applied state. `None`: nothing is held or waited for.
    fn next_timer(&self) -> Option<Timer>;
    fn lease_clock(&self) -> &LeaseClock;
}

/// A deadline in the applied state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timer {
    pub(super) deadline: LeaseTime,
    /// The stamp of the last applied entry.
    pub(super) applied: LeaseTime,
}

/// The proposer's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Propose the cluster's first command.
    Bootstrap,
    /// Admit commands to the queue.
    OpenQueue,
    /// Propose the queued commands, or an empty entry if there are none.
    Tick {
        max_ordinary: usize,
    },
    /// Propose the queued commands. The batch is empty if none of them fits, or if their senders have given up.
    Propose {
        max_ordinary: usize,
        if_empty: Wait,
    },
    Wait(Wait),
}

/// The events after which the proposer asks again. The result of an entry is always one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) timeout: Option<Duration>,
    pub(super) wake_on: WakeOn,
}

/// The state of the queue that ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WakeOn {
    Nothing,
    Ready,
    /// The queue is ready and has priority commands.
    PriorityReady,
    /// One more command is queued.
    Arrival,
}

/// The commands of entries, the ordinary ones among them, and the bytes of all.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) commands: usize,
    pub(super) ordinary: usize,
    pub(super) bytes: usize,
}

/// The result of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Completion {
    pub(super) committed: bool,
    /// The number of applied commands whose senders may send more at once.
    pub(super) answered: usize,
    pub(super) load: Load,
    pub(super) took: Duration,
}

/// The batching state of one raft leader in one term.
#[derive(Debug)]
pub(super) struct Policy {
    is_queue_open: bool,
    is_backing_off: bool,
    entries_in_flight: usize,
    in_flight: Load,
    /// The number of ordinary commands that may be in flight.
    window: usize,
    last_proposed_at: Readings,
    /// The number of commands for which the next batch lingers.
    target_batch: usize,
    lingering_since: Option<Readings>,
}

impl Policy {
    pub(super) fn new() -> Self {
        Self {
            is_queue_open: false,
            is_backing_off: false,
            entries_in_flight: 0,
            in_flight: Load::default(),
            window: MAX_ENTRY_COMMANDS,
            last_proposed_at: Readings::default(),
            target_batch: 0,
            lingering_since: None,
        }
    }

    pub(super) fn next(&mut self, seen: &impl Observations, now: Readings) -> Step {
        if self.is_backing_off {
            // The last entry failed, and an immediate retry would most likely fail too.
            return Step::Wait(Wait { timeout: Some(RETRY_DELAY), wake_on: WakeOn::Nothing });
        }
        let until_room = self.until_room(seen, now);
        if until_room != Some(Duration::ZERO) {
            // Commands collect for the next entry meanwhile, and none of them can make room.
            return Step::Wait(Wait { timeout: until_room, wake_on: WakeOn::Nothing });
        }
        if !self.is_queue_open {
            // No command may precede the Bootstrap in the log.
            self.is_queue_open = seen.is_bootstrapped();
            return if self.is_queue_open { Step::OpenQueue } else { Step::Bootstrap };
        }
        let until_tick = self.until_tick(seen, now);
        let linger = self.linger(seen, now).min(until_tick.unwrap_or(Duration::MAX));
        if !linger.is_zero() {
            // More commands are about to come, and no tick is due before then.
            return Step::Wait(Wait { timeout: Some(linger), wake_on: WakeOn::Arrival });
        }
        self.lingering_since = None;
        self.target_batch = 0;

        let max_ordinary = self.max_ordinary();
        if until_tick == Some(Duration::ZERO) {
            // A tick takes the paused renewals along, so that no expiry overtakes them.
            return Step::Tick { max_ordinary };
        }
        // Ordinary commands that do not fit would wake the proposer again and again.
        let wake_on = if max_ordinary == 0 { WakeOn::PriorityReady } else { WakeOn::Ready };
        let idle = Wait { timeout: until_tick, wake_on };
        if !seen.is_queue_ready() {
            // The queue is empty, or has only paused renewals.
            return Step::Wait(idle);
        }
        Step::Propose { max_ordinary, if_empty: idle }
    }

    pub(super) const fn on_proposed(&mut self, load: Load, now: Readings) {
        self.entries_in_flight += 1;
        self.in_flight.commands += load.commands;
        self.in_flight.ordinary += load.ordinary;
        self.in_flight.bytes += load.bytes;
        self.last_proposed_at = now;
    }

    /// Takes the result of an entry, the round trip to a quorum, and the number of commands that are queued now.
    pub(super) fn on_completed(&mut self, entry: Completion, round_trip: Duration, queued: usize) {
        self.entries_in_flight -= 1;
        self.in_flight.commands -= entry.load.commands;
        self.in_flight.ordinary -= entry.load.ordinary;
        self.in_flight.bytes -= entry.load.bytes;
        self.is_backing_off = !entry.committed;

        let processing = entry.took.saturating_sub(round_trip);
        if processing > SLOW_ENTRY {
            // Renewals wait too long behind entries of this size.
            self.window = (self.window / 2).max(MIN_WINDOW);
        } else if processing < SLOW_ENTRY / 2 {
            // Twice the work would not be slow either.
            self.window = (self.window * 2).min(MAX_ENTRY_COMMANDS);
        }

        self.target_batch = if entry.answered < BUSY_ENTRY {
            // So few senders are not worth a timer.
            0
        } else {
            // Only a part of the senders is awaited, so that the others are served while the next entry is in flight.
            ((entry.answered + queued) * 2 / 3).min(MAX_TARGET_BATCH)
        };
    }

    /// Notes that the timeout of the last [`Wait`] has passed.
    pub(super) const fn on_timeout(&mut self) {
        self.is_backing_off = false;
    }

    /// Returns the time until the pipeline has room for an entry. `None`: another one must complete first.
    fn until_room(&self, seen: &impl Observations, now: Readings) -> Option<Duration> {
        if self.entries_in_flight == 0 {
            return Some(Duration::ZERO);
        }
        if !self.is_queue_open {
            // The Bootstrap is in flight, and must not be proposed twice.
            return None;
        }
        if self.in_flight.bytes >= MAX_BYTES_IN_FLIGHT {
            // More would only queue up in front of the followers.
            return None;
        }
        let round_trip = seen.round_trip();
        if round_trip < MIN_ROUND_TRIP {
            // A second entry would only take CPU from the first.
            return None;
        }
        let is_light = self.entries_in_flight < LIGHT_ENTRIES && self.in_flight.commands < LIGHT_COMMANDS;
        if is_light {
            // A timer would take as long as the round trip between zones.
            return Some(Duration::ZERO);
        }
        let pace = Overlap::for_round_trip(round_trip);
        if self.entries_in_flight >= pace.most {
            // The entries in flight already span a round trip.
            return None;
        }
        Some(pace.gap.saturating_sub(elapsed(self.last_proposed_at, now)))
    }

    /// Returns the number of ordinary commands that the next entry may have.
    const fn max_ordinary(&self) -> usize {
        if self.in_flight.ordinary == 0 {
            // Renewals must not starve ordinary commands, however many bytes they have.
            return self.window;
        }
        if self.in_flight.bytes >= MAX_ENTRY_BYTES {
            // The remaining bytes are reserved for renewals.
            return 0;
        }
        self.window.saturating_sub(self.in_flight.ordinary)
    }

    /// Returns the time for which the batch still waits for more commands. The first such answer starts that time.
    fn linger(&mut self, seen: &impl Observations, now: Readings) -> Duration {
        if !self.expects_more(seen) {
            return Duration::ZERO;
        }
        let since = *self.lingering_since.get_or_insert(now);
        MAX_LINGER.saturating_sub(elapsed(since, now))
    }

    fn expects_more(&self, seen: &impl Observations) -> bool {
        if seen.queued() < self.target_batch {
            // The senders of a busy entry are about to send more, and would just miss the next one.
            return true;
        }
        // After a hand-over, the old holder asks for the lease again while the new one releases it. If the acquire took
        // an entry of its own, each hand-over would cost two commits.
        seen.has_only_blocked_acquires(MAX_BLOCKED_ACQUIRES)
    }

    /// Returns the time until an entry is due even without commands.
    fn until_tick(&self, seen: &impl Observations, now: Readings) -> Option<Duration> {
        if self.entries_in_flight > 0 {
            // These entries may change the timers.
            return None;
        }
        if seen.is_upgrade_due() {
            // A cluster without commands and timers must be migrated too.
            return Some(Duration::ZERO);
        }
        // Without a timer, the lease clock may stand still.
        let timer = seen.next_timer()?;
        if timer.deadline < timer.applied {
            // More leases have expired than one entry can end.
            return Some(Duration::ZERO);
        }
        let last = seen.lease_clock().last();
        // A lease expires when the clock is past the deadline, not at it.
        let due = timer.deadline.after(1).clamp(last.after(MIN_TICK_GAP_MS), last.after(TICK_MS));
        Some(seen.lease_clock().until(due, now))
    }
}

fn elapsed(since: Readings, now: Readings) -> Duration {
    Duration::from_nanos(now.elapsed_min(since))
}

/// Returns the number of routine renewals that may wait in a queue with this limit. A pause must not fill the queue, so
/// the next one counts as urgent, and takes the others along.
pub(super) fn max_routine(queue_limit: usize) -> usize {
    (queue_limit / 16).min(MAX_ROUTINE)
}

/// Holds routine renewals (`api/grpc/routine.rs`) back after others of their kind have left the queue.
#[derive(Debug, Default)]
pub(super) struct RoutinePause {
    phase: Phase,
    /// The number of consecutive pauses without an arrival in their second half.
    useless: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    FirstHalf,
    SecondHalf {
        has_arrival: bool,
    },
    Suspended,
}

/// What a queue does when the timer of its pause has fired.
#[derive(Clone, Copy, Debug)]
pub(super) struct PauseStep {
    /// True if the task that drains the queue must be woken.
    pub(super) wake: bool,
    /// The time until the next [`RoutinePause::on_timeout`].
    pub(super) timeout: Option<Duration>,
}

impl RoutinePause {
    /// Tells whether a batch is due from `queued` commands, of which `routine` are routine renewals.
    pub(super) const fn is_ready(&self, queued: usize, routine: usize) -> bool {
        if self.is_active() { queued > routine } else { queued > 0 }
    }

    /// Notes a queued command, and tells whether the task that drains the queue must be woken.
    pub(super) const fn on_arrival(&mut self, is_routine: bool) -> bool {
        if !is_routine {
            return true;
        }
        if let Phase::SecondHalf { has_arrival } = &mut self.phase {
            *has_arrival = true;
        }
        // The wake-up is most of an entry's cost, and the end of the pause has one for all.
        !self.is_active()
    }

    /// Notes a batch with routine renewals. If that begins a pause, returns the time until [`Self::on_timeout`].
    pub(super) fn on_routine_batch(&mut self) -> Option<Duration> {
        if self.phase != Phase::Idle {
            // A batch neither extends a pause nor ends a suspension.
            return None;
        }
        self.phase = Phase::FirstHalf;
        Some(ROUTINE_PAUSE / 2)
    }

    pub(super) fn on_timeout(&mut self) -> PauseStep {
        match self.phase {
            Phase::FirstHalf => {
                self.phase = Phase::SecondHalf { has_arrival: false };
                PauseStep { wake: false, timeout: Some(ROUTINE_PAUSE / 2) }
            }
            Phase::SecondHalf { has_arrival } => {
                // Independent holders arrive throughout a pause. A client that renews its leases sequentially arrives
                // at the start, and then waits for the response.
                self.useless = if has_arrival { 0 } else { self.useless.saturating_add(1) };
                if self.useless >= MAX_USELESS_PAUSES {
                    // These pauses have only delayed sequential clients.
                    self.phase = Phase::Suspended;
                    return PauseStep { wake: true, timeout: Some(SUSPENSION) };
                }
                self.phase = Phase::Idle;
                PauseStep { wake: true, timeout: None }
            }
            Phase::Suspended | Phase::Idle => {
                self.phase = Phase::Idle;
                PauseStep { wake: false, timeout: None }
            }
        }
    }

    const fn is_active(&self) -> bool {
        matches!(self.phase, Phase::FirstHalf | Phase::SecondHalf { .. })
    }
}
