//! Health as its specification has it, and the streams that must not hold up a shutdown.

use futures::StreamExt as _;
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest,
};

use super::*;

async fn connect(replica: &Replica) -> Channel {
    Channel::from_shared(format!("http://{}", replica.addr)).expect("an address").connect().await.expect("it listens")
}

#[tokio::test]
async fn watch_of_health_hears_of_the_shutdown_and_then_ends() {
    use ServingStatus::{NotServing, ServiceUnknown, Serving};
    within(async {
        let replica = Replica::start().await;
        let mut health = HealthClient::new(connect(&replica).await);
        let ask = |service: &str| HealthCheckRequest { service: service.into() };
        assert_eq!(health.check(ask("nothing")).await.expect_err("it is unknown").code(), Code::NotFound);
        let mut watches = Vec::new();
        for (service, first, rest) in [
            ("", Serving, &[NotServing][..]),
            ("tenure.v1.LeaseService", Serving, &[NotServing]),
            ("tenure.v1.ClusterService", Serving, &[NotServing]),
            ("tenure.v1.AccessService", Serving, &[NotServing]),
            ("nothing", ServiceUnknown, &[]),
        ] {
            let mut watch = health.watch(ask(service)).await.expect(service).into_inner();
            assert_eq!(watch.message().await.expect(service).expect(service).status(), first);
            watches.push((service, watch, rest));
        }
        replica.stop().await;
        for (service, watch, rest) in watches {
            // A stream that is cut off, because it has held up the shutdown, ends with an error.
            let heard: Vec<_> = watch.map(|answer| answer.expect(service).status()).collect().await;
            assert_eq!(heard, rest, "{service}");
        }
    })
    .await;
}

#[tokio::test]
async fn reflection_stream_ends_with_the_shutdown() {
    within(async {
        let replica = Replica::start().await;
        let list = Some(MessageRequest::ListServices(String::new()));
        let requests = futures::stream::iter([ServerReflectionRequest { host: String::new(), message_request: list }]);
        let mut reflection = ServerReflectionClient::new(connect(&replica).await);
        let answers = reflection.server_reflection_info(requests.chain(futures::stream::pending())).await;
        let mut answers = answers.expect("a stream").into_inner();
        assert!(answers.message().await.expect("an answer").is_some());
        replica.stop().await;
        assert_eq!(answers.message().await.expect("the stream was not cut off"), None);
    })
    .await;
}
