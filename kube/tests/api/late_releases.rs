//! Releases that name no holder: a late one must not end the hold of the next leader, and a true one must not be slower
//! than it has to.

use std::time::Duration;

use serde_json::{Value, json};

use crate::client::Client;

const ANYBODY: &str = "";
const ALICE: &str = "\nauthorization: Bearer alice";
const MERGE: &str = "PATCH leases/job\ncontent-type: application/merge-patch+json";

/// Does what client-go does for every write: reads the lease, and replaces its `spec`. Returns whether a warning came.
async fn write(client: &Client, user: &str, spec: Value) -> bool {
    let read = client.send("GET leases/job", "").await;
    let mut lease = if read.code == 404 { json!({ "metadata": { "name": "job" } }) } else { read.json() };
    lease["spec"] = spec;
    let answer = client.send(&format!("PUT leases/job{user}"), lease.to_string()).await;
    assert!(answer.code < 300, "{}", answer.text());
    answer.headers.contains_key("warning")
}

fn record(client: &Client, holder: &str, seconds: u32) -> Value {
    let now = format!("2026-12-01T00:00:00.{:06}Z", client.table.revision());
    json!({ "holderIdentity": holder, "leaseDurationSeconds": seconds, "acquireTime": now, "renewTime": now })
}

async fn take(client: &Client, user: &str, holder: &str) {
    write(client, user, record(client, holder, 15)).await;
}

async fn renew(client: &Client) {
    let mut lease = client.expect(200, "GET leases/job", "").await;
    lease["spec"]["renewTime"] = record(client, "", 0)["renewTime"].take();
    client.expect(200, "PUT leases/job", &lease.to_string()).await;
}

/// Releases as client-go does. Returns whether that has ended the hold.
async fn release(client: &Client, user: &str) -> bool {
    let has_warning = write(client, user, record(client, "", 1)).await;
    assert_eq!(has_warning, holder(client).is_some(), "a release without an effect says so");
    !has_warning
}

fn holder(client: &Client) -> Option<String> {
    client.table.lease("job").and_then(|lease| lease.holder.as_deref().map(str::to_owned))
}

/// Returns a lease that `b` has taken after the hold of `a` had expired.
async fn after_a_failover(user_of_b: &str) -> Client {
    let client = Client::new();
    take(&client, ANYBODY, "a").await;
    client.table.advance(Duration::from_secs(16));
    take(&client, user_of_b, "b").await;
    client
}

#[tokio::test]
async fn late_release_leaves_the_hold_of_the_next_leader_as_it_is() {
    let client = after_a_failover(ANYBODY).await;
    for _ in 0..30 {
        let before = client.table.lease("job");
        assert!(!release(&client, ANYBODY).await);
        client.expect(200, MERGE, r#"{"spec":{"holderIdentity":null}}"#).await;
        assert_eq!(client.table.lease("job"), before);
        client.table.advance(Duration::from_secs(10));
        renew(&client).await;
        client
            .expect(
                200,
                MERGE,
                &json!({ "metadata": { "labels": { "at": client.table.revision().to_string() } } }).to_string(),
            )
            .await;
    }
    // If it was the leader's own, the hold ends at its deadline. The first leader may still come back after that.
    client.table.advance(Duration::from_secs(16));
    take(&client, ANYBODY, "c").await;
    assert!(!release(&client, ANYBODY).await);
}

#[tokio::test]
async fn release_is_at_once_if_all_former_holders_have_released() {
    let client = Client::new();
    for name in ["a", "b", "c"] {
        take(&client, ANYBODY, name).await;
        renew(&client).await;
        assert!(release(&client, ANYBODY).await, "{name}");
    }
    take(&client, ANYBODY, "d").await;
    client.table.advance(Duration::from_secs(16));
    take(&client, ANYBODY, "d").await;
    assert!(release(&client, ANYBODY).await, "only its own hold has expired");
}

#[tokio::test]
async fn release_is_at_once_if_the_credentials_are_those_of_the_holder_alone() {
    let client = after_a_failover(ALICE).await;
    assert!(!release(&client, ANYBODY).await);
    assert!(release(&client, ALICE).await);
}

#[tokio::test]
async fn release_is_at_once_if_its_sender_has_seen_the_holder() {
    let client = after_a_failover(ANYBODY).await;
    let version = client.expect(200, "GET leases/job", "").await["metadata"]["resourceVersion"].take();
    let release = json!({ "metadata": { "resourceVersion": version }, "spec": { "holderIdentity": "" } });
    client.expect(200, MERGE, &release.to_string()).await;
    assert_eq!(holder(&client), None);
    take(&client, ANYBODY, "c").await;
    let steps =
        r#"[{"op":"test","path":"/spec/holderIdentity","value":"c"},{"op":"remove","path":"/spec/holderIdentity"}]"#;
    client.expect(200, "PATCH leases/job\ncontent-type: application/json-patch+json", steps).await;
    assert_eq!(holder(&client), None);
}

#[tokio::test]
async fn former_holder_is_forgotten_after_an_hour() {
    let client = after_a_failover(ANYBODY).await;
    for renewals in 0..=360 {
        assert!(renewals != 359 || !release(&client, ANYBODY).await);
        client.table.advance(Duration::from_secs(10));
        renew(&client).await;
    }
    assert!(release(&client, ANYBODY).await);
}
