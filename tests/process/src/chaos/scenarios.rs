//! All scenarios, grouped by the kind of fault.

mod clocks;
mod crashes;
mod cron;
mod disks;
mod health;
mod kube;
mod lasting;
mod links;
mod network;
mod operations;
mod pauses;
mod sdks;
mod shards;
mod sharing;
mod work;

use super::Scenario;

/// All scenarios.
pub const ALL: &[&[Scenario]] = &[
    crashes::ALL,
    disks::ALL,
    network::ALL,
    links::ALL,
    pauses::ALL,
    clocks::ALL,
    operations::ALL,
    health::ALL,
    lasting::ALL,
    work::ALL,
    kube::ALL,
    sdks::ALL,
    sharing::ALL,
    shards::ALL,
    cron::ALL,
];
