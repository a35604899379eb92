//! Many handshakes at once.

use tokio::{io::DuplexStream, task::JoinSet};

use super::*;
use crate::ports::tls::handshakes::MAX_HANDSHAKES;

/// A server, a client that it accepts, and connections that have sent only what they were given.
struct Crowd {
    client: PortTls,
    server: PortTls,
    serving: JoinSet<io::Result<u8>>,
}

impl Crowd {
    async fn new() -> Self {
        Self::with_pool(None).await
    }

    async fn with_pool(pool: Option<Handle>) -> Self {
        let authority = Authority::new("prod");
        let client = authority.member(1, TlsMode::Require).await;
        let settings = authority.settings("tenure://prod/member/2", TlsMode::Require);
        let disk = SystemDisk::shared();
        let handshakes = Handshakes { pool, ..Handshakes::default() };
        let loading = PortTls::load(settings, None, TlsRole::Peer(2), None, SystemClock::shared(), &disk, handshakes);
        let server = loading.await.expect("the files are in order");
        Self { client, server, serving: JoinSet::new() }
    }

    fn hello(&self) -> Vec<u8> {
        let name = "tenure.invalid".try_into().expect("is a host name");
        let mut hello = Vec::new();
        let mut client = rustls::ClientConnection::new(self.client.current().client(None), name).expect("a client");
        client.write_tls(&mut hello).expect("the first message");
        hello
    }

    /// Connects and sends, without letting the server run.
    fn send(&mut self, bytes: &[u8]) -> DuplexStream {
        let (mut ours, theirs) = tokio::io::duplex(64 << 10);
        let mut served = self.server.accept(Conn::new(theirs, "10.0.0.9:5000"));
        let writing = tokio::task::coop::unconstrained(ours.write_all(bytes));
        writing.now_or_never().expect("there is room").expect("it is open");
        self.serving.spawn(async move { served.read_u8().await });
        ours
    }
}

#[tokio::test]
async fn clients_that_stop_in_their_handshake_keep_nobody_out() {
    let mut crowd = Crowd::new().await;
    let hello = crowd.hello();
    let mut stopped = Vec::new();
    for sent in [&hello[..1], &hello] {
        stopped.extend((0..MAX_HANDSHAKES).map(|_| crowd.send(sent)));
    }
    let seeing = seen(Some(&crowd.client), Some(&crowd.server), Some(2));
    let seen = tokio::time::timeout(Duration::from_secs(30), seeing).await;
    assert_eq!(seen.expect("it is not kept out"), Ok("member 1".into()));
}

#[tokio::test]
async fn client_that_has_left_is_not_answered() {
    let mut crowd = Crowd::new().await;
    let mut left = crowd.send(&crowd.hello());
    left.shutdown().await.expect("it is open");
    let mut answer = Vec::new();
    left.read_to_end(&mut answer).await.expect("the server closes");
    assert_eq!(answer.len(), 0);
}

#[tokio::test]
async fn early_client_finishes_before_a_later_crowd_is_answered() {
    let mut crowd = Crowd::new().await;
    let hello = crowd.hello();
    let (client, server) = (crowd.client.clone(), crowd.server.clone());
    let mut early = Box::pin(seen(Some(&client), Some(&server), Some(2)));
    assert!(futures::poll!(&mut early).is_pending());
    let mut later: Vec<DuplexStream> = (0..16 * MAX_HANDSHAKES).map(|_| crowd.send(&hello)).collect();
    // One round of the runtime, as the server has before the second message of a distant client arrives.
    tokio::spawn(async {}).await.expect("it does nothing");
    assert_eq!(early.await, Ok("member 1".into()));
    let answers = later.iter_mut().filter_map(|conn| tokio::task::coop::unconstrained(conn.read_u8()).now_or_never());
    let answered = answers.count();
    assert!(answered < later.len() / 2, "{answered} of {} were answered first", later.len());
}

#[tokio::test]
async fn pool_continues_a_handshake_before_it_answers_a_crowd() {
    const CROWD: usize = 8 * MAX_HANDSHAKES;
    let pool = crate::run::machine::runtime_for_handshakes(1).expect("a pool");
    let mut crowd = Crowd::with_pool(Some(pool.handle().clone())).await;
    let hello = crowd.hello();
    // The only thread of the pool is busy until the whole crowd has come.
    let (resume, resumed) = std::sync::mpsc::channel();
    pool.spawn(async move { resumed.recv() });
    let mut waiting: Vec<DuplexStream> = (0..CROWD).map(|_| crowd.send(&hello)).collect();
    while pool.metrics().num_alive_tasks() <= CROWD {
        tokio::task::yield_now().await;
    }
    // This task gets into the pool in the same way as a handshake whose client has sent its second message.
    let continued = pool.spawn(async move {
        let answer_of = |conn: &mut DuplexStream| tokio::task::coop::unconstrained(conn.read_u8()).now_or_never();
        waiting.iter_mut().filter_map(answer_of).count()
    });
    resume.send(()).expect("it waits");
    let answered = continued.await.expect("it counts");
    pool.shutdown_background();
    // A few are answered first, because tokio runs one task that has yielded after every 61 others.
    assert!(answered < CROWD / 16, "{answered} of {CROWD} were answered first");
}

#[tokio::test]
async fn newcomer_meets_a_queue_only_while_handshakes_wait() {
    let mut crowd = Crowd::new().await;
    let (hello, server) = (crowd.hello(), crowd.server.clone());
    let meets_queue = || server.accept(Conn::new(tokio::io::duplex(1).0, "10.0.0.9:5000")).meets_queue;
    let mut waiting: Vec<DuplexStream> = (0..8 * MAX_HANDSHAKES).map(|_| crowd.send(&hello)).collect();
    waiting[2 * MAX_HANDSHAKES].read_u8().await.expect("it is answered");
    assert!(meets_queue());
    for conn in &mut waiting {
        conn.read_u8().await.expect("it is answered");
    }
    assert!(!meets_queue(), "none of them has sent its second message, but that is their delay");
}
