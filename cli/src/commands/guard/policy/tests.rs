use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::*;

const ROOMY: Limits = Limits { requests_per_process: 100, requests: 10_000, paced_leases: 100 };

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn request(id: &str, name: &str) -> Request {
    Request { id: id.into(), namespace: "default".into(), name: name.into(), holder: "a".into(), protects_work: true }
}

fn due_ids(policy: &mut Policy, now: Duration) -> Vec<String> {
    policy.take_due(now).into_iter().map(|due| due.request.id).collect()
}

impl Policy {
    fn exited(&mut self, process: &str, connection: ConnectionId, now: Duration) {
        self.advance(process, connection, Life::Gone, now);
    }
}

fn with_one_request(delay: Duration) -> Policy {
    let mut policy = Policy::new(delay, ROOMY);
    policy.connect("p", 1, ms(0));
    policy.add("p", 1, request("r", "main")).unwrap();
    policy
}

/// Lets a process die that has one request for each name, and returns the pause of the earliest.
fn crash(policy: &mut Policy, names: &[&str], now: Duration) -> Duration {
    policy.connect("p", 1, now);
    for (number, name) in names.iter().enumerate() {
        policy.add("p", 1, request(&number.to_string(), name)).unwrap();
    }
    policy.closed("p", 1, now);
    policy.exited("p", 1, now);
    let due = policy.next_due().unwrap();
    let held = policy.take_due(Duration::MAX);
    policy.finish(held.len(), held);
    due - now
}

#[test]
fn request_is_due_only_after_both_the_exit_and_the_close() {
    type Event = fn(&mut Policy, &str, ConnectionId, Duration);
    for [first, second] in [[Policy::closed as Event, Policy::exited], [Policy::exited, Policy::closed]] {
        let mut policy = with_one_request(ms(300));
        first(&mut policy, "p", 1, ms(0));
        assert_eq!(policy.next_due(), None);
        second(&mut policy, "p", 1, ms(1000));
        assert!(due_ids(&mut policy, ms(1299)).is_empty());
        assert_eq!(due_ids(&mut policy, ms(1300)), ["r"]);
    }
}

#[test]
fn reconnection_replaces_the_requests_and_an_inherited_socket_still_delays_them() {
    let mut policy = with_one_request(ms(0));
    policy.connect("p", 2, ms(0));
    policy.add("p", 2, request("new", "main")).unwrap();
    policy.add("p", 1, request("stale", "main")).unwrap();
    assert!(!policy.awaits_exit("p", 1, ms(0)) && policy.awaits_exit("p", 2, ms(0)));
    policy.closed("p", 2, ms(0));
    policy.exited("p", 2, ms(0));
    assert_eq!(policy.next_due(), None);
    policy.closed("p", 1, ms(5));
    assert_eq!(due_ids(&mut policy, ms(5)), ["new"]);
}

#[test]
fn process_that_lives_on_without_a_connection_is_forgotten() {
    let mut policy = with_one_request(ms(0));
    policy.closed("p", 1, ms(1000));
    assert_eq!([30_999, 31_000].map(|now| policy.awaits_exit("p", 1, ms(now))), [true, false]);
    policy.exited("p", 1, ms(31_000));
    assert!(policy.next_due().is_none() && policy.processes.is_empty() && policy.count == 0);
}

#[test]
fn crash_loop_doubles_the_pause_until_a_quiet_minute() {
    let mut policy = Policy::new(ms(0), ROOMY);
    let pauses = Vec::from_iter((0..9).map(|number| crash(&mut policy, &["main", "main"], ms(number * 59_000))));
    assert_eq!(pauses, [0, 250, 500, 1000, 2000, 4000, 8000, 15_000, 15_000].map(ms));
    assert_eq!(crash(&mut policy, &["other"], ms(8 * 59_000)), ms(0));
    assert_eq!(crash(&mut policy, &["main"], ms(8 * 59_000 + 60_000)), ms(0));
}

#[test]
fn only_heartbeats_end_before_the_descendants() {
    let mut policy = with_one_request(ms(0));
    policy.add("p", 1, Request { protects_work: false, ..request("heartbeat", "node") }).unwrap();
    policy.closed("p", 1, ms(0));
    policy.advance("p", 1, Life::Exited, ms(0));
    assert_eq!(due_ids(&mut policy, ms(4000)), ["heartbeat"]);
    assert!(policy.awaits_exit("p", 1, ms(4000)));
    policy.advance("p", 1, Life::Gone, ms(4000));
    assert_eq!(due_ids(&mut policy, ms(4000)), ["r"]);
}

#[test]
fn deaths_that_come_together_are_one_crash_and_those_of_standbys_are_none() {
    let mut policy = Policy::new(ms(0), ROOMY);
    let deaths =
        [(1000, false, 0), (5000, true, 0), (5020, true, 0), (6999, true, 0), (7000, true, 250), (7001, true, 250)];
    for connection in 0..deaths.len() as u64 {
        policy.connect(&connection.to_string(), connection, ms(0));
        policy.add(&connection.to_string(), connection, request("r", "main")).unwrap();
    }
    for (connection, (at, has_held, pause)) in (0..).zip(deaths) {
        policy.closed(&connection.to_string(), connection, ms(at));
        policy.exited(&connection.to_string(), connection, ms(at));
        assert_eq!(policy.next_due(), Some(ms(at + pause)));
        let due = policy.take_due(Duration::MAX);
        policy.finish(1, if has_held { due } else { Vec::new() });
    }
    assert_eq!(crash(&mut policy, &["main"], ms(7002)), ms(500), "a restarted process crashes anew");
}

#[test]
fn full_pacing_table_forgets_the_oldest_lease() {
    let mut policy = Policy::new(ms(0), Limits { paced_leases: 2, ..ROOMY });
    for (now, name) in ["a", "b", "c"].into_iter().enumerate() {
        crash(&mut policy, &[name], ms(now as u64));
    }
    assert_eq!([crash(&mut policy, &["b"], ms(3)), crash(&mut policy, &["a"], ms(4))], [ms(250), ms(0)]);
}

#[test]
fn limits_count_requests_until_they_are_finished() {
    let mut policy = Policy::new(ms(0), Limits { requests_per_process: 2, requests: 3, ..ROOMY });
    policy.connect("p", 1, ms(0));
    policy.connect("q", 2, ms(0));
    let added = ["a", "b", "b", "c"].map(|id| policy.add("p", 1, request(id, id)));
    assert_eq!(added, [Ok(()), Ok(()), Ok(()), Err(Full::Process(2))]);
    policy.add("q", 2, request("d", "d")).unwrap();
    policy.closed("p", 1, ms(0));
    policy.exited("p", 1, ms(0));
    assert_eq!(due_ids(&mut policy, ms(0)), ["a", "b"]);
    assert_eq!(policy.add("q", 2, request("e", "e")), Err(Full::Guard(3)));
    policy.finish(2, Vec::new());
    assert_eq!(policy.add("q", 2, request("e", "e")), Ok(()));
}

/// The real state of a connection, against which the policy is checked.
#[derive(Debug)]
struct Truth {
    process: String,
    closed_at: Option<Duration>,
    exited_at: Option<Duration>,
    has_lost_proof: bool,
    requests: BTreeSet<String>,
}

/// Checks that a request may be ended now, and removes it from the truth so that it is ended only once.
fn check_ending(truths: &mut [Truth], request: &Request, proved_by: Duration) {
    let at = truths.iter().position(|truth| truth.requests.contains(&request.id)).expect("the request is registered");
    let is_proved = |time: Option<Duration>| time.is_some_and(|time| time <= proved_by);
    assert!(is_proved(truths[at].exited_at), "its process is alive: {:?}", truths[at]);
    let earlier = truths[..=at].iter().filter(|truth| truth.process == truths[at].process && !truth.has_lost_proof);
    earlier.for_each(|truth| assert!(is_proved(truth.closed_at), "a socket is open: {truth:?}"));
    truths[at].requests.remove(&request.id);
}

#[test]
fn random_events_end_exactly_the_requests_of_dead_processes() {
    let mut ended = 0;
    for seed in 0..2000 {
        let mut random = SmallRng::seed_from_u64(seed);
        let delay = ms(random.random_range(0..3) * 100);
        let mut policy = Policy::new(delay, ROOMY);
        let mut truths: Vec<Truth> = Vec::new();
        let mut now = delay;
        for step in 0..120 {
            now += ms(random.random_range(0..200));
            if truths.is_empty() || random.random_range(0..8) == 0 {
                let process = format!("p{}", random.random_range(0..5));
                policy.connect(&process, truths.len() as u64, now);
                let requests = BTreeSet::new();
                truths.push(Truth { process, closed_at: None, exited_at: None, has_lost_proof: false, requests });
            }
            let connection = random.random_range(0..truths.len());
            let truth = &mut truths[connection];
            let process = truth.process.clone();
            match random.random_range(0..40) {
                0..16 if truth.closed_at.is_none() => {
                    let id = format!("r{step}");
                    policy.add(&process, connection as u64, request(&id, &format!("l{}", step % 4))).unwrap();
                    truth.requests.insert(id);
                }
                16..20 if truth.closed_at.is_none() => {
                    truth.requests.pop_first().inspect(|id| policy.remove(&process, id));
                }
                20..29 if truth.closed_at.is_none() => {
                    truth.closed_at = Some(now);
                    policy.closed(&process, connection as u64, now);
                }
                29..39 if truth.exited_at.is_none() => {
                    truth.exited_at = Some(now);
                    policy.exited(&process, connection as u64, now);
                }
                39 => {
                    policy.lose_proof(&process);
                    truths.iter_mut().for_each(|truth| truth.has_lost_proof |= truth.process == process);
                }
                _ => {}
            }
            for due in policy.take_due(now) {
                check_ending(&mut truths, &due.request, now - delay);
                policy.finish(1, vec![due]);
                ended += 1;
            }
        }
        for (connection, truth) in truths.iter_mut().enumerate() {
            truth.closed_at.get_or_insert(now);
            truth.exited_at.get_or_insert(now);
            policy.closed(&truth.process, connection as u64, now);
            policy.exited(&truth.process, connection as u64, now);
        }
        for due in policy.take_due(now + delay + ms(15_000)) {
            check_ending(&mut truths, &due.request, now);
            policy.finish(1, vec![due]);
        }
        let newest = BTreeMap::from_iter(truths.iter().map(|truth| (&truth.process, truth)));
        let missed = newest.values().find(|truth| !truth.has_lost_proof && !truth.requests.is_empty());
        assert!(missed.is_none(), "seed {seed}: {missed:?}");
        assert!(policy.processes.is_empty() && policy.scheduled.is_empty() && policy.count == 0, "seed {seed}");
    }
    assert!(ended > 1000, "only {ended} requests were ended while other processes ran");
}
