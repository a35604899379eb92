//! Messages that are still on their way when their stream fails. The frames are written by hand, because a library
//! would drop them as soon as it sees the reset.

use prost::Message as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::*;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_HEADERS: u8 = 4;
const STEADY: u32 = 1;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn begin(stream: u32) -> Vec<u8> {
    let headers = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", "/tenure.v1.LeaseService/Renew"),
        (":authority", "tenure"),
        ("content-type", "application/grpc"),
    ];
    let literal = |(name, value): (&str, &str)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    frame(HEADERS, END_HEADERS, stream, &headers.map(literal).concat())
}

fn renewal(stream: u32, token: u64) -> Vec<u8> {
    let message = v1::RenewRequest { items: vec![v1::RenewItem { token, ..Default::default() }] }.encode_to_vec();
    frame(DATA, 0, stream, &[&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat())
}

async fn wait_for(socket: &mut TcpStream, wanted: (u8, u32)) {
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await.expect("the connection is open");
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        socket.read_exact(&mut payload).await.expect("the connection is open");
        let received = (head[3], u32::from_be_bytes([head[5], head[6], head[7], head[8]]));
        assert!(![(GOAWAY, 0), (RESET, STEADY)].contains(&received), "{}", String::from_utf8_lossy(&payload));
        if received == wanted {
            return;
        }
    }
}

#[tokio::test]
async fn late_messages_of_failed_streams_do_not_close_the_connection() {
    within(async {
        let mut replica = Replica::start().await;
        let token = replica.hold("db", "a").await.token;
        let mut socket = TcpStream::connect(&replica.addr).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        socket.write_all(&[preface, frame(SETTINGS, 0, 0, &[]), begin(STEADY)].concat()).await.unwrap();
        for stream in (STEADY + 2..).step_by(2).take(80) {
            // A renewal without a token ends its stream.
            socket.write_all(&[begin(stream), renewal(stream, 0)].concat()).await.unwrap();
            wait_for(&mut socket, (RESET, stream)).await;
            socket.write_all(&[renewal(stream, token).repeat(1_000), renewal(STEADY, token)].concat()).await.unwrap();
            wait_for(&mut socket, (DATA, STEADY)).await;
        }
        drop(socket);
        replica.stop().await;
    })
    .await;
}
