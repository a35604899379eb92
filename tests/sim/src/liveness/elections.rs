//! Elections whose candidates and observers are connected to each replica when the lasting faults begin.

use std::{cell::Cell, rc::Rc, time::Duration};

use tenure_client::{Client, Error, LeaderState, LeaderWatch, Step};
// The checker's history has no calls of the judge, and no changes of this namespace.
use tenure_model::work::NAMESPACE;
use tenure_proto::v1::{AcquireRequest, ReleaseRequest};
use tokio::{
    task::{JoinSet, spawn_local},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    calls::name_of,
    judge::{E2, E3},
};
use crate::{
    net::{CLIENT_PORT, address},
    users::UserMachine,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RELEASE_ATTEMPTS: usize = 3;

/// The rule that an election has broken, and how.
pub(super) type Broken = (&'static str, String);

/// One election for each of the first replicas.
pub(super) struct Elections {
    pub(super) user: UserMachine,
    pub(super) replicas: u64,
    /// The time in which a candidate must lead, and an observer must know it.
    pub(super) bound: Duration,
    /// The number of elections whose candidate and observer are connected.
    pub(super) connected: Cell<u64>,
    /// Makes the first leaders resign.
    pub(super) handover: CancellationToken,
}

impl Elections {
    pub(super) async fn run(self: Rc<Self>) -> Result<(), Broken> {
        let mut all = JoinSet::new();
        for node in 1..=self.replicas {
            let this = Rc::clone(&self);
            all.spawn_local(async move {
                this.run_at(node).await.map_err(|(rule, how)| (rule, format!("at n{node}, {how}")))
            });
        }
        while let Some(result) = all.join_next().await {
            result.expect("an election does not panic")?;
        }
        Ok(())
    }

    /// Returns a client that knows all replicas, and uses this one first.
    fn client_at(&self, node: u64, role: &str) -> Client {
        let seeds = (0..).map(|n| self.user.run_state().plan.derived(&format!("{} {role} {n}", self.user.name())));
        let mut clients = seeds.map(|seed| self.user.default_client(seed).expect("the endpoints are valid"));
        clients.find(|client| client.endpoint() == address(&name_of(node), CLIENT_PORT)).expect("seeds do not end")
    }

    async fn run_at(&self, node: u64) -> Result<(), Broken> {
        let name = format!("{}-{node}", self.user.name());
        let failed = |error: Error| (E2, format!("a call has failed: {error}"));
        let first = self.client_at(node, "first");
        let request = AcquireRequest {
            namespace: NAMESPACE.into(),
            name: name.clone(),
            holder: "first".into(),
            duration: Duration::from_secs(600).try_into().ok(),
            ..Default::default()
        };
        first.raw().acquire(request).decision().await.map_err(failed)?;
        let election = self.client_at(node, "observer").election(&name).namespace(NAMESPACE).build().map_err(failed)?;
        let mut leaders = election.observe().await.map_err(failed)?;
        let token = leaders.next().await.map_err(failed)?.map_or(0, |leader| leader.token);
        let seen = Rc::new(Cell::new(token));
        let _observer = AbortOnDropHandle::new(spawn_local(observe(leaders, Rc::clone(&seen))));
        let lease = self.client_at(node, "candidate").lease(&name).namespace(NAMESPACE).holder("next");
        let mut attempt = lease.duration(Duration::from_secs(15)).wait_forever().begin().map_err(failed)?;
        attempt.next().await.map_err(failed)?;
        let candidate = spawn_local(async move {
            loop {
                match attempt.next().await {
                    Ok(Step::Held(lease)) => return Ok(lease),
                    Err(error @ (Error::Refused(_) | Error::Misuse(_))) => return Err(error),
                    _ => {}
                }
            }
        });
        self.connected.set(self.connected.get() + 1);

        self.handover.cancelled().await;
        resign(&first, ReleaseRequest { namespace: NAMESPACE.into(), name, token, ..Default::default() })
            .await
            .map_err(failed)?;
        let observed = async {
            while seen.get() == token {
                sleep(POLL_INTERVAL).await;
            }
        };
        match tokio::join!(timeout(self.bound, candidate), timeout(self.bound, observed)) {
            (Err(_), _) => Err((E2, format!("the candidate does not lead after {:?}", self.bound))),
            (_, Err(_)) => Err((E3, format!("the observer sees the old leader after {:?}", self.bound))),
            (Ok(elected), Ok(())) => {
                let lease = elected.expect("a candidate does not panic").map_err(failed)?;
                // A lease that is not released expires.
                let _ = lease.release().await;
                Ok(())
            }
        }
    }
}

/// Releases a lease, although most replicas may use up the time of a call.
async fn resign(client: &Client, request: ReleaseRequest) -> Result<(), Error> {
    for _ in 1..RELEASE_ATTEMPTS {
        if client.raw().release(request.clone()).await.is_ok() {
            return Ok(());
        }
    }
    client.raw().release(request).await.map(drop)
}

/// Keeps the token of the last leader that was reported.
async fn observe(mut leaders: LeaderWatch, seen: Rc<Cell<u64>>) {
    while let Ok(state) = leaders.next_state().await {
        if let LeaderState::Led(leader) = state {
            seen.set(leader.token);
        }
    }
}
