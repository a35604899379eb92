//! Ports that a test keeps while its replica is down. They are below the range from which the kernel takes ports for
//! outgoing connections, and a lock keeps them from every other test process of this machine. So a killed replica finds
//! its port free when it comes back, and no other process answers there meanwhile.

use std::{
    fs::{File, OpenOptions},
    net::{IpAddr, Ipv4Addr, TcpListener},
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::Context as _;
use rustix::fs::{FlockOperation, flock};

/// A port of 127.0.0.1 that is kept until it is dropped, or a port of a host that belongs to one test.
#[derive(Debug)]
pub struct Port {
    /// The number of the port.
    pub number: u16,
    host: IpAddr,
    _lock: Option<File>,
}

impl Port {
    /// Returns a port of a host that nobody else uses.
    #[must_use]
    pub const fn of(host: IpAddr, number: u16) -> Self {
        Self { number, host, _lock: None }
    }

    /// Returns the address, such as `127.0.0.1:12000`.
    #[must_use]
    pub fn addr(&self) -> String {
        format!("{}:{}", self.host, self.number)
    }
}

const FIRST: u64 = 12_000;
const COUNT: u64 = 20_000;
static NEXT: AtomicU64 = AtomicU64::new(0);

/// Finds a free port.
pub fn find() -> anyhow::Result<Port> {
    let dir = std::env::temp_dir().join(format!("tenure-test-ports-{}", rustix::process::geteuid()));
    std::fs::create_dir_all(&dir)?;
    let start = u64::from(std::process::id()).wrapping_mul(7919);
    for _ in 0..COUNT {
        let number = u16::try_from(FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT)?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(dir.join(number.to_string()))?;
        if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_err() {
            continue;
        }
        if TcpListener::bind(("127.0.0.1", number)).is_ok() {
            return Ok(Port { number, host: Ipv4Addr::LOCALHOST.into(), _lock: Some(lock) });
        }
    }
    None.context("no free port")
}

/// Finds the base port for `tenured dev --base-port`: four ports in a row, and the same ports plus 10 and plus 20.
pub fn block() -> anyhow::Result<Port> {
    for _ in 0..1000 {
        let base = find()?;
        let free = |offset: u16| TcpListener::bind(("127.0.0.1", base.number + offset)).is_ok();
        if [0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23].into_iter().all(free) {
            return Ok(base);
        }
    }
    None.context("no twelve free ports in rows of four")
}
