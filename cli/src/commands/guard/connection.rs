//! Accepts connections, and reports to the policy what each process registers and when it dies.

use std::{io, sync::Arc, time::Duration};

use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};
use tokio::{
    io::{AsyncWriteExt as _, BufReader},
    net::UnixStream,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    Guard,
    policy::{ConnectionId, Full, Life, Request},
    proof::{Descendants, Exit},
    protocol::{self, Message},
    socket::Socket,
};

const MAX_CONNECTIONS: u64 = 4096;
/// The number of connections beyond the limit that are kept open to tell them so. Any further ones are closed.
const MAX_TURNED_AWAY: usize = 16;
/// The file descriptors for everything except guarded connections.
const RESERVED_FILES: u64 = 64;
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often a closed connection checks whether its process has reconnected.
const REPLACEMENT_CHECK: Duration = Duration::from_secs(1);
const SURVIVOR_NOTICE_DELAY: Duration = Duration::from_secs(1);

type Reader = BufReader<UnixStream>;

/// Serves the socket. It never returns.
pub(super) async fn accept(socket: &Socket, guard: &Arc<Guard>) {
    let limit = connection_limit();
    let mut tasks = JoinSet::new();
    for id in 0..=u64::MAX {
        let accepted = socket.listener.accept().await;
        while tasks.try_join_next().is_some() {}
        match accepted {
            Ok((stream, _)) if tasks.len() < limit => drop(tasks.spawn(serve(stream, id, Arc::clone(guard)))),
            Ok((stream, _)) if tasks.len() < limit + MAX_TURNED_AWAY => {
                let guard = Arc::clone(guard);
                tasks.spawn(async move {
                    let reason = format!("the guard has reached its limit of {limit} connections: start another one");
                    // The connection ends soon, so that the process tries again.
                    let _ = timeout(WRITE_TIMEOUT, reject(BufReader::new(stream), &guard, &reason)).await;
                });
            }
            Ok(_) => {}
            Err(error) => {
                guard.log.write(format!("cannot accept a connection: {error}"));
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Raises the limit on open files, and returns how many connections fit. Each needs a socket and a pidfd.
fn connection_limit() -> usize {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from((files.saturating_sub(RESERVED_FILES) / 2).clamp(1, MAX_CONNECTIONS)).unwrap_or(1)
}

async fn serve(stream: UnixStream, id: ConnectionId, guard: Arc<Guard>) {
    // The pidfd is opened first, because the pid may be reused later.
    let exit = check_user(&stream).and_then(|()| Exit::of_peer(&stream));
    let proof = exit.map(|exit| (Descendants::of_peer(&stream, &exit), exit));
    let mut reader = BufReader::new(stream);
    let mut line = Vec::new();
    if !matches!(timeout(HELLO_TIMEOUT, protocol::read_line(&mut reader, &mut line)).await, Ok(Ok(true))) {
        return;
    }
    let (hello, (descendants, exit)) =
        match protocol::accept_hello(&line, &guard.identity).and_then(|it| Ok((it, proof?))) {
            Ok(accepted) => accepted,
            Err(reason) => return reject(reader, &guard, &reason).await,
        };
    let descendants = if hello.pid == 1 { Ok(Descendants::OF_INIT) } else { descendants };
    guard.policy().connect(&hello.process, id, guard.now());
    let connection = Connection { id, process: hello.process, descendants, guard };
    if let Err(error) = connection.follow(reader, &exit).await {
        connection.guard.policy().lose_proof(&connection.process);
        connection.guard.log.write(format!("can no longer watch a process: {error}"));
    }
}

fn check_user(stream: &UnixStream) -> Result<(), String> {
    let peer = stream.peer_cred().map_err(|error| format!("the guard cannot identify the user: {error}"))?.uid();
    let own = geteuid().as_raw();
    if peer == own || peer == 0 {
        return Ok(());
    }
    Err(format!("the process runs as uid {peer} and the guard as uid {own}: run both as the same user"))
}

/// Tells a process that it is not guarded. The connection stays open, so that the process does not keep reconnecting.
async fn reject(mut reader: Reader, guard: &Guard, reason: &str) {
    guard.log.write(format!("a process is not guarded: {reason}"));
    send_status(&mut reader, Some(reason)).await;
    let _ = tokio::io::copy_buf(&mut reader, &mut tokio::io::sink()).await;
}

/// Ignores errors, because the requests of a process that has died meanwhile must still be read.
async fn send_status(reader: &mut Reader, rejection: Option<&str>) {
    let _ = timeout(WRITE_TIMEOUT, reader.get_mut().write_all(protocol::status(rejection).as_bytes())).await;
}

struct Connection {
    id: ConnectionId,
    process: String,
    /// Without them, only heartbeats are guarded.
    descendants: Result<Descendants, String>,
    guard: Arc<Guard>,
}

impl Connection {
    async fn follow(&self, reader: Reader, exit: &Exit) -> io::Result<()> {
        let Self { id, process, guard, .. } = self;
        tokio::select! {
            read = self.read_to_end(reader) => read?,
            () = self.report_surviving_child(exit) => {}
        }
        guard.policy().closed(process, *id, guard.now());
        guard.deaths.notify_one();
        while guard.policy().awaits_exit(process, *id, guard.now()) {
            timeout(REPLACEMENT_CHECK, self.report_end(exit)).await.unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    /// Tells the policy when the process has exited, and when its descendants have.
    async fn report_end(&self, exit: &Exit) -> io::Result<()> {
        let Self { id, process, descendants, guard } = self;
        exit.wait().await?;
        guard.policy().advance(process, *id, Life::Exited, guard.now());
        guard.deaths.notify_one();
        if let Ok(descendants) = descendants
            && guard.policy().awaits_exit(process, *id, guard.now())
        {
            let explain = |pid| {
                guard.log.write(format!(
                    "a process has exited, but has left process {pid}: its leases expire as usual unless that exits too"
                ));
            };
            descendants.wait(explain).await?;
        }
        guard.policy().advance(process, *id, Life::Gone, guard.now());
        guard.deaths.notify_one();
        Ok(())
    }

    /// Explains why nothing happens if the socket stays open after the exit. It never returns.
    async fn report_surviving_child(&self, exit: &Exit) {
        if exit.wait().await.is_ok() {
            sleep(SURVIVOR_NOTICE_DELAY).await;
            let text = "a process has exited, but a child that it forked still has its socket: its leases expire as \
                        usual unless that child exits too";
            self.guard.log.write(text.into());
        }
        std::future::pending().await
    }

    async fn read_to_end(&self, mut reader: Reader) -> io::Result<()> {
        let mut is_guarded = None;
        if self.descendants.is_ok() {
            self.tell(&mut reader, &mut is_guarded, Ok(())).await;
        }
        let mut line = Vec::new();
        while protocol::read_line(&mut reader, &mut line).await? {
            match protocol::parse(&line) {
                Some(Message::Add(request)) => self.tell(&mut reader, &mut is_guarded, self.add(request)).await,
                Some(Message::Drop(request_id)) => self.guard.policy().remove(&self.process, &request_id),
                None => {}
            }
        }
        Ok(())
    }

    /// Registers a request, or returns why it is not guarded.
    fn add(&self, request: Request) -> Result<(), String> {
        if request.protects_work {
            self.descendants.as_ref().map_err(String::clone)?;
        }
        self.guard.policy().add(&self.process, self.id, request).map_err(|full| match full {
            Full::Process(limit) => format!("the process has more than {limit} open requests"),
            Full::Guard(limit) => format!("the guard has reached its limit of {limit} open requests"),
        })
    }

    /// Sends the first status, and the first one that is a rejection.
    async fn tell(&self, reader: &mut Reader, is_guarded: &mut Option<bool>, status: Result<(), String>) {
        if is_guarded.is_none_or(|was_guarded| was_guarded && status.is_err()) {
            *is_guarded = Some(status.is_ok());
            if let Err(reason) = &status {
                self.guard.log.write(format!("a process is not guarded: {reason}"));
            }
            send_status(reader, status.err().as_deref()).await;
        }
    }
}
