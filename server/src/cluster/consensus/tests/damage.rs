//! Damage on disk: an unfinished write is repaired, and everything else makes the replica refuse to start.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tenure_lease::RestoreError;

use super::{super::Recovered, cluster::Cluster};

/// Returns a cluster of one replica that wrote some entries and was stopped.
async fn stopped(snapshot_log_bytes: u64, entries: usize) -> Cluster {
    let mut cluster = Cluster::founded(1, snapshot_log_bytes).await;
    for n in 0..entries {
        cluster.write(&format!("entry {n} {}", "x".repeat(600))).await;
    }
    cluster.stop().await;
    cluster
}

fn newest(dir: &Path) -> PathBuf {
    let mut files: Vec<_> = fs::read_dir(dir)
        .expect("there")
        .map(|entry| entry.expect("readable").path())
        .filter(|path| path.extension().is_some())
        .collect();
    files.sort();
    files.pop().expect("a file")
}

fn log_file(cluster: &mut Cluster) -> PathBuf {
    newest(&cluster.replica(1).path().join("raft-log"))
}

async fn refusal(cluster: &mut Cluster) -> String {
    format!("{:#}", cluster.replica(1).try_start().await.expect_err("it must not start"))
}

#[tokio::test]
async fn torn_tail_is_cut_off() {
    let mut cluster = stopped(1 << 30, 10).await;
    let file = log_file(&mut cluster);
    let whole = fs::read(&file).expect("readable");
    // This is half a record, with a length that exceeds the file.
    let mut torn = whole.clone();
    torn.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0]);
    fs::write(&file, &torn).expect("written");
    cluster.replica(1).start().await;
    cluster.write("after").await;
    assert_eq!(cluster.replica(1).run().state.entries().len(), 11);
    cluster.stop().await;
    cluster.replica(1).start().await;
    assert_eq!(cluster.replica(1).run().state.entries().len(), 11);
    cluster.stop().await;
}

#[tokio::test]
async fn sectors_that_never_reached_the_disk_are_a_torn_tail() {
    let mut cluster = stopped(1 << 30, 10).await;
    let file = log_file(&mut cluster);
    let mut bytes = fs::read(&file).expect("readable");
    bytes.extend_from_slice(&[0; 2048]);
    fs::write(&file, &bytes).expect("written");
    cluster.replica(1).start().await;
    cluster.write("after").await;
    cluster.stop().await;
}

#[tokio::test]
async fn flipped_bit_in_the_middle_of_the_log_refuses_to_start() {
    let mut cluster = stopped(1 << 30, 10).await;
    let file = log_file(&mut cluster);
    let whole = fs::read(&file).expect("readable");
    let at = whole.len() / 2;
    let mut flipped = whole.clone();
    flipped[at] ^= 0x10;
    fs::write(&file, &flipped).expect("written");
    let why = refusal(&mut cluster).await;
    assert!(why.contains("the Raft log is damaged") && why.contains("add the replica again"), "{why}");
    assert_eq!(fs::read(&file).expect("readable"), flipped, "nothing was touched");
    fs::write(&file, &whole).expect("written");
    cluster.replica(1).start().await;
    assert_eq!(cluster.replica(1).run().state.entries().len(), 10);
    cluster.stop().await;
}

/// Checks the log without changing it, and returns the number of its records.
fn inspect(file: &Path, snapshot_index: Option<u64>) -> Result<u64, String> {
    let dir = file.parent().expect("in a directory");
    let expected = crate::storage::log::Expected { member: true, snapshot_index, ..Default::default() };
    crate::storage::log::check::inspect(dir, expected).map(|found| found.records).map_err(|error| error.to_string())
}

#[tokio::test]
async fn any_flipped_byte_of_what_was_synced_is_refused() {
    let mut cluster = stopped(1 << 30, 3).await;
    let file = log_file(&mut cluster);
    let whole = fs::read(&file).expect("readable");
    inspect(&file, None).expect("whole");
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 0xff;
        fs::write(&file, &flipped).expect("written");
        let why = inspect(&file, None).expect_err("damage");
        assert!(
            why.contains("is damaged") && why.contains("add the replica again"),
            "byte {at} of {}: {why}",
            whole.len()
        );
    }
}

/// A cut log looks like an unfinished last record, so the replica could vote with less than it has acknowledged.
#[tokio::test]
async fn log_that_lost_its_end_is_refused_wherever_it_was_cut() {
    let mut cluster = stopped(1 << 30, 3).await;
    let file = log_file(&mut cluster);
    let whole = fs::read(&file).expect("readable");
    for length in 0..whole.len() {
        fs::write(&file, &whole[..length]).expect("written");
        let why = inspect(&file, None).expect_err("damage");
        assert!(
            why.contains("its end is missing") && why.contains("add the replica again"),
            "{length} of {}: {why}",
            whole.len()
        );
    }
    fs::write(&file, &whole[..whole.len() - 100]).expect("written");
    let why = refusal(&mut cluster).await;
    assert!(why.contains("its end is missing"), "{why}");
    fs::write(&file, &whole).expect("written");
    cluster.replica(1).start().await;
    assert_eq!(cluster.replica(1).run().state.entries().len(), 3);
    cluster.stop().await;
}

#[tokio::test]
async fn mark_that_is_damaged_or_missing_costs_nothing_while_the_log_is_whole() {
    let mut cluster = stopped(1 << 30, 3).await;
    let file = log_file(&mut cluster);
    let mark = crate::storage::log::mark::path(file.parent().expect("in a directory"));
    let whole = fs::read(&mark).expect("readable");
    for damaged in [Some(&whole[..40]), Some(&[0; 84][..]), None] {
        match damaged {
            Some(bytes) => fs::write(&mark, bytes).expect("written"),
            None => fs::remove_file(&mark).expect("removed"),
        }
        cluster.replica(1).start().await;
        assert_eq!(cluster.replica(1).run().state.entries().len(), 3);
        cluster.stop().await;
        assert!(
            matches!(crate::storage::log::mark::read(&mark), Ok(crate::storage::log::mark::SavedMark::Synced(_))),
            "it is made anew"
        );
    }
    // Without a mark, nobody knows whether the torn tail was acknowledged.
    let log = fs::read(&file).expect("readable");
    fs::write(&file, &log[..log.len() - 3]).expect("written");
    fs::remove_file(&mark).expect("removed");
    let why = refusal(&mut cluster).await;
    assert!(why.contains("raft-log.synced"), "{why}");
}

#[tokio::test]
async fn log_that_is_gone_refuses_to_start() {
    let mut cluster = stopped(1 << 30, 3).await;
    fs::remove_dir_all(cluster.replica(1).path().join("raft-log")).expect("removed");
    let why = refusal(&mut cluster).await;
    assert!(why.contains("is gone although this replica belongs to a cluster"), "{why}");
}

#[tokio::test]
async fn damaged_snapshot_refuses_to_start() {
    let mut cluster = stopped(64 << 10, 400).await;
    let file = newest(&cluster.replica(1).path().join("snapshots"));
    let whole = fs::read(&file).expect("readable");
    for at in [0, 20, whole.len() / 2, whole.len() - 1] {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        fs::write(&file, &flipped).expect("written");
        let why = refusal(&mut cluster).await;
        assert!(why.contains("is damaged"), "{why}");
    }
    fs::write(&file, &whole[..whole.len() - 5]).expect("written");
    let why = refusal(&mut cluster).await;
    assert!(why.contains("is damaged"), "{why}");
    fs::write(&file, &whole).expect("written");
    cluster.replica(1).start().await;
    assert_eq!(cluster.replica(1).run().state.entries().len(), 400);
    cluster.stop().await;

    // The snapshots are all gone, and then there is one under another snapshot's name.
    let dir = file.parent().expect("in a directory");
    for snapshot in fs::read_dir(dir).expect("there") {
        fs::remove_file(snapshot.expect("readable").path()).expect("removed");
    }
    let why = refusal(&mut cluster).await;
    assert!(
        why.contains("were removed from it because a snapshot had them") && why.contains("add the replica again"),
        "{why}"
    );
    fs::write(dir.join("9999999-9.snap"), &whole).expect("written");
    let why = refusal(&mut cluster).await;
    assert!(why.contains("does not match its name") && why.contains("9999999-9.snap"), "{why}");
}

#[tokio::test]
async fn snapshot_with_a_newer_table_is_not_called_damaged() {
    let mut cluster = stopped(64 << 10, 400).await;
    let recovered = Recovered::inspect(&crate::storage::disk::SystemDisk::shared(), &cluster.replica(1).path())
        .expect("it is whole");
    let why = |error| recovered.newest().expect("a snapshot").unreadable(error).to_string();
    let newer = why(RestoreError::Version(7, 6));
    assert!(newer.contains("the newer tenured") && !newer.contains("damaged") && !newer.contains("Remove"), "{newer}");
    assert!(why(RestoreError::Version(0, 6)).contains("is damaged"));
}

#[tokio::test]
async fn directory_of_another_node_or_in_use_is_refused() {
    let mut cluster = stopped(1 << 30, 1).await;
    let dir = cluster.replica(1).path();
    let fresh = uuid::Uuid::from_u128(7);
    let why = format!(
        "{:#}",
        crate::storage::identity::Identity::open(crate::storage::disk::SystemDisk::shared(), &dir, 2, fresh)
            .expect_err("another node")
    );
    assert!(why.contains("data directory of node 1, but the configuration says node 2"), "{why}");
    cluster.replica(1).start().await;
    let why = format!(
        "{:#}",
        crate::storage::identity::Identity::open(crate::storage::disk::SystemDisk::shared(), &dir, 1, fresh)
            .expect_err("in use")
    );
    assert!(why.contains("in use by another tenured"), "{why}");
    cluster.stop().await;
    fs::write(dir.join("identity.json"), "{ half").expect("written");
    let why = format!(
        "{:#}",
        crate::storage::identity::Identity::open(crate::storage::disk::SystemDisk::shared(), &dir, 1, fresh)
            .expect_err("damaged")
    );
    assert!(why.contains("identity.json is damaged"), "{why}");
    fs::remove_file(dir.join("identity.json")).expect("removed");
    let why = format!(
        "{:#}",
        crate::storage::identity::Identity::open(crate::storage::disk::SystemDisk::shared(), &dir, 1, fresh)
            .expect_err("missing")
    );
    assert!(why.contains("this is not an empty data directory"), "{why}");
}

#[tokio::test]
async fn any_flipped_bit_of_the_identity_is_refused_or_changes_nothing() {
    let mut cluster = stopped(1 << 30, 1).await;
    let dir = cluster.replica(1).path();
    let file = dir.join("identity.json");
    let whole = fs::read(&file).expect("readable");
    let open = || {
        let identity = crate::storage::identity::Identity::open(
            crate::storage::disk::SystemDisk::shared(),
            &dir,
            1,
            uuid::Uuid::from_u128(7),
        )?;
        anyhow::Ok((identity.replica_id().to_owned(), identity.cluster_id()))
    };
    let known = open().expect("sound");
    for bit in 0..whole.len() * 8 {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        fs::write(&file, &flipped).expect("written");
        match open() {
            Ok(opened) => assert_eq!(opened, known, "{}", String::from_utf8_lossy(&flipped)),
            Err(error) => assert!(format!("{error:#}").contains("identity.json"), "{error:#}"),
        }
    }
}
