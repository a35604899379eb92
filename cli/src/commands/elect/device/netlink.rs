//! The few requests of rtnetlink(7) that an address needs.

use std::{io, net::IpAddr, os::fd::AsRawFd as _};

use ipnet::{IpNet, Ipv4Net};
use nix::{
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

const HEADER_BYTES: usize = 16;
/// The attribute with an alternative name of a device, since Linux 5.5.
const IFLA_ALT_IFNAME: u16 = 53;
/// The metric of a route that gives way to every other route to its subnet.
const LAST_RESORT: u32 = u32::MAX;

/// Adds an address to the device with this index, or gives it a new lifetime.
pub(super) fn set_address(index: u32, address: IpNet, seconds: u32) -> io::Result<()> {
    let (preferred, flags) = match address {
        IpNet::V4(_) => (seconds, 0),
        // It is no source for outgoing connections, works at once, and gives the host's own route no lifetime.
        IpNet::V6(_) => (0, libc::IFA_F_NODAD | libc::IFA_F_NOPREFIXROUTE),
    };
    let lifetimes = [preferred, seconds, 0, 0].map(u32::to_ne_bytes).concat();
    let body = [
        address_message(index, address),
        attribute(libc::IFA_CACHEINFO, &lifetimes),
        attribute(libc::IFA_FLAGS, &flags.to_ne_bytes()),
    ];
    request(libc::RTM_NEWADDR, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &body.concat()).map(drop)
}

/// Removes an address, unless it or its device is gone. It needs the rights in either case.
pub(super) fn remove_address(index: u32, address: IpNet) -> io::Result<()> {
    match request(libc::RTM_DELADDR, 0, &address_message(index, address)) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::ENODEV)) => Ok(()),
        done => done.map(drop),
    }
}

/// Returns a `struct ifaddrmsg` with the address.
fn address_message(index: u32, address: IpNet) -> Vec<u8> {
    let (family, octets) = match address.addr() {
        IpAddr::V4(address) => (libc::AF_INET, address.octets().to_vec()),
        IpAddr::V6(address) => (libc::AF_INET6, address.octets().to_vec()),
    };
    let head = [family as u8, address.prefix_len(), 0, libc::RT_SCOPE_UNIVERSE];
    // Without IFA_ADDRESS, a removal would ignore the prefix.
    let attributes = [libc::IFA_LOCAL, libc::IFA_ADDRESS].map(|kind| attribute(kind, &octets)).concat();
    [&head[..], &index.to_ne_bytes(), &attributes].concat()
}

/// Adds a route to the subnet of an address, unless it is there. The address is the source of the route, so Linux
/// removes both together, also if this process is dead by then.
pub(super) fn add_route(index: u32, address: Ipv4Net) -> io::Result<()> {
    // This is a `struct rtmsg`.
    let destination = [libc::AF_INET as u8, address.prefix_len(), 0, 0];
    let kind = [libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, libc::RT_SCOPE_LINK, libc::RTN_UNICAST];
    let body = [
        [destination, kind, [0; 4]].concat(),
        attribute(libc::RTA_DST, &address.network().octets()),
        attribute(libc::RTA_OIF, &index.to_ne_bytes()),
        attribute(libc::RTA_PREFSRC, &address.addr().octets()),
        attribute(libc::RTA_PRIORITY, &LAST_RESORT.to_ne_bytes()),
    ];
    match request(libc::RTM_NEWROUTE, libc::NLM_F_CREATE | libc::NLM_F_APPEND, &body.concat()) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        done => done.map(drop),
    }
}

/// Returns the index of the device with an alternative name, which may be too long for if_nametoindex(3).
pub(super) fn index_by_alternative_name(name: &str) -> io::Result<u32> {
    // Request and answer begin with a `struct ifinfomsg`, whose second word is the index.
    let body = [vec![0; 16], attribute(IFLA_ALT_IFNAME, &[name.as_bytes(), &[0]].concat())];
    let [_, index] = request(libc::RTM_GETLINK, 0, &body.concat())?;
    Ok(u32::from_ne_bytes(index))
}

/// Sends one message, and returns the first two words of the answer. The kernel has answered when `send` returns.
fn request(kind: u16, flags: i32, body: &[u8]) -> io::Result<[[u8; 4]; 2]> {
    let length = (HEADER_BYTES + body.len()) as u32;
    let flags = (flags | libc::NLM_F_REQUEST | libc::NLM_F_ACK) as u16;
    let message = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat();

    let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkRoute)?;
    send(kernel.as_raw_fd(), &message, MsgFlags::empty())?;
    let mut answer = [[0; 4]; 6];
    recv(kernel.as_raw_fd(), answer.as_flattened_mut(), MsgFlags::MSG_DONTWAIT)?;
    let [_length, [low, high, ..], _sequence, _port, first, second] = answer;
    // An acknowledgement is an error with the number 0.
    let error = i32::from_ne_bytes(first).saturating_neg();
    if i32::from(u16::from_ne_bytes([low, high])) == libc::NLMSG_ERROR && error != 0 {
        return Err(io::Error::from_raw_os_error(error));
    }
    Ok([first, second])
}

/// Returns an attribute, padded to a multiple of 4 bytes.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = 4 + value.len();
    let mut attribute = [&(length as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    attribute.resize(length.next_multiple_of(4), 0);
    attribute
}
