//! The latency of writes and reads at the raft leader and at a follower, with a round trip between the members.

use std::time::Duration;

use super::{reads, steady};
use crate::{
    cluster::Cluster,
    connect,
    load::{Plan, Running},
    report::Figure,
};

/// A load on one member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) title: &'static str,
    /// The name of its median in the result.
    pub(crate) value: &'static str,
    /// The goal, in round trips.
    pub(crate) goal: f64,
    clients: usize,
    pub(crate) reads: bool,
    /// True if the clients are at a follower. They then pause between their requests.
    at_follower: bool,
}

pub(crate) const LOADS: [Load; 5] = {
    let two =
        Load { title: "writes of 2 clients", value: "two_ms", goal: 1.2, clients: 2, reads: false, at_follower: false };
    let follower = Load { clients: 16, at_follower: true, ..two };
    [
        two,
        Load { title: "writes of 64 clients", value: "many_ms", clients: 64, ..two },
        Load { title: "writes at a follower", value: "follower_ms", goal: 2.3, ..follower },
        Load { title: "a lone read", value: "read_ms", clients: 1, reads: true, ..two },
        Load { title: "reads at a follower", value: "follower_read_ms", goal: 3.0, reads: true, ..follower },
    ]
};

pub(super) async fn run(what: String, cluster: &Cluster, plan: Plan) -> anyhow::Result<Figure> {
    let (target, endpoints) = (cluster.target, cluster.endpoints());
    let mut figure = Figure::new(what, target);
    reads::fill(cluster, 1).await?;
    for Load { value, clients, reads, at_follower, .. } in LOADS {
        let at = (cluster.raft_leader().await? + usize::from(at_follower)) % endpoints.len();
        let channels = connect::channels(&endpoints[at..=at], clients).await?;
        let interval = 5 * cluster.round_trip.max(Duration::from_millis(8));
        let rate = at_follower.then(|| clients as f64 / interval.as_secs_f64());
        let running = match reads {
            true => Running::start(channels.into_iter().map(|it| reads::of_first(target, it)).collect(), rate)?,
            false => steady::renewals(target, &channels, clients, 1, rate).await?,
        };
        let latency = running.measure(Plan { count_system_calls: false, ..plan }, cluster).await?.latency;
        anyhow::ensure!(!latency.is_empty(), "{value}: no response arrived in time");
        figure.values.push((value, latency.value_at_quantile(0.5) as f64 / 1e6));
        figure.latency.get_or_insert(latency);
    }
    Ok(figure)
}
