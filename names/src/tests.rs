//! Tests with a resolver that answers when it is told to.

use std::sync::{
    atomic::{AtomicUsize, Ordering},
    mpsc,
};

use super::*;

const NEVER: Duration = Duration::from_secs(60);
const PATIENT: Patience = Patience { known: NEVER, unknown: NEVER };
const HASTY: Patience = Patience { known: Duration::ZERO, unknown: Duration::ZERO };

struct NameServer {
    answers: mpsc::Sender<io::Result<Vec<SocketAddr>>>,
    lookups: Arc<AtomicUsize>,
}

impl NameServer {
    fn start() -> (Self, Names) {
        let ((answers, received), lookups) = (mpsc::channel(), Arc::new(AtomicUsize::new(0)));
        let (received, counted) = (Mutex::new(received), Arc::clone(&lookups));
        let names = Names::with_resolver(Arc::new(move |_| {
            counted.fetch_add(1, Ordering::SeqCst);
            received.lock().unwrap().recv().map_err(io::Error::other)?
        }));
        (Self { answers, lookups }, names)
    }

    fn answer(&self, last_bytes: &[u8]) {
        self.answers.send(Ok(last_bytes.iter().map(|byte| SocketAddr::new(ip(*byte), 0)).collect())).unwrap();
    }
}

fn ip(last_byte: u8) -> IpAddr {
    [127, 0, 0, last_byte].into()
}

fn at(last_bytes: &[u8]) -> Vec<SocketAddr> {
    last_bytes.iter().map(|byte| SocketAddr::new(ip(*byte), 7)).collect()
}

#[tokio::test]
async fn callers_share_one_lookup_whose_late_answer_is_kept() {
    let (server, names) = NameServer::start();
    let mut changes = names.changes();
    for _ in 0..20 {
        let error = names.resolve("a:7", HASTY).await.unwrap_err();
        assert_eq!(error.to_string(), "cannot look up a: the name server did not respond in time");
    }
    server.answer(&[1, 2, 1]);
    changes.changed().await.unwrap();
    assert_eq!(server.lookups.load(Ordering::SeqCst), 1);
    assert_eq!(names.resolve("a:7", Patience::up_to(NEVER)).await.unwrap(), at(&[1, 2]), "the next one is silent");
}

#[tokio::test]
async fn new_answer_replaces_the_known_addresses_and_a_failure_does_not() {
    let (server, names) = NameServer::start();
    names.remember("a", &[ip(1)]);
    server.answer(&[2]);
    assert_eq!(names.resolve("a:7", PATIENT).await.unwrap(), at(&[2]));
    names.remember("a", &[ip(1)]);
    for name in ["a", "b"] {
        server.answers.send(Err(io::Error::other("no such name"))).unwrap();
        let resolved = names.resolve(&format!("{name}:7"), PATIENT).await.map_err(|error| error.to_string());
        assert_eq!(resolved, if name == "a" { Ok(at(&[2])) } else { Err("cannot look up b: no such name".into()) });
    }
}

#[test]
fn runtime_ends_while_a_lookup_hangs() {
    let (server, names) = NameServer::start();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime().block_on(names.resolve("a:7", HASTY)).unwrap_err();
    server.answer(&[1]);
    // The second answer is for the case that the first lookup has ended before the next call.
    server.answer(&[1]);
    assert_eq!(runtime().block_on(names.resolve("a:7", PATIENT)).unwrap(), at(&[1]));
}

#[tokio::test]
async fn addresses_are_not_looked_up() {
    let (server, names) = NameServer::start();
    for address in ["127.0.0.1:7", "[::1]:7", "[fe80::1%2]:7"] {
        assert_eq!(names.resolve(address, PATIENT).await.unwrap(), [address.parse().unwrap()]);
        assert_eq!(name_in(address), None);
    }
    assert_eq!(name_in("a.example:7"), Some("a.example"));
    assert_eq!(names.resolve("a", PATIENT).await.unwrap_err().kind(), io::ErrorKind::InvalidInput);
    assert_eq!(server.lookups.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn avoided_addresses_come_last_and_take_turns() {
    let (_server, names) = NameServer::start();
    names.remember("a", &[ip(1), ip(2), ip(3)]);
    for (avoided, order) in [(1, [2, 3, 1]), (2, [3, 1, 2]), (3, [1, 2, 3]), (1, [2, 3, 1])] {
        names.avoid("a", ip(avoided));
        assert_eq!(names.resolve("a:7", HASTY).await.unwrap(), at(&order));
    }
}

#[tokio::test]
async fn name_has_moved_only_when_an_answer_lacks_the_address() {
    let (server, names) = NameServer::start();
    names.remember("a", &[ip(1), ip(2)]);
    server.answer(&[2]);
    names.refresh("a");
    tokio::select! {
        biased;
        () = names.moved("a", ip(2)) => panic!("the name has this address"),
        () = names.moved("a", ip(1)) => assert_eq!(names.known("a"), [ip(2)]),
    }
}

#[test]
fn name_that_was_used_least_recently_is_forgotten() {
    let (_server, names) = NameServer::start();
    for number in 0..=MAX_NAMES {
        names.remember("kept", &[ip(1)]);
        names.remember(&format!("n{number}"), &[ip(1)]);
    }
    assert_eq!(names.table().len(), MAX_NAMES);
    assert_eq!((names.known("n0"), names.known("kept")), (vec![], vec![ip(1)]));
}

#[tokio::test]
async fn address_that_refuses_or_is_silent_does_not_keep_the_next_from_being_tried() {
    let open = async |address: SocketAddr| match address.ip() {
        silent if silent == ip(1) => std::future::pending().await,
        refusing if refusing == ip(2) => Err(io::ErrorKind::ConnectionRefused.into()),
        open => Ok(open),
    };
    assert_eq!(first_to_open(at(&[1, 2, 3]), Duration::from_millis(1), open).await.unwrap(), ip(3));
    assert_eq!(first_to_open(at(&[2, 3, 4]), NEVER, open).await.unwrap(), ip(3));
    let error = first_to_open(at(&[2, 2]), NEVER, open).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
}
