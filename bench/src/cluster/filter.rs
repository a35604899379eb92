//! Decides which connections a peer proxy still forwards during a fault.
//!
//! All members connect from the same address, and TLS hides what they send. The filter therefore identifies a caller by
//! the process that owns its socket. It blocks a caller that it cannot identify.

use std::{
    fs,
    net::TcpStream,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

/// The connections that a proxy blocks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Block {
    All,
    FromProcess(u32),
}

/// What happens to a blocked connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Effect {
    Discard,
    Close,
}

/// The filter of one proxy. It allows everything at first.
#[derive(Debug, Default)]
pub(super) struct Filter {
    /// The number of changes so far, and the rule in force.
    rule: Mutex<(u64, Option<(Block, Effect)>)>,
    blocked: AtomicU64,
}

impl Filter {
    /// Sets the rule for both open and future connections.
    pub(super) fn set(&self, rule: Option<(Block, Effect)>) {
        let mut current = self.rule.lock().unwrap_or_else(PoisonError::into_inner);
        *current = (current.0 + 1, rule);
    }

    /// Returns the number of connections that were blocked.
    pub(super) fn blocked(&self) -> u64 {
        self.blocked.load(Ordering::Relaxed)
    }
}

/// The filter's decision about one connection, for both of its directions.
#[derive(Debug)]
pub(super) struct Gate {
    filter: Arc<Filter>,
    /// The ports of the caller and of the proxy. `None` if the caller has disconnected already.
    ports: Option<[u16; 2]>,
    /// The number of the last rule that was applied, and its result.
    decided: Mutex<(u64, Option<Effect>)>,
}

impl Gate {
    pub(super) fn new(filter: Arc<Filter>, accepted: &TcpStream) -> Self {
        let addresses = accepted.peer_addr().ok().zip(accepted.local_addr().ok());
        Self { filter, ports: addresses.map(|(from, to)| [from.port(), to.port()]), decided: Mutex::default() }
    }

    /// Returns `None` if the connection is not blocked.
    pub(super) fn effect(&self) -> Option<Effect> {
        let (number, rule) = *self.filter.rule.lock().unwrap_or_else(PoisonError::into_inner);
        let mut decided = self.decided.lock().unwrap_or_else(PoisonError::into_inner);
        if decided.0 < number {
            let applies = |(block, _): &(Block, Effect)| match *block {
                Block::All => true,
                Block::FromProcess(pid) => self.is_from(pid) != Some(false),
            };
            let effect = rule.filter(applies).map(|(_, effect)| effect);
            self.filter.blocked.fetch_add(effect.is_some().into(), Ordering::Relaxed);
            // A stream that has lost bytes cannot continue.
            *decided = (number, effect.or(decided.1.map(|_| Effect::Close)));
        }
        decided.1
    }

    fn is_from(&self, pid: u32) -> Option<bool> {
        let socket = format!("socket:[{}]", socket_inode(self.ports?)?);
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
        Some(files.any(|file| fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == socket.as_str())))
    }
}

/// Returns the inode of the open loopback socket with this local and remote port, as sock_diag(7) describes.
///
/// `/proc/net/tcp` has it too, but each read takes 10 ms or more, which would stall the traffic of the majority.
#[cfg(target_os = "linux")]
fn socket_inode([local, remote]: [u16; 2]) -> Option<u32> {
    use rustix::net::{AddressFamily, SocketType, netlink, socket};

    const REQUEST_BYTES: u32 = 72;
    const SOCK_DIAG_BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const NLM_F_REQUEST: u16 = 1;
    const AF_INET: u8 = 2;
    const IPPROTO_TCP: u8 = 6;
    const LOOPBACK: [u8; 16] = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    const INODE_OFFSET: usize = 84;

    let request: &[&[u8]] = &[
        // struct nlmsghdr
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY,
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // struct inet_diag_req_v2, for any state
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &[0xFF; 4],
        // struct inet_diag_sockid, for any interface and cookie
        &local.to_be_bytes(),
        &remote.to_be_bytes(),
        &LOOPBACK,
        &LOOPBACK,
        &[0; 4],
        &[0xFF; 8],
    ];
    let kernel = socket(AddressFamily::NETLINK, SocketType::DGRAM, Some(netlink::SOCK_DIAG)).ok()?;
    rustix::io::write(&kernel, &request.concat()).ok()?;
    let mut response = [0_u8; 256];
    rustix::io::read(&kernel, &mut response).ok()?;
    let inode = u32::from_ne_bytes(*response[INODE_OFFSET..].first_chunk()?);
    (response[4..6] == SOCK_DIAG_BY_FAMILY && inode != 0).then_some(inode)
}

#[cfg(not(target_os = "linux"))]
fn socket_inode(_ports: [u16; 2]) -> Option<u32> {
    None
}
