//! Requests and bytes that are not what the client port expects.

use tokio::io::AsyncWriteExt as _;
use tonic::Request;

use super::*;

/// Sends a message that is not a request of this call: its first field has another type in all of them.
async fn wrong_request(addr: &str, path: &'static str) -> Status {
    let channel =
        Channel::from_shared(format!("http://{addr}")).expect("an address").connect().await.expect("it listens");
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.expect("ready");
    let codec = tonic_prost::ProstCodec::<prost_types::Timestamp, prost_types::Timestamp>::default();
    let message = futures::stream::iter([prost_types::Timestamp { seconds: 5, nanos: 0 }]);
    let answer = grpc.streaming(Request::new(message), http::uri::PathAndQuery::from_static(path), codec).await;
    match answer {
        Err(status) => status,
        Ok(answer) => answer.into_inner().message().await.expect_err("no answer"),
    }
}

#[tokio::test]
async fn invalid_requests_and_unknown_calls_are_refused_with_a_reason() {
    within(async {
        let replica = Replica::start().await;
        for (path, expected) in [
            ("/tenure.v1.LeaseService/Get", (Code::InvalidArgument, "INVALID_REQUEST")),
            ("/tenure.v1.LeaseService/Watch", (Code::InvalidArgument, "INVALID_REQUEST")),
            ("/tenure.v1.LeaseService/Renew", (Code::InvalidArgument, "INVALID_REQUEST")),
            ("/tenure.v1.LeaseService/Nothing", (Code::Unimplemented, "UNKNOWN_CALL")),
            ("/nobody.v1.Nothing/Get", (Code::Unimplemented, "UNKNOWN_CALL")),
        ] {
            let error = wrong_request(&replica.addr, path).await;
            assert_eq!((error.code(), reason(&error).as_str()), expected, "{path}: {error}");
            assert!(!error.message().is_empty(), "{path}");
        }
        let channel = Channel::from_shared(format!("http://{}", replica.addr))
            .expect("an address")
            .connect()
            .await
            .expect("it listens");
        let error = HealthClient::new(channel)
            .check(HealthCheckRequest { service: "nobody".into() })
            .await
            .expect_err("unknown");
        assert_eq!((error.code(), reason(&error).as_str()), (Code::NotFound, "UNKNOWN_SERVICE"));
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn bad_input_affects_no_other_client() {
    within(async {
        let mut replica = Replica::start().await;
        let token = replica.hold("db", "a").await.token;
        let mut garbage = tokio::net::TcpStream::connect(&replica.addr).await.unwrap();
        garbage.write_all(&[0xa5; 4_096]).await.unwrap();
        let mut http1 = tokio::net::TcpStream::connect(&replica.addr).await.unwrap();
        http1.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let large = v1::AcquireRequest {
            annotations: [("a".to_owned(), "x".repeat(2 << 20))].into(),
            ..request("big", "a", 0)
        };
        let error = replica.acquire(large).await.map(drop).unwrap_err();
        assert_eq!((error.code(), reason(&error)), (Code::InvalidArgument, "INVALID_REQUEST".into()));
        assert!(error.message().contains(&(1 << 20).to_string()), "{}", error.message());
        let unknown = replica
            .leases
            .release(v1::ReleaseRequest { name: "nobody".into(), token: 9, ..Default::default() })
            .await
            .map(|answer| answer.into_inner().outcome());
        assert!(unknown.is_err() || unknown.is_ok_and(|outcome| outcome == v1::release_response::Outcome::NotHolder));
        let mut late = Request::new(v1::GetRequest {
            name: "db".into(),
            min_revision: 1 << 52,
            stale: true,
            ..Default::default()
        });
        late.set_timeout(Duration::from_millis(300));
        let behind = replica.leases.get(late).await.unwrap_err();
        assert_eq!((behind.code(), reason(&behind)), (Code::Unavailable, "REPLICA_BEHIND".into()));
        assert_eq!(replica.get("db").await.token, token, "the connection still works");
        replica.stop().await;
    })
    .await;
}
