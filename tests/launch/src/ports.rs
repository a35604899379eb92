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
    _locks: Vec<File>,
}

impl Port {
    /// Returns a port of a host that nobody else uses.
    #[must_use]
    pub const fn of(host: IpAddr, number: u16) -> Self {
        Self { number, host, _locks: Vec::new() }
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
    find_with(&[0])
}

/// Finds the base port for `tenured dev --base-port`: four ports in a row, and the same ports plus 10 and plus 20.
pub fn block() -> anyhow::Result<Port> {
    find_with(&[0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23])
}

/// Finds a port, and keeps all ports at these distances from it.
fn find_with(offsets: &[u16]) -> anyhow::Result<Port> {
    let dir = std::env::temp_dir().join(format!("tenure-test-ports-{}", rustix::process::geteuid()));
    std::fs::create_dir_all(&dir)?;
    let keep = |number: u16| -> anyhow::Result<Option<File>> {
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(dir.join(number.to_string()))?;
        let is_ours = flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok();
        Ok((is_ours && TcpListener::bind(("127.0.0.1", number)).is_ok()).then_some(lock))
    };
    let start = u64::from(std::process::id()).wrapping_mul(7919);
    for _ in 0..COUNT {
        let number = u16::try_from(FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % COUNT)?;
        if let Some(locks) = offsets.iter().map(|offset| keep(number + offset)).collect::<anyhow::Result<_>>()? {
            return Ok(Port { number, host: Ipv4Addr::LOCALHOST.into(), _locks: locks });
        }
    }
    None.context("no free port")
}
