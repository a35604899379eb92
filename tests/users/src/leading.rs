//! One term of `run_until` as a value, for tests and benchmarks that decide from outside when it ends.

use std::ops::Deref;

use tenure_client::{LeaderElection, RunError, Term};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
};

/// A term whose work ignores its cancellation, and returns only at [`Leading::resign`]. Dropping it aborts the work,
/// and leaves the lease to expire.
#[derive(Debug)]
pub struct Leading {
    term: Term,
    resigned: watch::Sender<bool>,
    running: JoinSet<Result<(), RunError>>,
}

/// Campaigns for one term. Dropping the future withdraws the candidate.
///
/// # Errors
/// The error with which `run_until` fails before the term.
pub async fn lead(election: LeaderElection) -> Result<Leading, RunError> {
    let (elected, term) = oneshot::channel();
    let resigned = watch::Sender::new(false);
    let signal = resigned.clone();
    let mut running = JoinSet::new();
    running.spawn(async move {
        let (started, mut terms) = mpsc::unbounded_channel();
        let work = |term: Term| {
            drop(started.send(term));
            let resignation = is_set(signal.subscribe());
            async move {
                resignation.await;
                Ok(())
            }
        };
        let shutdown = async {
            let Some(term) = terms.recv().await else { return };
            drop(elected.send(term.clone()));
            tokio::select! {
                biased;
                () = is_set(signal.subscribe()) => {}
                _ = term.lease().lost() => {}
            }
        };
        election.run_until(shutdown, work).await
    });
    match term.await {
        Ok(term) => Ok(Leading { term, resigned, running }),
        Err(_) => Err(running.join_all().await.remove(0).expect_err("only an error ends a campaign")),
    }
}

async fn is_set(mut flag: watch::Receiver<bool>) {
    if flag.wait_for(|is_set| *is_set).await.is_err() {
        std::future::pending().await
    }
}

impl Leading {
    /// Lets the work return, and waits for `run_until`, which releases the lease.
    ///
    /// # Errors
    /// The error of `run_until`.
    pub async fn resign(self) -> Result<(), RunError> {
        self.resigned.send_replace(true);
        self.running.join_all().await.remove(0)
    }
}

impl Deref for Leading {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}
