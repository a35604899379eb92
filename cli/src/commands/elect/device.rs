//! Adds, removes and announces the addresses of a network device of Linux.

use std::{
    fs, io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
};

use ipnet::IpNet;
use nix::{
    ifaddrs::getifaddrs,
    libc,
    net::if_::{InterfaceFlags, if_nametoindex},
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, sendto, socket},
};

use super::announcement;

const NETLINK_HEADER_BYTES: usize = 16;

/// A device. It is looked up by its name each time, so it may be deleted and made again.
pub(super) struct Device {
    name: String,
    packets: OwnedFd,
}

impl Device {
    pub(super) fn open(name: &str, addresses: &[IpNet]) -> io::Result<Self> {
        if_nametoindex(name).map_err(|_| io::Error::other("there is no such device; `ip link` lists them"))?;
        let switch = fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"));
        if addresses.iter().any(|address| address.addr().is_ipv6()) && !switch.is_ok_and(|off| off.trim() == "0") {
            return Err(io::Error::other("IPv6 is switched off for it; see the sysctl disable_ipv6"));
        }
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        Ok(Self { name: name.to_owned(), packets: socket(AddressFamily::Packet, SockType::Raw, flags, None)? })
    }

    pub(super) fn has_link(&self) -> io::Result<bool> {
        Ok(getifaddrs()?.any(|it| it.interface_name == self.name && it.flags.contains(InterfaceFlags::IFF_RUNNING)))
    }

    /// Tells whether any device of this host has the address.
    pub(super) fn host_has(&self, address: IpAddr) -> io::Result<bool> {
        Ok(getifaddrs()?.filter_map(|it| it.address).any(|it| match address {
            IpAddr::V4(address) => it.as_sockaddr_in().is_some_and(|it| it.ip() == address),
            IpAddr::V6(address) => it.as_sockaddr_in6().is_some_and(|it| it.ip() == address),
        }))
    }

    /// Adds the address, or gives it a new lifetime.
    pub(super) fn set(&self, address: IpNet, seconds: u32) -> io::Result<()> {
        let (preferred, flags) = match address {
            IpNet::V4(_) => (seconds, 0),
            // It is no source for outgoing connections, works at once, and gives the host's own route no lifetime.
            IpNet::V6(_) => (0, libc::IFA_F_NODAD | libc::IFA_F_NOPREFIXROUTE),
        };
        let lifetimes = [preferred, seconds, 0, 0].map(u32::to_ne_bytes).concat();
        let more = [attribute(libc::IFA_CACHEINFO, &lifetimes), attribute(libc::IFA_FLAGS, &flags.to_ne_bytes())];
        self.request(libc::RTM_NEWADDR, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, address, &more.concat())
    }

    /// Removes the address, unless it is gone. It needs the rights in either case.
    pub(super) fn remove(&self, address: IpNet) -> io::Result<()> {
        match self.request(libc::RTM_DELADDR, 0, address, &[]) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EADDRNOTAVAIL | libc::ENODEV)) => Ok(()),
            done => done,
        }
    }

    /// Tells the neighbours, if the device is one of Ethernet.
    pub(super) fn announce(&self, address: IpAddr) -> io::Result<()> {
        let mut own = getifaddrs()?.filter(|it| it.interface_name == self.name);
        if let Some(link) = own.find_map(|it| it.address?.as_link_addr().copied())
            && link.hatype() == libc::ARPHRD_ETHER
            && let Some(mac) = link.addr()
        {
            sendto(self.packets.as_raw_fd(), &announcement::frame(address, mac), &link, MsgFlags::empty())?;
        }
        Ok(())
    }

    /// Sends one message of rtnetlink(7). The kernel has answered it when `send` returns.
    fn request(&self, kind: u16, flags: i32, address: IpNet, attributes: &[u8]) -> io::Result<()> {
        let (family, octets) = match address.addr() {
            IpAddr::V4(address) => (libc::AF_INET, address.octets().to_vec()),
            IpAddr::V6(address) => (libc::AF_INET6, address.octets().to_vec()),
        };
        let head = [family as u8, address.prefix_len(), 0, libc::RT_SCOPE_UNIVERSE];
        let index = if_nametoindex(self.name.as_str())?.to_ne_bytes();
        let body = [&head[..], &index, &attribute(libc::IFA_LOCAL, &octets), attributes].concat();
        let length = (NETLINK_HEADER_BYTES + body.len()) as u32;
        let flags = (flags | libc::NLM_F_REQUEST | libc::NLM_F_ACK) as u16;
        let message = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], &body].concat();

        let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkRoute)?;
        send(kernel.as_raw_fd(), &message, MsgFlags::empty())?;
        let mut answer = [0; NETLINK_HEADER_BYTES + 4];
        recv(kernel.as_raw_fd(), &mut answer, MsgFlags::MSG_DONTWAIT)?;
        let [.., a, b, c, d] = answer;
        match i32::from_ne_bytes([a, b, c, d]) {
            0 => Ok(()),
            error => Err(io::Error::from_raw_os_error(-error)),
        }
    }
}

/// Returns an attribute of netlink. The length of the value must be a multiple of 4.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat()
}
