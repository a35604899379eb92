//! The limit on responses that a client does not read, on both ports for clients.

use bytes::Bytes;
use futures::future::join_all;
use h2::{RecvStream, client::SendRequest};
use prost::Message;
use tokio::net::TcpStream;

use super::*;

const LEASES: usize = 300;
/// The bytes that the connections of one source address may leave unread, if they do not keep up.
const SHARE: usize = 32 << 20;

/// Starts a replica whose leases take 2.4 MB. Returns it with a lease from before them.
async fn filled() -> (Replica, v1::Lease) {
    let mut replica = Replica::start().await;
    let first = replica.hold("first", "a").await;
    for n in 0..LEASES {
        replica.leases.put(large(n)).await.unwrap();
    }
    (replica, first)
}

fn large(n: usize) -> v1::PutRequest {
    let annotations = [("text".to_owned(), "x".repeat(8_100))].into();
    v1::PutRequest { name: format!("l{n}"), annotations, ..Default::default() }
}

/// A connection whose streams receive one byte each until they are read.
struct Blocked(SendRequest<Bytes>);

impl Blocked {
    async fn to(address: &str) -> Self {
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(1).data_frame_budget(usize::MAX / 2);
        let (sender, mut connection) = settings.handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
        let mut pings = connection.ping_pong().unwrap();
        tokio::spawn(connection);
        pings.ping(h2::Ping::opaque()).await.unwrap();
        Self(sender)
    }

    async fn send(&self, request: http::request::Builder, body: Vec<u8>) -> http::Response<RecvStream> {
        let mut sender = self.0.clone().ready().await.unwrap();
        let (response, mut stream) = sender.send_request(request.body(()).unwrap(), body.is_empty()).unwrap();
        if !body.is_empty() {
            stream.send_data(body.into(), true).unwrap();
        }
        response.await.unwrap()
    }

    /// Returns the stream of a call whose response has begun, or the error that has ended it.
    async fn call(&self, method: &str, message: &impl Message) -> Result<RecvStream, Status> {
        let request = http::Request::post(format!("http://tenure/tenure.v1.LeaseService/{method}"));
        let body = [&[0][..], &(message.encoded_len() as u32).to_be_bytes(), &message.encode_to_vec()].concat();
        let mut stream = self.send(request.header("content-type", "application/grpc"), body).await.into_body();
        match stream.data().await {
            Some(_) => Ok(stream),
            None => Err(Status::from_header_map(&stream.trailers().await.unwrap().unwrap()).unwrap()),
        }
    }
}

#[tokio::test]
async fn unread_watches_are_bounded_and_a_reader_on_the_same_host_goes_on() {
    within(async {
        let (mut replica, first) = filled().await;
        let watch = v1::WatchRequest { after_revision: first.revision, ..Default::default() };
        let connections = [Blocked::to(&replica.addr).await, Blocked::to(&replica.addr).await];
        let mut unread = Vec::new();
        let refusal = loop {
            assert!(unread.len() <= SHARE / (32 << 10), "nothing limits the unread watches");
            match connections[unread.len() % 2].call("Watch", &watch).await {
                Ok(stream) => unread.push(stream),
                Err(refusal) => break refusal,
            }
        };
        assert_eq!(reason(&refusal), "TOO_MANY_CALLS");
        assert!(unread.len() > SHARE / (128 << 10), "refused after {} watches", unread.len());

        let blocked = &connections[0];
        let list = v1::ListRequest { page_size: 1_000, ..Default::default() };
        assert_eq!(reason(&blocked.call("List", &list).await.unwrap_err()), "TOO_MANY_CALLS");
        // The last watch may have left room for a few of these.
        let mut refusal = None;
        for n in LEASES..LEASES + 10 {
            match blocked.call("Put", &large(n)).await {
                Ok(stream) => unread.push(stream),
                Err(error) => refusal = Some(error),
            }
        }
        assert_eq!(reason(&refusal.expect("no room")), "OUTCOME_UNKNOWN", "the put was applied");
        let items = vec![v1::RenewItem { token: first.token, ..Default::default() }; 5_000];
        drop(blocked.call("Renew", &v1::RenewRequest { items }).await.expect("renewals are refused last"));

        assert_eq!(replica.leases.list(list.clone()).await.unwrap().into_inner().leases.len(), LEASES + 11);
        let (mut reader, mut events) = (replica.watch(watch).await, 0);
        while events < LEASES {
            events += reader.message().await.unwrap().unwrap().events.len();
        }
        drop((unread, reader));
        while blocked.call("List", &list).await.is_err() {}
        drop(connections);
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn unread_watches_are_bounded_on_the_port_for_kubernetes_and_json() {
    within(async {
        let paths = [
            "/apis/coordination.k8s.io/v1/namespaces/default/leases?watch=1&resourceVersion",
            "/v1/watch?after_revision",
        ];
        for path in paths {
            let (replica, first) = filled().await;
            let path = format!("{path}={}", first.revision);
            let (mut unread, mut ended) = (Vec::new(), 0);
            while ended == 0 {
                assert!(unread.len() <= 2 * SHARE / (32 << 10), "nothing limits the unread watches of {path}");
                let connection = Blocked::to(&replica.kube).await;
                let watch = async |_| {
                    let request = http::Request::get(format!("http://localhost{path}")).body(()).unwrap();
                    let (response, _) = connection.0.clone().ready().await.ok()?.send_request(request, true).ok()?;
                    let response = response.await.ok()?;
                    assert_eq!(response.status(), 200, "{path}");
                    let (mut stream, mut start) = (response.into_body(), Vec::new());
                    while start.len() < 8 {
                        stream.flow_control().release_capacity(usize::from(!start.is_empty())).ok()?;
                        start.extend(stream.data().await?.ok()?);
                    }
                    (start != br#"{"error""#).then_some(stream)
                };
                let streams = join_all((0..100).map(watch)).await;
                ended = streams.iter().filter(|stream| stream.is_none()).count();
                unread.extend(streams.into_iter().flatten());
            }
            assert!(unread.len() > SHARE / (256 << 10), "{path} was refused after {} watches", unread.len());
            drop(unread);
            replica.stop().await;
        }
    })
    .await;
}
