//! Measures the round trips to the other members, from which [`Timing`] makes every wait, and keeps spare
//! connections to the voters that answer.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use futures::future::join_all;
use openraft::{async_runtime::Instant as _, type_config::TypeConfigExt as _};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{LeadershipWatch, leadership::Member, types::TypeConfig};
use crate::cluster::peer::{Measured, Peers, Timing};

/// The time between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of recent measurements.
const KEPT_SAMPLES: usize = 16;

/// The measurements of one member.
#[derive(Default)]
struct Samples {
    /// The round trips since it last failed to answer, newest first.
    round_trips: VecDeque<Duration>,
    measured: Measured,
    has_warned: bool,
}

struct Surveyor {
    peers: Peers,
    members: Mutex<BTreeMap<u64, Samples>>,
}

/// Keeps [`Peers::timing`] up to date. Never returns.
pub(super) async fn follow(me: u64, peers: Peers, mut leadership: LeadershipWatch) {
    let surveyor = Surveyor { peers, members: Mutex::default() };
    loop {
        let nodes = leadership.current().nodes.clone();
        surveyor.members.lock().retain(|id, _| nodes.contains_key(id));
        for (id, member) in nodes.iter() {
            surveyor.update(*id, |samples| samples.measured.is_voter = member.voter);
        }
        surveyor.update(me, |samples| samples.measured.shortest = Some(Duration::ZERO));
        let others = nodes.iter().filter(|(id, _)| **id != me);
        let measuring = async {
            join_all(others.map(|(id, member)| surveyor.measure(*id, member))).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            Ok(_) = leadership.wait_for(|now| now.nodes != nodes) => {}
            () = measuring => {}
        }
    }
}

impl Surveyor {
    /// Measures one member, so that one that is silent delays no other. Never returns.
    async fn measure(&self, id: u64, member: &Member) {
        loop {
            let address = self.peers.address_of(id, &member.node);
            let channel = self.peers.dial_for_hello(id, &address);
            // The first call also connects, and is not measured.
            if Peers::hello_on(channel.clone(), &address).await.is_ok() {
                while self.peers.address_of(id, &member.node) == address {
                    let begun = TypeConfig::now();
                    if Peers::hello_on(channel.clone(), &address).await.is_err() {
                        break;
                    }
                    self.update(id, |samples| {
                        samples.add(begun.elapsed());
                        samples.warn_if_too_far(&self.peers.timing());
                    });
                    if member.voter {
                        self.peers.open_spares(id, &member.node).await;
                    }
                    sleep(INTERVAL).await;
                }
            }
            self.update(id, |samples| {
                samples.round_trips.clear();
                samples.measured.shortest = None;
            });
            sleep(INTERVAL).await;
        }
    }

    fn update(&self, id: u64, change: impl FnOnce(&mut Samples)) {
        let mut members = self.members.lock();
        change(members.entry(id).or_default());
        self.peers.set_measured(members.iter().map(|(id, samples)| (*id, samples.measured)).collect());
    }
}

impl Samples {
    fn add(&mut self, round_trip: Duration) {
        self.round_trips.push_front(round_trip);
        self.round_trips.truncate(KEPT_SAMPLES);
        self.measured.latest = round_trip;
        self.measured.shortest = self.round_trips.iter().min().copied();
    }

    fn warn_if_too_far(&mut self, timing: &Timing) {
        let is_too_far = self.measured.shortest > Some(timing.configured().max_round_trip() * 5 / 4);
        if self.measured.is_voter && is_too_far && self.round_trips.len() == KEPT_SAMPLES && !self.has_warned {
            self.has_warned = true;
            tracing::warn!(
                round_trip = ?self.measured.shortest.unwrap_or_default(),
                "a replica is too far away for the Raft timing settings, so votes may come too late. Up to a round \
                 trip of 500ms, remove the section [raft] on every replica. Beyond that, set raft.election_min to \
                 three round trips, and raft.election_max to six"
            );
        }
    }
}
