//! All scenarios in the order of the table of attacks.

use super::{
    DiskFault, Expect, SHIPPED, Scenario, Secured, Setup,
    attacks::{bodies, calls, connections, frames, handshakes, kube, peers, sharing, streams, writes},
};

/// The number of leases for attacks that ask for all of them.
const MANY_LEASES: u32 = 100_000;
const FULL: Setup = Setup { leases: MANY_LEASES, ..SHIPPED };
/// The setup for attacks on the Kubernetes API. A replica that they overwhelm is killed before it harms the machine.
const KUBE: Setup = Setup { kube_bystander: true, memory_mib: Some(4_096), ..SHIPPED };
const FULL_KUBE: Setup = Setup { leases: MANY_LEASES, ..KUBE };
const SMALL_DISKS: Setup = Setup { disk_mib: Some(192), snapshot_log_bytes: "4MiB", ..SHIPPED };

/// A scenario with the shipped configuration and the whole yardstick.
const USUAL: Scenario = Scenario {
    name: "",
    what: "",
    must: "",
    setup: SHIPPED,
    expect: Expect::Yardstick,
    secured: Secured::Same,
    attack: |orders| Box::pin(writes::slowly(orders)),
};

/// All scenarios in order.
pub const ALL: &[Scenario] = &[
    Scenario {
        name: "descriptors-256",
        what: "256 descriptors for each replica, and a log in files of 16 KiB; 400 idle connections to the raft leader's client port, beside writes",
        must: "the yardstick, or a replica refuses to start because 256 descriptors are too few, and says so",
        setup: Setup { descriptors: Some(256), snapshot_log_bytes: "64KiB", ..SHIPPED },
        expect: Expect::YardstickOrRefusal,
        attack: |orders| Box::pin(connections::idle_at_the_leader(orders)),
        ..USUAL
    },
    Scenario {
        name: "descriptors-1024",
        what: "1,024 descriptors for each replica; 1,200 idle connections to the client port of each, and nothing else",
        setup: Setup { descriptors: Some(1_024), ..SHIPPED },
        attack: |orders| Box::pin(connections::idle_everywhere(orders)),
        ..USUAL
    },
    Scenario {
        name: "descriptors-writes",
        what: "the same, beside writes that make the log begin its next file",
        setup: Setup { descriptors: Some(1_024), ..SHIPPED },
        attack: |orders| Box::pin(connections::idle_beside_writes(orders)),
        ..USUAL
    },
    Scenario {
        name: "descriptors-followers",
        what: "the same at the two followers only",
        setup: Setup { descriptors: Some(1_024), ..SHIPPED },
        attack: |orders| Box::pin(connections::idle_at_followers(orders)),
        ..USUAL
    },
    Scenario {
        name: "no-inodes",
        what: "no inode is left on the disk of a follower, beside writes",
        must: "only the replica without inodes may stop, and the others keep to the yardstick; after its restart it serves within 10 s, with everything that was acknowledged",
        setup: Setup { disk_fault: DiskFault::Inodes(1), ..SMALL_DISKS },
        expect: Expect::VictimsMayStop,
        ..USUAL
    },
    Scenario {
        name: "no-inodes-anywhere",
        what: "no inode is left on any of the three disks, beside writes",
        must: "calls may fail and leases may end, because no majority can write; after their restart all replicas serve within 10 s, with everything that was acknowledged",
        setup: Setup { disk_fault: DiskFault::Inodes(3), ..SMALL_DISKS },
        expect: Expect::NoMajority,
        ..USUAL
    },
    Scenario {
        name: "disk-full",
        what: "the disk of a follower is full, beside writes",
        must: "only the replica without space may stop, and the others keep to the yardstick; after its restart it serves within 10 s, with everything that was acknowledged",
        setup: Setup { disk_fault: DiskFault::Space(1), ..SMALL_DISKS },
        expect: Expect::VictimsMayStop,
        ..USUAL
    },
    Scenario {
        name: "disks-full",
        what: "the disks of both followers are full, beside writes",
        must: "calls may fail and leases may end, because no majority can write; after their restart all replicas serve within 10 s, with everything that was acknowledged",
        setup: Setup { disk_fault: DiskFault::Space(2), ..SMALL_DISKS },
        expect: Expect::NoMajority,
        ..USUAL
    },
    Scenario {
        name: "endless-snapshot",
        what: "a snapshot of 2^63 bytes is announced to the peer port of a follower, in the raft leader's name, and 1 GiB of it is sent",
        must: "the yardstick, and the data directory grows by at most 512 MiB",
        setup: Setup { disk_is_bounded: true, ..SHIPPED },
        secured: Secured::Refused,
        attack: |orders| Box::pin(peers::endless_snapshot(orders)),
        ..USUAL
    },
    Scenario {
        name: "wrong-sense",
        what: "thousands of well-formed but impossible messages to the peer ports, most of them in the name of a replica",
        secured: Secured::Refused,
        attack: |orders| Box::pin(peers::wrong_sense(orders)),
        ..USUAL
    },
    Scenario {
        name: "peer-unfinished",
        what: "16 messages of 60 MiB to the peer port of a follower, without their last byte and without any metadata",
        secured: Secured::Refused,
        attack: |orders| Box::pin(bodies::unfinished_at_the_peer_port(orders)),
        ..USUAL
    },
    Scenario {
        name: "silent-connections",
        what: "250 connections to each port of the raft leader on which nothing is ever sent",
        must: "the yardstick, and every one of them is closed within 15 s (checked in runs of more than 15 s)",
        attack: |orders| Box::pin(connections::silent(orders)),
        ..USUAL
    },
    Scenario {
        name: "client-unfinished",
        what: "1,500 messages of 1 MiB on three connections to the raft leader's client port, without their last byte",
        attack: |orders| Box::pin(bodies::unfinished_at_the_client_port(orders)),
        ..USUAL
    },
    Scenario {
        name: "cancelled-acquires",
        what: "whole Acquires on four connections, each reset a millisecond later",
        attack: |orders| Box::pin(calls::cancelled_acquires(orders)),
        ..USUAL
    },
    Scenario {
        name: "cancelled-calls",
        what: "calls that are cancelled as soon as they are opened, on four connections",
        attack: |orders| Box::pin(frames::cancelled(orders)),
        ..USUAL
    },
    Scenario {
        name: "annotated-renewals",
        what: "a hold with a priority and 4,000 annotations is renewed 10,000 times in each message, while renewals are watched",
        attack: |orders| Box::pin(sharing::annotated_renewals(orders)),
        ..USUAL
    },
    Scenario {
        name: "sharing-commands",
        what: "floods of shares, priorities, due times, joins of 131,072 shards, yields, completions and releases to successors",
        attack: |orders| Box::pin(sharing::every_command(orders)),
        ..USUAL
    },
    Scenario {
        name: "forbidden-frames",
        what: "floods of CONTINUATION (client and peer port), empty CONTINUATION, empty DATA and GOAWAY, one connection each",
        attack: |orders| Box::pin(frames::forbidden(orders)),
        ..USUAL
    },
    Scenario {
        name: "allowed-frames",
        what: "floods of PING, SETTINGS, PRIORITY and WINDOW_UPDATE, one connection each",
        attack: |orders| Box::pin(frames::allowed(orders)),
        ..USUAL
    },
    Scenario {
        name: "namespaces",
        what: "100,000 leases, each in a namespace of its own, kept for ever",
        attack: |orders| Box::pin(calls::namespaces(orders)),
        ..USUAL
    },
    Scenario {
        name: "watches-unread",
        what: "100 watches that ask for all of 100,000 leases first, on one connection that accepts nothing of any answer",
        setup: FULL,
        attack: |orders| Box::pin(streams::watches_unread(orders)),
        ..USUAL
    },
    Scenario {
        name: "lists-of-one",
        what: "lists of 100,000 leases with one lease a page, 200 calls at once on one connection",
        setup: FULL,
        attack: |orders| Box::pin(calls::lists_of_one(orders)),
        ..USUAL
    },
    Scenario {
        name: "statuses",
        what: "Status with the hash of 100,000 leases, 200 calls at once on one connection",
        setup: FULL,
        attack: |orders| Box::pin(calls::statuses(orders)),
        ..USUAL
    },
    Scenario {
        name: "labels",
        what: "one client changes the labels of one lease 1,500 times, one call after the other: 900 KB of labels, or as many as are accepted",
        attack: |orders| Box::pin(calls::labels_edited(orders)),
        ..USUAL
    },
    Scenario {
        name: "labels-little-memory",
        what: "the same, where a replica that takes more than 512 MiB is killed",
        setup: Setup { memory_mib: Some(512), ..SHIPPED },
        attack: |orders| Box::pin(calls::labels_edited(orders)),
        ..USUAL
    },
    Scenario {
        name: "waiters-on-one-lease",
        what: "10,000 waiters of one client on one lease",
        attack: |orders| Box::pin(streams::waiters_on_one_lease(orders)),
        ..USUAL
    },
    Scenario {
        name: "waiters-on-many-leases",
        what: "20,000 waiters of one client on 2,000 leases",
        attack: |orders| Box::pin(streams::waiters_on_many_leases(orders)),
        ..USUAL
    },
    Scenario {
        name: "waiters-cut",
        what: "10,000 waiters whose connections are cut in the middle of the attack",
        attack: |orders| Box::pin(streams::waiters_cut(orders)),
        ..USUAL
    },
    Scenario {
        name: "bars",
        what: "releases of requests that were never sent, two million at most (`--seconds 90` for all of them)",
        attack: |orders| Box::pin(calls::bars(orders)),
        ..USUAL
    },
    Scenario {
        name: "puts-in-flight",
        what: "64 connections to the raft leader with 1,000 Puts in flight on each",
        attack: |orders| Box::pin(calls::puts_in_flight(orders)),
        ..USUAL
    },
    Scenario {
        name: "unknown-tokens",
        what: "8,000 renewal streams at a follower, each with 266 messages of tokens that were never granted, again and again",
        attack: |orders| Box::pin(streams::renewals_of_unknown_tokens(orders)),
        ..USUAL
    },
    Scenario {
        name: "watches-of-renewals",
        what: "32,768 watches of everything, renewals included, by one client that reads them",
        attack: |orders| Box::pin(streams::watches_of_renewals(orders)),
        ..USUAL
    },
    Scenario {
        name: "short-deadlines",
        what: "40,000 Acquires of free leases with a deadline of 1 ms",
        must: "the yardstick, and 4 s later at most one lease in a hundred is held although its caller received no grant",
        attack: |orders| Box::pin(calls::short_deadlines(orders)),
        ..USUAL
    },
    Scenario {
        name: "http-unread",
        what: "300 connections to an HTTP port that are idle or never read their answers",
        must: "the yardstick, and every probe of /readyz beside them is answered with 200 within 1 s",
        attack: |orders| Box::pin(connections::http_unread(orders)),
        ..USUAL
    },
    Scenario {
        name: "half-handshakes",
        what: "400 connections to each client port and 100 to each peer port that begin a TLS handshake and say no more, again whenever they are closed",
        must: "the yardstick, and clients that come during the attack get a lease within 2 s",
        expect: Expect::YardstickForNewcomersToo,
        secured: Secured::Only,
        attack: |orders| Box::pin(handshakes::half_handshakes(orders)),
        ..USUAL
    },
    Scenario {
        name: "reconnecting-clients",
        what: "10,000 clients (`--clients`) with a lease of 10 s each lose their connections at the same moment and connect again at once, again and again",
        must: "99 of 100 renewals of the bystander within 250 ms, and nobody loses a lease of 10 s",
        setup: Setup { lease_seconds: 10, ..SHIPPED },
        expect: Expect::YardstickForMost,
        secured: Secured::Only,
        attack: |orders| Box::pin(handshakes::reconnecting_clients(orders)),
    },
    Scenario {
        name: "kube-watches",
        what: "100,000 watches of the Kubernetes API that ask for all of 100,000 leases first, and are never read",
        setup: FULL_KUBE,
        attack: |orders| Box::pin(kube::watches(orders)),
        ..USUAL
    },
    Scenario {
        name: "kube-lists-unread",
        what: "10,000 requests for lists of 100,000 leases in every format, and for the descriptions of the API, whose answers are never read",
        setup: FULL_KUBE,
        attack: |orders| Box::pin(kube::lists_unread(orders)),
        ..USUAL
    },
    Scenario {
        name: "kube-lists",
        what: "the same requests, 200 at a time, whose answers are compressed and read",
        setup: FULL_KUBE,
        attack: |orders| Box::pin(kube::lists(orders)),
        ..USUAL
    },
    Scenario {
        name: "kube-costly-bodies",
        what: "bodies over the limit, with a million values, with YAML aliases that repeat a long text, and patches that double a lease 40 times",
        setup: KUBE,
        attack: |orders| Box::pin(kube::costly_bodies(orders)),
        ..USUAL
    },
    Scenario {
        name: "kube-patches",
        what: "16,000 small patches at a time of one lease with 3,000 annotations",
        setup: KUBE,
        attack: |orders| Box::pin(kube::patches(orders)),
        ..USUAL
    },
    Scenario {
        name: "kube-half-closed",
        what: "2,000 connections of HTTP/1.1 that stop in a head, in a body or after a request, and never read; half of them close their sending side",
        setup: FULL_KUBE,
        attack: |orders| Box::pin(kube::half_closed(orders)),
        ..USUAL
    },
    Scenario {
        name: "backups-and-health",
        what: "at each replica 16 backups of 100,000 leases at a time, half of them cancelled, and 200 calls for the health of the members",
        setup: FULL,
        attack: |orders| Box::pin(calls::backups_and_health(orders)),
        ..USUAL
    },
    Scenario {
        name: "json-unread",
        what: "10,000 requests of the HTTP API for pages and watches of 100,000 leases, whose answers are never read",
        setup: FULL_KUBE,
        attack: |orders| Box::pin(kube::json_unread(orders)),
        ..USUAL
    },
    Scenario {
        name: "json-costly",
        what: "bodies of the HTTP API that are over the limit or have 50,000 values, and pages of 10,000 leases, 32 at a time",
        setup: FULL_KUBE,
        attack: |orders| Box::pin(kube::json_costly(orders)),
        ..USUAL
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_scenario_has_a_name_of_its_own() {
        let names: BTreeSet<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), ALL.len());
        assert!(ALL.iter().all(|scenario| scenario.expect == Expect::Yardstick || !scenario.must.is_empty()));
    }
}
