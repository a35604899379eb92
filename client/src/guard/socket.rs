//! One connection to the guard. No call on it blocks.

use std::{
    collections::VecDeque,
    fs,
    io::{self, ErrorKind, Read as _},
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::Path,
    time::Duration,
};

use crate::{
    base::clock::timer_time,
    guard::protocol::{Answer, AnswerReader, hello_line},
};

/// The time without write progress after which the guard counts as frozen.
const MAX_WRITE_STALL: Duration = Duration::from_millis(100);
/// The number of unwritten bytes that may wait, in addition to the requests that a new connection resends.
const MAX_BACKLOG_BYTES: usize = 8 << 20;
/// The most that one call reads, so that a guard that never stops writing delays nothing.
const READ_BYTES: usize = 16 << 10;

/// A connection. Dropping it closes the descriptor without a shutdown, which would also end it for forked children.
#[derive(Debug)]
pub(super) struct Socket {
    stream: UnixStream,
    unwritten: VecDeque<u8>,
    max_unwritten: usize,
    /// The time of the first write that failed for lack of room, unless one has succeeded since.
    stalled_since: Option<Duration>,
    reader: AnswerReader,
}

impl Socket {
    /// Connects, and queues the hello and the lines of the open requests.
    pub(super) fn open<'a>(path: &Path, process: &str, lines: impl Iterator<Item = &'a str>) -> io::Result<Self> {
        let file = fs::metadata(path)?;
        let stream = connect(path)?;
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let mut text = hello_line(process, boot.trim(), &format!("{}:{}", file.dev(), file.ino()));
        text.extend(lines);
        Ok(Self {
            stream,
            max_unwritten: text.len() + MAX_BACKLOG_BYTES,
            unwritten: text.into_bytes().into(),
            stalled_since: None,
            reader: AnswerReader::default(),
        })
    }

    pub(super) fn queue(&mut self, line: &str) {
        self.unwritten.extend(line.as_bytes());
    }

    pub(super) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Writes as much as fits. After an error, the connection must be closed.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.has_unwritten() {
            match send(&self.stream, self.unwritten.as_slices().0) {
                Ok(count) => {
                    self.unwritten.drain(..count);
                    self.stalled_since = None;
                }
                Err(error) if must_wait(&error) => return self.check_backlog(),
                Err(error) => return Err(error),
            }
        }
        self.unwritten.shrink_to(READ_BYTES);
        Ok(())
    }

    fn check_backlog(&mut self) -> io::Result<()> {
        let now = timer_time();
        let stall = now.saturating_sub(*self.stalled_since.get_or_insert(now));
        if stall >= MAX_WRITE_STALL || self.unwritten.len() > self.max_unwritten {
            return Err(io::Error::other("it has stopped reading"));
        }
        Ok(())
    }

    /// Returns the answers that have arrived. After an error, the connection must be closed.
    pub(super) fn read(&mut self) -> io::Result<Vec<Answer>> {
        let mut bytes = [0; READ_BYTES];
        match self.stream.read(&mut bytes) {
            Ok(0) => Err(io::Error::other("it has closed the connection")),
            Ok(count) => Ok(self.reader.push(&bytes[..count])),
            Err(error) if must_wait(&error) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

fn must_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Connects without blocking. The standard library would wait while the guard's accept backlog is full.
#[cfg(target_os = "linux")]
fn connect(path: &Path) -> io::Result<UnixStream> {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socket_with};

    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket.into())
}

/// Writes without raising SIGPIPE.
#[cfg(target_os = "linux")]
fn send(stream: &UnixStream, bytes: &[u8]) -> io::Result<usize> {
    Ok(rustix::net::send(stream, bytes, rustix::net::SendFlags::NOSIGNAL)?)
}

#[cfg(not(target_os = "linux"))]
fn connect(_: &Path) -> io::Result<UnixStream> {
    Err(io::Error::other("`tenure guard` needs Linux"))
}

#[cfg(not(target_os = "linux"))]
fn send(_: &UnixStream, _: &[u8]) -> io::Result<usize> {
    Err(ErrorKind::Unsupported.into())
}
