//! The signals and times with which a process waits for a lease, or between two commands.

use std::{pin::pin, time::Duration};

use rustix::process::{Signal, WaitOptions, wait};

use crate::process::signals::{ENDING, Signals, suspend_ourselves};

/// The signals that are passed on to the command. TSTP stops the command and this process, CONT continues both.
pub(crate) const HANDLED: &[Signal] = &[
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::TSTP,
    Signal::CONT,
    Signal::CHILD,
];

/// The longest timer. Timers stand still while the machine sleeps, so a long one would fire too late.
pub(crate) const MAX_SLEEP: Duration = Duration::from_millis(100);
/// The time for the releases after a loss, whose cause may be that no replica answers.
pub(crate) const LATE_RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for a future while no command runs. Returns `None` if a signal asks this process to end first.
pub(crate) async fn unless_ended<T>(signals: &mut Signals, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => match signal {
                signal if ENDING.contains(&signal) => return None,
                Signal::TSTP => suspend_ourselves(),
                // An earlier command may have left processes in the background.
                Signal::CHILD => while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {},
                _ => {}
            },
            done = &mut future => return Some(done),
        }
    }
}
