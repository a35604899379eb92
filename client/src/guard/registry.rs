//! The open requests of this process, and its connection to the guard.
//!
//! Callers write inline, so that a registration normally precedes its request. The timer thread does the rest, so
//! nothing here needs a tokio runtime.
//!
//! **Invariant**: whatever the guard does, no call blocks or fails.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tenure_text::escape::shown;
use tokio::sync::watch;

use crate::{
    base::{clock::timer_time, random::Random, timer_thread::Timer},
    guard::{
        protocol::{Answer, drop_line},
        socket::Socket,
    },
};

const MAX_OPEN_REQUESTS: usize = 10_000;
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
const FLUSH_INTERVAL: Duration = Duration::from_millis(1);

/// The latest change in whether `tenure guard` covers this process, with the text that the SDK has logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardNotice {
    /// True if the guard has accepted this process, and false if it is absent or has refused.
    pub guarded: bool,
    /// The message, which is one line.
    pub text: String,
}

/// The registrations with one guard, which all clients of the process share. It is never dropped, so the connection
/// outlives clients and runtimes.
pub(crate) struct Registry {
    path: PathBuf,
    state: Mutex<State>,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Registry").field(&self.path).finish()
    }
}

#[derive(Default)]
struct State {
    /// The process that owns this state. It differs after a fork.
    pid: u32,
    /// The random name of that process.
    process: String,
    /// The open requests, by keys that count up.
    open: BTreeMap<u64, OpenRequest>,
    last_key: u64,
    socket: Option<Socket>,
    /// The time of the last attempt to connect.
    attempted_at: Option<Duration>,
    /// True if the newest line on the current connection says so.
    is_guarded: bool,
    timer: Option<Timer>,
    /// True if the timer is about to fire for unwritten bytes.
    is_flushing: bool,
    has_reached_limit: bool,
    notices: watch::Sender<Option<GuardNotice>>,
    /// The notices to log once the lock is released.
    unlogged: Vec<GuardNotice>,
}

struct OpenRequest {
    id: String,
    add_line: String,
    /// The timer that removes a request whose lease is left to expire.
    expiry: Option<Timer>,
}

impl Registry {
    /// Returns the registry for this socket. It connects at the first registration.
    pub(crate) fn at(path: &Path) -> &'static Self {
        static ALL: Mutex<BTreeMap<PathBuf, &Registry>> = Mutex::new(BTreeMap::new());
        let new = || &*Box::leak(Box::new(Self { path: path.to_owned(), state: Mutex::default() }));
        ALL.lock().unwrap_or_else(PoisonError::into_inner).entry(path.to_owned()).or_insert_with(new)
    }

    /// Tells whether the guard's newest line on the current connection accepts this process.
    pub(crate) fn is_guarded(&self) -> bool {
        self.with_state(|state| {
            state.read(&self.path);
            state.is_guarded
        })
    }

    pub(crate) fn notices(&self) -> watch::Receiver<Option<GuardNotice>> {
        self.with_state(|state| state.notices.subscribe())
    }

    /// Registers a request, and returns its key, or `None` at the limit.
    pub(super) fn add(&'static self, id: &str, add_line: String) -> Option<u64> {
        let added = self.with_state(|state| {
            if state.open.len() >= MAX_OPEN_REQUESTS {
                return Err(std::mem::replace(&mut state.has_reached_limit, true));
            }
            state.connect_if_due(&self.path);
            self.send(state, &add_line);
            state.last_key += 1;
            state.open.insert(state.last_key, OpenRequest { id: id.to_owned(), add_line, expiry: None });
            Ok(state.last_key)
        });
        if added == Err(false) {
            tracing::warn!(
                target: "tenure_client::guard",
                "{MAX_OPEN_REQUESTS} requests are registered with the guard; further leases expire as usual after a \
                 crash"
            );
        }
        added.ok()
    }

    /// Removes a request, unless that has happened before.
    pub(super) fn remove(&'static self, key: u64) {
        self.remove_if(key, |_| true);
    }

    /// Removes a request, unless [`Registry::remove_after`] was called for it.
    pub(super) fn remove_unless_expiring(&'static self, key: u64) {
        self.remove_if(key, |request| request.expiry.is_none());
    }

    /// Removes a request after a delay. Only the first call counts.
    pub(super) fn remove_after(&'static self, key: u64, delay: Duration) {
        let remove = move || {
            self.remove(key);
            None
        };
        self.with_state(|state| {
            if let Some(request) = state.open.get_mut(&key) {
                request.expiry.get_or_insert_with(|| Timer::start(delay, remove));
            }
        });
    }

    fn remove_if(&'static self, key: u64, condition: fn(&OpenRequest) -> bool) {
        self.with_state(|state| {
            if state.open.get(&key).is_some_and(condition)
                && let Some(request) = state.open.remove(&key)
            {
                self.send(state, &drop_line(&request.id));
            }
        });
    }

    /// Writes a line if there is a connection, and leaves what does not fit to the timer.
    fn send(&'static self, state: &mut State, line: &str) {
        if let Some(socket) = &mut state.socket {
            socket.queue(line);
        }
        state.flush(&self.path);
        if state.timer.is_none() || (state.has_unwritten() && !state.is_flushing) {
            state.is_flushing = true;
            state.timer = Some(Timer::start(FLUSH_INTERVAL, move || Some(self.maintain())));
        }
    }

    /// Reads, reconnects and writes, and returns the time until the next call.
    fn maintain(&self) -> Duration {
        self.with_state(|state| {
            state.read(&self.path);
            // Reconnecting without open requests matters too: it makes the guard forget those that have ended.
            state.connect_if_due(&self.path);
            state.flush(&self.path);
            state.is_flushing = state.has_unwritten();
            let since_attempt = timer_time().saturating_sub(state.attempted_at.unwrap_or_default());
            maintenance_delay(state.socket.is_some(), state.is_flushing, since_attempt)
        })
    }

    fn with_state<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.pid != std::process::id() {
            state.begin_process();
        }
        let result = change(&mut state);
        let unlogged = std::mem::take(&mut state.unlogged);
        drop(state);
        for GuardNotice { guarded, text } in unlogged {
            if guarded {
                tracing::info!(target: "tenure_client::guard", "{text}");
            } else {
                tracing::warn!(target: "tenure_client::guard", "{text}");
            }
        }
        result
    }
}

impl State {
    /// Gives this process its name. A forked child keeps its parent's connection open, and never writes to it.
    fn begin_process(&mut self) {
        std::mem::forget(self.socket.take());
        let process = Random::from_os().uuid();
        *self = Self { pid: std::process::id(), process, last_key: self.last_key, ..Self::default() };
    }

    fn has_unwritten(&self) -> bool {
        self.socket.as_ref().is_some_and(Socket::has_unwritten)
    }

    fn connect_if_due(&mut self, path: &Path) {
        if self.socket.is_some() || self.attempted_at.is_some_and(|time| timer_time() < time + RECONNECT_INTERVAL) {
            return;
        }
        self.attempted_at = Some(timer_time());
        match Socket::open(path, &self.process, self.open.values().map(|request| request.add_line.as_str())) {
            Ok(socket) => self.socket = Some(socket),
            Err(error) => self.disconnect(path, &error),
        }
    }

    fn flush(&mut self, path: &Path) {
        if let Some(Err(error)) = self.socket.as_mut().map(Socket::flush) {
            self.disconnect(path, &error);
        }
    }

    fn read(&mut self, path: &Path) {
        match self.socket.as_mut().map(Socket::read) {
            Some(Ok(answers)) => answers.into_iter().for_each(|answer| self.apply(path, answer)),
            Some(Err(error)) => self.disconnect(path, &error),
            None => {}
        }
    }

    fn apply(&mut self, path: &Path, answer: Answer) {
        match answer {
            Answer::Guarded => self.set_status(path, None),
            Answer::Refused(reason) => self.set_status(path, Some(&format!("has rejected this process ({reason})"))),
        }
    }

    fn disconnect(&mut self, path: &Path, error: &io::Error) {
        self.socket = None;
        self.set_status(path, Some(&format!("is not available ({error})")));
    }

    /// Notes the status, and announces it unless the last notice had the same.
    fn set_status(&mut self, path: &Path, problem: Option<&str>) {
        let guarded = problem.is_none();
        self.is_guarded = guarded;
        if self.notices.borrow().as_ref().is_some_and(|last| last.guarded == guarded) {
            return;
        }
        let path = path.display();
        let text = match problem {
            None => format!("guarded by {path}, which will notice if this process dies"),
            Some(problem) => {
                format!("the guard at {path} {problem}: leases of this process expire as usual after a crash")
            }
        };
        let text = shown(&text).into_owned();
        let notice = GuardNotice { guarded, text };
        self.notices.send_replace(Some(notice.clone()));
        self.unlogged.push(notice);
    }
}

/// Returns the time until the connection is checked again. The delays on a new connection double, so that the guard's
/// first answer is read soon and an idle connection costs little.
fn maintenance_delay(is_connected: bool, has_unwritten: bool, since_attempt: Duration) -> Duration {
    let delay = match (is_connected, has_unwritten) {
        (true, true) => FLUSH_INTERVAL,
        (true, false) => since_attempt,
        (false, _) => RECONNECT_INTERVAL.saturating_sub(since_attempt),
    };
    delay.clamp(FLUSH_INTERVAL, RECONNECT_INTERVAL)
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Read as _},
        os::unix::net::{UnixListener, UnixStream},
    };

    use rustix::net::listen;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    fn add(registry: &'static Registry, number: usize) -> Option<u64> {
        registry.add(&number.to_string(), format!("add {number:0200}\n"))
    }

    fn accept(listener: &UnixListener) -> BufReader<UnixStream> {
        let stream = listener.accept().unwrap().0;
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        BufReader::new(stream)
    }

    fn notice(registry: &Registry) -> String {
        registry.notices().borrow().clone().unwrap().text
    }

    #[test]
    fn burst_arrives_whole_and_stops_at_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("guard")).unwrap();
        let registry = Registry::at(&dir.path().join("guard"));
        // On a busy machine the reader may stall, and then the next connection brings all requests again.
        let reader = std::thread::spawn(move || {
            let read = |_| accept(&listener).lines().map_while(Result::ok).skip(1).take(MAX_OPEN_REQUESTS).collect();
            (0..20).map(read).find(|lines: &Vec<String>| lines.len() == MAX_OPEN_REQUESTS).unwrap()
        });
        let keys: Vec<_> = (0..MAX_OPEN_REQUESTS).map(|number| add(registry, number).unwrap()).collect();
        assert_eq!(add(registry, MAX_OPEN_REQUESTS), None);
        assert!(reader.join().unwrap().iter().enumerate().all(|(number, line)| *line == format!("add {number:0200}")));
        registry.remove(keys[0]);
        assert!(add(registry, MAX_OPEN_REQUESTS).is_some());
    }

    #[test]
    fn frozen_guard_is_disconnected_and_gets_the_open_requests_again() {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("guard")).unwrap();
        let registry = Registry::at(&dir.path().join("guard"));
        let keys: Vec<_> = (0..5_000).map(|number| add(registry, number).unwrap()).collect();
        keys[1..].iter().for_each(|key| registry.remove(*key));
        let mut frozen = accept(&listener);
        let second: Vec<_> = accept(&listener).lines().take(2).map(Result::unwrap).collect();
        let mut first = String::new();
        frozen.read_to_string(&mut first).unwrap();
        assert_eq!(first.lines().take(2).collect::<Vec<_>>(), second);
        assert!(notice(registry).contains("it has stopped reading"));
    }

    #[test]
    fn unusable_path_is_reported_and_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let long = "a".repeat(200);
        std::fs::write(dir.path().join("file"), "").unwrap();
        std::fs::write(dir.path().join(&long), "").unwrap();
        let full = UnixListener::bind(dir.path().join("full")).unwrap();
        listen(&full, 0).unwrap();
        let _waiting = UnixStream::connect(dir.path().join("full")).unwrap();
        for name in ["absent\n", "file", &long, "full"] {
            let registry = Registry::at(&dir.path().join(name));
            assert!(add(registry, 0).is_some() && !registry.is_guarded());
            let text = notice(registry);
            assert!(text.contains("is not available") && !text.contains('\n'), "{text}");
        }
    }

    #[test]
    fn trouble_is_announced_again_only_after_the_guard_has_accepted() {
        let mut state = State::default();
        for guarded in [false, false, true, true, false, false] {
            state.set_status(Path::new("guard"), (!guarded).then_some("is absent"));
        }
        assert_eq!(state.unlogged.iter().map(|notice| notice.guarded).collect::<Vec<_>>(), [false, true, false]);
    }

    #[test]
    fn forked_child_has_a_new_name_and_keeps_the_connection_open() {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join("guard")).unwrap();
        let registry = Registry::at(&dir.path().join("guard"));
        let inherited = add(registry, 0).unwrap();
        registry.state.lock().unwrap().pid = 0;
        add(registry, 1);
        registry.remove(inherited);
        let mut parent = accept(&listener);
        let parent_lines: Vec<_> = (&mut parent).lines().take(2).map(Result::unwrap).collect();
        let child_lines: Vec<_> = accept(&listener).lines().take(2).map(Result::unwrap).collect();
        assert!(parent_lines[0] != child_lines[0] && child_lines[1].ends_with('1'));
        parent.get_ref().set_nonblocking(true).unwrap();
        assert_eq!(parent.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
