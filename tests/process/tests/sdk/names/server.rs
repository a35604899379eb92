//! A name server that answers when a test wants it to, in a network and a mount namespace of the test's own.

use std::{
    collections::HashMap,
    fs,
    net::{Ipv4Addr, UdpSocket},
    process::Command,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tenure_tests::{binaries, skip, wait::eventually};

/// The variable that is set for a test that runs in its namespaces.
const INSIDE: &str = "TENURE_TEST_OWN_NAMES";
/// The settings with which a lookup that gets no answer takes 150 s, which is longer than any test waits.
const RESOLV_CONF: &str = "nameserver 127.0.0.1\noptions timeout:30 attempts:5\n";

#[derive(Clone, Default)]
pub(super) struct NameServer(Arc<Mutex<Zone>>);

#[derive(Default)]
struct Zone {
    addresses: HashMap<String, Vec<Ipv4Addr>>,
    delay: Duration,
    is_silent: bool,
    /// The number of questions for the IPv4 addresses of each name that got no answer.
    unanswered: HashMap<String, usize>,
    /// The number of questions of any kind for each name that got an answer.
    answered: HashMap<String, usize>,
}

impl NameServer {
    /// Runs the calling test once more in new namespaces, and returns `None` when it has passed there. In that run, it
    /// returns the only name server.
    pub(super) fn in_own_namespaces() -> anyhow::Result<Option<Self>> {
        if std::env::var_os(INSIDE).is_some() {
            return Self::start().map(Some);
        }
        let test = thread::current().name().context("the thread of a test has its name")?.to_owned();
        let unshare = || {
            let mut command = Command::new("unshare");
            if !rustix::process::geteuid().is_root() {
                command.args(["--user", "--map-root-user"]);
            }
            command.args(["--mount", "--net"]);
            command
        };
        if let Err(why) = run(unshare().arg("true")) {
            skip(&test, &why);
            return Ok(None);
        }
        let mut again = unshare();
        again.arg(std::env::current_exe()?).args(["--include-ignored", "--exact", &test]).env(INSIDE, "1");
        let printed = run(again.env("TENURE_BIN_DIR", binaries::bin_dir()?))?;
        ensure!(printed.contains("1 passed"), "{printed}");
        Ok(None)
    }

    fn start() -> anyhow::Result<Self> {
        run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
        for (path, text) in [("/etc/resolv.conf", RESOLV_CONF), ("/etc/nsswitch.conf", "hosts: dns\n")] {
            let file = tempfile::NamedTempFile::new_in(binaries::scratch())?;
            fs::write(&file, text)?;
            run(Command::new("mount").arg("--bind").arg(file.path()).arg(path))?;
        }
        let (this, socket) = (Self::default(), Arc::new(UdpSocket::bind("127.0.0.1:53")?));
        let server = this.clone();
        thread::spawn(move || {
            let mut question = [0; 512];
            while let Ok((length, asker)) = socket.recv_from(&mut question) {
                let Some((answer, delay)) = server.answer(&question[..length]) else { continue };
                let socket = Arc::clone(&socket);
                thread::spawn(move || {
                    thread::sleep(delay);
                    socket.send_to(&answer, asker)
                });
            }
        });
        Ok(this)
    }

    fn zone(&self) -> MutexGuard<'_, Zone> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, name: &str, addresses: &[Ipv4Addr]) {
        self.zone().addresses.insert(name.to_owned(), addresses.to_vec());
    }

    pub(super) fn answer_after(&self, delay: Duration) {
        let mut zone = self.zone();
        (zone.delay, zone.is_silent) = (delay, false);
    }

    pub(super) fn fall_silent(&self) {
        self.zone().is_silent = true;
    }

    /// Tells whether both questions of a lookup, for IPv4 and for IPv6, got an answer.
    pub(super) async fn until_answered(&self, name: &str) -> anyhow::Result<()> {
        eventually(async || {
            let answered = &self.zone().answered;
            anyhow::ensure!(answered.get(name).is_some_and(|questions| *questions >= 2), "{name}: {answered:?}");
            Ok(())
        })
        .await
    }

    /// Waits until a question for the name is left without an answer.
    pub(super) async fn until_unanswered(&self, name: &str) -> anyhow::Result<()> {
        eventually(async || {
            anyhow::ensure!(self.unanswered(name) > 0, "nobody asks for {name}");
            Ok(())
        })
        .await
    }

    pub(super) fn unanswered(&self, name: &str) -> usize {
        self.zone().unanswered.get(name).copied().unwrap_or_default()
    }

    /// Returns the answer to a question in the format of RFC 1035, section 4.1, with its delay.
    fn answer(&self, question: &[u8]) -> Option<(Vec<u8>, Duration)> {
        let (mut labels, mut at) = (Vec::new(), 12);
        while let length @ 1.. = usize::from(*question.get(at)?) {
            labels.push(String::from_utf8_lossy(question.get(at + 1..=at + length)?));
            at += length + 1;
        }
        let (name, is_for_ipv4, mut zone) = (labels.join("."), question.get(at + 1..at + 3)? == [0, 1], self.zone());
        if zone.is_silent {
            *zone.unanswered.entry(name).or_default() += usize::from(is_for_ipv4);
            return None;
        }
        *zone.answered.entry(name.clone()).or_default() += 1;
        let known = zone.addresses.get(&name);
        let addresses = known.filter(|_| is_for_ipv4).cloned().unwrap_or_default();
        let flags = if known.is_some() { 0x80 } else { 0x83 };
        let head = [0x81, flags, 0, 1, 0, u8::try_from(addresses.len()).ok()?, 0, 0, 0, 0];
        let mut answer = [&question[..2], &head, question.get(12..at + 5)?].concat();
        for address in addresses {
            answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4]);
            answer.extend(address.octets());
        }
        Some((answer, zone.delay))
    }
}

/// Runs a command, and returns its stdout.
fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {out}{err}");
    Ok(out.into_owned())
}
