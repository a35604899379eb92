//! Watches the leases of all nodes in protobuf, as the controller manager does, and counts the renewals that it sees.

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use prost::Message;
use serde_json::Value;
use tenure_text::errln;
use tokio::task::JoinSet;

use crate::{
    clock,
    tenure::kube::{Answer, Connection, Format},
};

/// The time that the watch has to catch up after the load.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
/// The share of the renewals that it must show. A server that leaves out more has done less work than the other one.
const LEAST_SHARE: f64 = 0.99;
/// The number of times that a server may end the watch, as it does with one that has fallen behind.
const MAX_RESUMPTIONS: usize = 100;

/// A watch that is read in the background.
#[derive(Debug)]
pub(super) struct Watch {
    renewals: Rc<Cell<u64>>,
    reader: JoinSet<anyhow::Result<()>>,
}

impl Watch {
    /// Lists the leases, and watches from there on.
    pub(super) async fn open(connection: Connection) -> anyhow::Result<Self> {
        let list: Value = serde_json::from_slice(&connection.get("").await?.whole().await?)?;
        let version = list["metadata"]["resourceVersion"].as_str().context("the list has no resourceVersion")?;
        let (answer, mut watch) =
            (request(&connection, version).await?, Self { renewals: Rc::default(), reader: JoinSet::new() });
        watch.reader.spawn_local(read(connection, answer, Rc::clone(&watch.renewals)));
        Ok(watch)
    }

    /// Waits until the watch has shown this number of renewals, and returns the share of them that it did show.
    pub(super) async fn shows(&mut self, renewals: u64) -> anyhow::Result<f64> {
        let begun = clock::now();
        while self.renewals.get() < renewals && begun.passed() < CATCH_UP_TIME {
            self.reader.try_join_next().transpose()?.transpose()?;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let share = self.renewals.get() as f64 / renewals as f64;
        ensure!(share >= LEAST_SHARE, "the watch showed {} of {renewals} renewals", self.renewals.get());
        Ok(share)
    }
}

async fn request(connection: &Connection, after: &str) -> anyhow::Result<Answer> {
    connection.get_as(Format::Protobuf, &format!("?watch=true&allowWatchBookmarks=true&resourceVersion={after}")).await
}

async fn read(connection: Connection, mut answer: Answer, renewals: Rc<Cell<u64>>) -> anyhow::Result<()> {
    let mut last = Bytes::new();
    for _ in 0..MAX_RESUMPTIONS {
        let mut buffer = BytesMut::new();
        while let Some(piece) = answer.next().await.context("the watch broke")? {
            buffer.extend_from_slice(&piece);
            while let Some(frame) = next_frame(&mut buffer) {
                let Two { first: kind, second: object } = Two::decode(frame)?;
                ensure!(kind != "ERROR", "the watch has failed: {}", String::from_utf8_lossy(&object));
                renewals.set(renewals.get() + u64::from(kind == "MODIFIED"));
                last = object;
            }
        }
        errln!("  the server ended the watch; resuming");
        answer = request(&connection, &resource_version(last.clone())?).await?;
    }
    bail!("the server has ended the watch {MAX_RESUMPTIONS} times")
}

/// Takes the next event, which follows its length in four bytes, if it has arrived whole.
fn next_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = u32::from_be_bytes(*buffer.first_chunk()?) as usize;
    (buffer.len() - 4 >= length).then(|| {
        buffer.advance(4);
        buffer.split_to(length).freeze()
    })
}

/// The first two fields of a message. An event, its object, the envelope and a lease all begin with two such fields.
#[derive(Message)]
struct Two {
    #[prost(bytes = "bytes", tag = "1")]
    first: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    second: Bytes,
}

#[derive(Message)]
struct Metadata {
    #[prost(string, tag = "6")]
    resource_version: String,
}

/// Unwraps the object of an event.
fn resource_version(object: Bytes) -> anyhow::Result<String> {
    let raw = Two::decode(object)?.first;
    let envelope = raw.strip_prefix(b"k8s\0").context("the watch has ended without a lease")?;
    let metadata = Two::decode(Two::decode(envelope)?.second)?.first;
    Ok(Metadata::decode(metadata)?.resource_version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_taken_whole_however_they_arrive() {
        let (mut buffer, mut frames) = (BytesMut::new(), Vec::new());
        for byte in b"\0\0\0\x02ab\0\0\0\x01c\0\0\0\x02d" {
            buffer.extend_from_slice(&[*byte]);
            frames.extend(next_frame(&mut buffer));
        }
        assert_eq!(frames, ["ab", "c"]);
    }

    #[test]
    fn a_watch_resumes_at_the_version_of_its_last_lease() {
        // The object has the envelope, which has the lease, which has metadata with a name and a version.
        let object = b"\x0a\x11k8s\0\x0a\0\x12\x09\x0a\x07\x0a\x01n\x32\x0242";
        assert_eq!(resource_version(Bytes::from_static(object)).expect("a version"), "42");
        assert!(resource_version(Bytes::new()).is_err());
    }
}
