//! Leases that are revoked, deleted or in quarantine: what electors see, and when the next one leads.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_lease::{LeaseKey, LeaseState};

use crate::{
    client::{Client, assert_has},
    electors::{ELECTOR, KUBECTL, MERGE},
};

const DURATION: Duration = Duration::from_secs(15);
const MOMENT: Duration = Duration::from_millis(10);

async fn led_by_a() -> Client {
    let client = Client::new();
    client.elect("a").await.is_plain_success();
    client
}

fn shown(state: &str, holder: &str) -> Value {
    json!({ "metadata": { "annotations": { "tenure.dev/state": state } }, "spec": { "holderIdentity": holder } })
}

#[tokio::test]
async fn revoked_leader_cannot_renew_and_its_release_frees_the_lease() {
    let client = led_by_a().await;
    client.table.revoke("default", "job");
    assert_has(&client.job().await, &shown("Revoked", "a"), "the revoked lease");
    for holder in ["a", "b"] {
        client
            .elect(holder)
            .await
            .conflicts("was revoked from \"a\", and waits for that holder to stop, for at most 16 s");
    }
    client.rewrite(ELECTOR, |spec| spec["acquireTime"] = client.time().into()).await.conflicts("was revoked");
    client.release(KUBECTL).await.warns("another client");
    client.send(&format!("{MERGE}{KUBECTL}"), r#"{"metadata":{"labels":{"a":"b"}}}"#).await.is_plain_success();
    client.elect("a").await.conflicts("`tenure -n default revoke job --holder-is-dead`");
    client.release(ELECTOR).await.is_plain_success();
    client.elect("b").await.is_plain_success();
}

#[tokio::test]
async fn revoked_lease_shows_no_holder_after_its_deadline() {
    let client = led_by_a().await;
    client.table.revoke("default", "job");
    client.table.advance(DURATION + MOMENT);
    assert_has(&client.job().await, &shown("Expired", ""), "the expired lease");
    client.elect("b").await.is_plain_success();
}

#[tokio::test]
async fn deadline_outlives_every_kind_of_deletion() {
    for way in ["one", "collection", "finalizer", "created again"] {
        let client = led_by_a().await;
        match way {
            "collection" => client.send("DELETE leases", "").await.warns("1 of the leases had a holder"),
            "finalizer" => {
                client.expect(200, MERGE, r#"{"metadata":{"finalizers":["a.test/b"]}}"#).await;
                client.expect(200, "DELETE leases/job", "").await;
                client.send(MERGE, r#"{"metadata":{"finalizers":null}}"#).await.warns("waits for that holder");
            }
            _ => client.send("DELETE leases/job", "").await.warns("waits for that holder to stop, for at most 16 s"),
        }
        client.expect(404, "GET leases/job", "").await;
        if way == "created again" {
            client.expect(201, "POST leases", r#"{"metadata":{"name":"job"}}"#).await;
        }
        client.table.advance(DURATION.saturating_sub(MOMENT));
        client.elect("b").await.conflicts("in quarantine for at most 1 s");
        client.table.advance(2 * MOMENT);
        client.elect("b").await.is_plain_success();
    }
}

#[tokio::test]
async fn leader_creates_its_deleted_lease_again() {
    let client = led_by_a().await;
    client.expect(200, "DELETE leases/job", "").await;
    client.elect("a").await.is_plain_success();
    client.elect("b").await.conflicts("held by \"a\"");
    // An editor could have done the same, so nobody releases the lease before the deadline of the deleted hold.
    client.release(ELECTOR).await.conflicts("held by \"a\"");
    for _ in 0..2 {
        client.table.advance(Duration::from_secs(10));
        client.elect("a").await.is_plain_success();
    }
    client.release(ELECTOR).await.is_plain_success();
    client.elect("b").await.is_plain_success();
}

#[tokio::test]
async fn manifest_with_the_name_of_a_deleted_holder_does_not_shorten_its_deadline() {
    let client = led_by_a().await;
    client.expect(200, "DELETE leases/job", "").await;
    client.rewrite(KUBECTL, |spec| *spec = json!({ "holderIdentity": "a", "leaseDurationSeconds": 1 })).await;
    client.release(KUBECTL).await.conflicts("held by");
    client.table.advance(DURATION.saturating_sub(MOMENT));
    assert_eq!(client.elect("b").await.code, 409);
}

#[tokio::test]
async fn name_of_a_deleted_holder_of_another_api_acquires_nothing() {
    let client = Client::new();
    client.acquire(LeaseKey::trusted("default", "job"), "a", 15_000);
    client.expect(200, "DELETE leases/job", "").await;
    client.elect("a").await.conflicts("a holder from before a deletion");
}

#[tokio::test]
async fn coordinator_is_told_to_retry_the_creation_of_a_deleted_lease() {
    let client = led_by_a().await;
    client.expect(200, "DELETE leases/job", "").await;
    let create = async || {
        let (strategy, now) = ("OldestEmulationVersion", client.time());
        let record =
            json!({ "holderIdentity": "b", "leaseDurationSeconds": 5, "renewTime": now, "strategy": strategy });
        client.rewrite(KUBECTL, |spec| *spec = record).await
    };
    let early = create().await;
    assert_eq!((early.code, &early.json()["details"]["retryAfterSeconds"]), (429, &json!(DURATION.as_secs())));
    client.table.advance(DURATION + MOMENT);
    assert_eq!(create().await.code, 201);
}

#[tokio::test]
async fn deleted_identity_is_free_at_once() {
    let server = "apiserver-07a5ea9b9b072c4a5f3d1c3702";
    let labels = json!({ "apiserver.kubernetes.io/identity": "kube-apiserver", "kubernetes.io/hostname": "control" });
    for (namespace, name, labels, holders) in [
        ("kube-node-lease", "node-1", json!({}), ["node-1".to_owned(), "another".to_owned()]),
        ("kube-system", server, labels, ["0c8914f7", "7844977d"].map(|run| format!("{server}_{run}"))),
    ] {
        let (client, leases) = (Client::new(), format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"));
        for holder in holders {
            let spec = json!({ "holderIdentity": holder, "leaseDurationSeconds": 3600 });
            let lease = json!({ "metadata": { "name": name, "labels": labels }, "spec": spec }).to_string();
            assert_has(&client.expect(201, &format!("POST {leases}"), &lease).await, &shown("Held", &holder), name);
            client.send(&format!("DELETE {leases}/{name}"), "").await.is_plain_success();
        }
    }
}

#[tokio::test]
async fn quarantined_election_has_no_leader_until_the_quarantine_ends() {
    let client = led_by_a().await;
    client.table.restore(60_000);
    assert_has(&client.job().await, &shown("Quarantined", ""), "the restored lease");
    client.send(&format!("{MERGE}{KUBECTL}"), r#"{"metadata":{"labels":{"a":"b"}}}"#).await.is_plain_success();
    for holder in ["a", "b", "tenure.dev/quarantine"] {
        assert!(client.elect(holder).await.code >= 400, "{holder}");
    }
    client.elect("a").await.conflicts("in quarantine for at most 61 s");
    client.release(ELECTOR).await.conflicts("in quarantine");
    client.rewrite(ELECTOR, |spec| spec["renewTime"] = client.time().into()).await.conflicts("in quarantine");
    let unknown = r#"{"metadata":{"name":"new"},"spec":{"holderIdentity":"a","leaseDurationSeconds":15}}"#;
    client.send("POST leases", unknown).await.conflicts("in quarantine");
    client.table.advance(Duration::from_secs(61));
    assert_has(&client.job().await, &shown("Expired", ""), "the lease after the quarantine");
    client.elect("b").await.is_plain_success();
}

#[tokio::test]
async fn quarantined_heartbeat_shows_no_new_sign_of_life_and_resumes_by_itself() {
    let client = Client::new();
    let spec = json!({ "holderIdentity": "a", "leaseDurationSeconds": 40, "renewTime": client.time() });
    client.rewrite(ELECTOR, |empty| *empty = spec.clone()).await.is_plain_success();
    client.table.advance(Duration::from_secs(5));
    client.table.restore(60_000);
    let beat = async || client.rewrite(ELECTOR, |spec| spec["renewTime"] = "2026-12-01T00:02:00Z".into()).await;
    beat().await.conflicts("in quarantine");
    assert_eq!(client.job().await["spec"], spec);
    client.table.advance(Duration::from_secs(61));
    beat().await.is_plain_success();
    let lease = client.table.lease("job").expect("it exists");
    assert_eq!((lease.state, lease.holder.as_deref(), lease.duration_ms), (LeaseState::Held, Some("a"), 40_000));
}
