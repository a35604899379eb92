//! Gives up a queue place, or a grant that came too late, when a waiting command is interrupted. It reports a delay,
//! and a second signal ends the command at once.

use std::{future::Future, pin::pin, time::Duration};

use rustix::process::Signal;
use tenure_client::Error;
use tokio::time::sleep;

use crate::{
    base::note::note,
    process::signals::{ENDING, Signals, suspend_ourselves},
};

/// The time after which a note says that the command is still giving up its place. A healthy cluster answers earlier.
const NOTICE_DELAY: Duration = Duration::from_millis(250);

/// Waits until the cluster has removed the request, or until another signal arrives. `otherwise` tells the user what
/// happens to the request if the cluster could not be reached.
pub(crate) async fn give_up(
    place: &str,
    otherwise: &str,
    giving_up: impl Future<Output = Result<(), Error>>,
    signals: &mut Signals,
) {
    let mut giving_up = pin!(giving_up);
    let mut noted = false;
    loop {
        tokio::select! {
            biased;
            result = &mut giving_up => {
                if let Err(error) = result {
                    note(&format!("could not leave the queue of {place} ({error}); {otherwise}"));
                }
                return;
            }
            signal = signals.next() => match signal {
                signal if ENDING.contains(&signal) => {
                    note(&format!("exited without leaving the queue of {place}; {otherwise}"));
                    return;
                }
                Signal::TSTP => suspend_ourselves(),
                _ => {}
            },
            () = sleep(NOTICE_DELAY), if !noted => {
                noted = true;
                note(&format!("leaving the queue of {place}; press Ctrl-C again to exit immediately"));
            }
        }
    }
}
