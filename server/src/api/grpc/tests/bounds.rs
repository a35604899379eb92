//! The limits on data in renewals, and on what is remembered of requests.

use tenure_lease::{Applied, LeaseTable, RaftLeaderId};

use super::*;

#[tokio::test]
async fn renewal_with_too_much_data_is_refused_as_a_whole() {
    within(async {
        let mut replica = Replica::start().await;
        let token = replica.hold("db", "a").await.token;
        for (items, bytes, refusal) in
            [(16, 4_096, None), (17, 1, Some("at most 16 items")), (1, 4_097, Some("items[0].holder_data"))]
        {
            let item = v1::RenewItem { token, holder_data: Some(vec![b'x'; bytes]), ..Default::default() };
            let messages = futures::stream::iter([v1::RenewRequest { items: vec![item; items] }]);
            let answer = async { replica.leases.renew(messages).await?.into_inner().message().await }.await;
            match (answer, refusal) {
                (Ok(Some(answer)), None) => assert_eq!(answer.results.len(), items),
                (Err(error), Some(words)) => assert!(error.message().contains(words), "{error}"),
                other => panic!("{other:?}"),
            }
            assert_eq!(replica.get("db").await.holder_data.len(), 4_096);
        }
        replica.stop().await;
    })
    .await;
}

/// Lets the table forget every hold of a numbered request at once.
struct Forgetful;

impl crate::ApplyObserver for Forgetful {
    fn applied(&self, _: u64, _: RaftLeaderId, _: &LeaseTable, _: &Applied) {}

    fn replaced(&self, _: u64, _: &LeaseTable) {}

    fn prepare(&self, table: &mut LeaseTable) {
        table.set_numbered_capacity(0);
    }
}

#[tokio::test]
async fn caller_without_an_id_never_hears_that_its_request_was_overtaken() {
    within(async {
        let mut replica = Replica::observed_by(Some(std::sync::Arc::new(Forgetful))).await;
        let first = replica.acquire(request("first", "a", 0)).await.unwrap().message().await.unwrap().unwrap();
        let later = v1::AcquireRequest { request_id: first.request_id.replace("/1/", "/9/"), ..request("db", "a", 0) };
        let mut answers = replica.acquire(later.clone()).await.unwrap();
        let Answer::Granted(v1::Granted { lease: Some(lease), .. }) = next(&mut answers).await else { panic!("free") };
        replica.release("db", lease.token).await;
        let too_old = v1::Ended { token: 0, reason: v1::hold::EndReason::UnknownToken.into() };
        assert_eq!(next(&mut replica.acquire(later).await.unwrap()).await, Answer::Ended(too_old));
        assert!(replica.hold("db", "b").await.token > lease.token);
        replica.stop().await;
    })
    .await;
}
