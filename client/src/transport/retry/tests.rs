//! Tests of the decisions about retries.

use super::*;
use crate::{Client, transport::shared::lease_service};

fn retry(effect: Effect, limit: Duration) -> Retry {
    let client = Client::builder().endpoints(["a:1", "b:1", "c:1"]).seed(1).build().unwrap();
    Retry::new(client.transport(), Call::new("put", "", "x", effect), limit)
}

fn unknown() -> Failure {
    Failure::new("put default/a".into(), "a:1".into(), Code::Unknown, "connection reset".into())
}

fn refused_connection(endpoint: &str) -> Failure {
    let message = "cannot connect: refused".into();
    let mut failure = Failure::new("acquire default/a".into(), endpoint.into(), Code::Unavailable, message);
    failure.unsent = true;
    failure
}

#[test]
fn call_names_its_lease() {
    assert_eq!(Call::new("get", "default", "a", Effect::Read).text, "get default/a");
    assert_eq!(Call::new("list", "kube-system", "", Effect::Read).text, "list kube-system");
    assert_eq!(Call::new("renew", "", "", Effect::Idempotent).text, "renew");
}

#[tokio::test]
async fn call_that_may_have_taken_effect_is_sent_again_only_if_that_is_harmless() {
    let error = retry(Effect::Once, Duration::from_secs(10)).after(unknown()).await.unwrap_err();
    assert!(error.outcome_unknown(), "{error}");
    retry(Effect::Idempotent, Duration::from_secs(10)).after(unknown()).await.unwrap();
    retry(Effect::Read, Duration::from_secs(10)).after(unknown()).await.unwrap();
}

#[tokio::test]
async fn edit_in_doubt_is_not_sent_again_after_the_cluster_may_have_forgotten_its_id() {
    let mut edit = retry(Effect::Remembered, Duration::from_hours(1));
    edit.after(refused_connection("a:1")).await.unwrap();
    assert!(edit.remaining() > MAX_RESEND_TIME);
    edit.after(unknown()).await.unwrap();
    assert!(edit.remaining() <= MAX_RESEND_TIME);
}

#[tokio::test]
async fn one_unknown_attempt_makes_the_outcome_unknown_except_for_reads() {
    assert!(retry(Effect::Idempotent, Duration::ZERO).after(unknown()).await.unwrap_err().outcome_unknown());
    assert!(retry(Effect::Read, Duration::ZERO).after(unknown()).await.unwrap_err().is_retryable());
}

#[tokio::test]
async fn rejection_after_an_attempt_in_doubt_is_an_unknown_outcome() {
    for (effect, first, reason, is_unknown) in [
        (Effect::Idempotent, unknown(), "RIGHT_MISSING", true),
        (Effect::Idempotent, unknown(), "WAIT_MOVED", false),
        (Effect::Idempotent, refused_connection("a:1"), "RIGHT_MISSING", false),
        (Effect::Read, unknown(), "RIGHT_MISSING", false),
    ] {
        let mut retry = retry(effect, Duration::from_secs(60));
        retry.after(first).await.unwrap();
        let rejection = Failure { code: Code::FailedPrecondition, reason: Some(reason.into()), ..unknown() };
        let error = retry.after(rejection).await.unwrap_err();
        assert_eq!((error.outcome_unknown(), error.reason()), (is_unknown, Some(reason)), "{effect:?}");
    }
}

#[tokio::test]
async fn attempt_without_a_connection_was_not_sent_and_is_safe_to_repeat() {
    let client = Client::builder().endpoints(["127.0.0.1:1", "127.0.0.1:2"]).seed(1).build().unwrap();
    let call = Call::new("delete", "", "a", Effect::Once);
    let mut retry = Retry::new(client.transport(), call, Duration::from_secs(10));
    let (channel, _) = retry.attempt();
    let mut service = lease_service(channel);
    {
        // Dropped before there is a connection.
        let mut never = std::pin::pin!(service.delete(tenure_proto::v1::DeleteRequest::default()));
        std::future::poll_fn(|context| std::task::Poll::Ready(never.as_mut().poll(context).is_ready())).await;
    }
    let failure = retry.no_answer(Duration::ZERO);
    assert!(failure.unsent && !retry.may_be_sent(), "{failure}");
    retry.after(failure).await.unwrap();
}

/// The clock of a machine so busy that 20 ms pass between any two readings.
#[derive(Debug, Default)]
struct BusyClock(std::sync::Mutex<Readings>);

impl crate::base::clock::Clock for BusyClock {
    fn readings(&self) -> Readings {
        let mut now = self.0.lock().unwrap();
        *now = now.plus(Duration::from_millis(20));
        *now
    }
}

#[tokio::test]
async fn no_attempt_is_made_when_no_time_is_left() {
    let clock = Arc::new(BusyClock::default());
    let client = Client::builder().endpoints(["a:1", "b:1"]).clock(clock).seed(1).build().unwrap();
    let call = Call::new("acquire", "default", "a", Effect::Idempotent);
    let mut retry = Retry::new(client.transport(), call, Duration::from_millis(30));
    let error = retry.after(refused_connection("a:1")).await.unwrap_err();
    assert!(error.is_retryable() && error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn call_ends_when_every_replica_was_removed_from_its_cluster() {
    let removed = |endpoint: &str| {
        let message = "the cluster has removed this replica".into();
        let mut failure = Failure::new("get x".into(), endpoint.into(), Code::Unavailable, message);
        failure.reason = Some("REMOVED_FROM_CLUSTER".into());
        failure
    };
    let mut one_works = retry(Effect::Read, Duration::from_secs(3_600));
    for _ in 0..2 {
        one_works.after(removed("a:1")).await.unwrap();
        one_works.after(removed("b:1")).await.unwrap();
        one_works.after(unknown()).await.unwrap();
    }
    let mut none_works = retry(Effect::Read, Duration::from_secs(3_600));
    none_works.after(removed("a:1")).await.unwrap();
    none_works.after(removed("b:1")).await.unwrap();
    let error = none_works.after(removed("c:1")).await.unwrap_err();
    assert!(error.is_retryable() && error.failure().earlier.len() == 2, "{error}");
}

#[tokio::test]
async fn refused_connection_moves_on_at_once_and_is_reported() {
    let mut retry = retry(Effect::Once, Duration::from_secs(10));
    for endpoint in [0, 1, 2] {
        retry.after(refused_connection(&format!("{endpoint}:1"))).await.unwrap();
    }
    let error = retry.after(unknown()).await.unwrap_err();
    assert_eq!(error.failure().earlier.len(), 3, "{error}");
}

#[tokio::test]
async fn proxy_without_a_route_is_a_wrong_port_only_if_the_client_was_never_served() {
    for was_served in [false, true] {
        let client = Client::builder().endpoints(["a:1"]).seed(1).build().unwrap();
        if was_served {
            client.transport().answered(&client.transport().endpoints.current());
        }
        let mut retry = Retry::new(client.transport(), Call::new("watch", "", "a", Effect::Read), Duration::ZERO);
        let no_route = retry.failure(&Status::unimplemented(""));
        assert_eq!(retry.after(no_route).await.unwrap_err().is_retryable(), was_served);
    }
}
