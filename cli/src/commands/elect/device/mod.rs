//! Adds, removes and announces the addresses of a network device of Linux.

mod announcement;
mod netlink;

use std::{
    fs, io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
    sync::atomic::{AtomicU32, Ordering},
};

use ipnet::{IpNet, Ipv4Net};
use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    libc,
    net::if_::{InterfaceFlags, if_indextoname, if_nametoindex},
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, sendto, socket},
};

/// A device. It is looked up each time, so it may be deleted and made again.
pub(super) struct Device {
    /// The name that the user gave, which may be an alternative one.
    name: String,
    /// The index of the device that got the addresses last. It still has them if it was renamed since.
    used_index: AtomicU32,
    packets: OwnedFd,
    keeps_prefix: bool,
}

impl Device {
    pub(super) fn open(name: &str, addresses: &[IpNet], keeps_prefix: bool) -> io::Result<Self> {
        let index = index_of(name).map_err(|_| io::Error::other("there is no such device; `ip link` lists them"))?;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let packets = socket(AddressFamily::Packet, SockType::Raw, flags, None)?;
        let device = Self { name: name.to_owned(), used_index: index.into(), packets, keeps_prefix };
        let has_ipv6 = device.ipv6_setting("disable_ipv6").is_ok_and(|is_off| !is_off);
        if addresses.iter().any(|address| address.addr().is_ipv6()) && !has_ipv6 {
            return Err(io::Error::other("IPv6 is disabled on it; see the sysctl disable_ipv6"));
        }
        Ok(device)
    }

    /// Returns the reason why neighbours could not reach an address of the device, if there is one.
    pub(super) fn failure(&self) -> Option<String> {
        let has_link = self.entries().map(|mut all| all.any(|it| it.flags.contains(InterfaceFlags::IFF_RUNNING)));
        match has_link {
            Ok(has_link) => (!has_link).then(|| format!("{} has no link", self.name)),
            Err(error) => Some(format!("{} cannot be examined: {error}", self.name)),
        }
    }

    /// Tells whether any device of this host has the address.
    pub(super) fn host_has(&self, address: IpAddr) -> io::Result<bool> {
        Ok(getifaddrs()?.filter_map(|it| it.address).any(|it| match address {
            IpAddr::V4(address) => it.as_sockaddr_in().is_some_and(|it| it.ip() == address),
            IpAddr::V6(address) => it.as_sockaddr_in6().is_some_and(|it| it.ip() == address),
        }))
    }

    /// Tells whether routes of IPv4 lead through the device, although it has no such address.
    pub(super) fn has_routes_but_no_address(&self) -> io::Result<bool> {
        let name = self.main_name()?;
        let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
        let has_routes = routes.lines().any(|route| route.split_whitespace().next() == Some(&name));
        Ok(has_routes && self.subnets()?.next().is_none())
    }

    /// Adds the address, or gives it a new lifetime.
    pub(super) fn set(&self, address: IpNet, seconds: u32) -> io::Result<()> {
        let index = index_of(&self.name)?;
        self.used_index.store(index, Ordering::Relaxed);
        netlink::set_address(index, self.assigned(address), seconds)
    }

    /// Gives an IPv4 address a route to its subnet, unless another address of the device has brought one.
    pub(super) fn route(&self, address: IpNet) -> io::Result<()> {
        match address {
            IpNet::V4(address) if !self.subnets()?.any(|subnet| subnet.contains(&address)) => {
                netlink::add_route(self.used_index.load(Ordering::Relaxed), address)
            }
            _ => Ok(()),
        }
    }

    /// Removes the address with its route, unless it is gone. It needs the rights in either case.
    pub(super) fn remove(&self, address: IpNet) -> io::Result<()> {
        netlink::remove_address(self.used_index.load(Ordering::Relaxed), self.assigned(address))
    }

    /// Tells the neighbours, if the device is one of Ethernet.
    pub(super) fn announce(&self, address: IpAddr) -> io::Result<()> {
        if let Some(link) = self.entries()?.find_map(|it| it.address?.as_link_addr().copied())
            && link.hatype() == libc::ARPHRD_ETHER
            && let Some(mac) = link.addr()
        {
            let routes_ipv6 = address.is_ipv6() && self.ipv6_setting("forwarding")?;
            let frame = announcement::frame(address, mac, routes_ipv6);
            sendto(self.packets.as_raw_fd(), &frame, &link, MsgFlags::empty())?;
        }
        Ok(())
    }

    /// Returns the address with the prefix that it has on the device.
    fn assigned(&self, address: IpNet) -> IpNet {
        // Of the IPv4 addresses with one prefix, the first is the primary one, and Linux deletes all others with it.
        // With 32 bits, an address is alone in its subnet.
        if address.addr().is_ipv4() && !self.keeps_prefix { address.addr().into() } else { address }
    }

    /// Returns the name under which the kernel lists the device.
    fn main_name(&self) -> io::Result<String> {
        Ok(if_indextoname(index_of(&self.name)?)?.to_string_lossy().into_owned())
    }

    /// Returns what getifaddrs(3) lists for the device. An address may have a label, such as `eth0:1`.
    fn entries(&self) -> io::Result<impl Iterator<Item = InterfaceAddress>> {
        let name = self.main_name()?;
        Ok(getifaddrs()?.filter(move |it| it.interface_name.split(':').next() == Some(&name)))
    }

    /// Returns the IPv4 addresses of the device, with their prefixes.
    fn subnets(&self) -> io::Result<impl Iterator<Item = Ipv4Net>> {
        Ok(self.entries()?.filter_map(|it| {
            let address = it.address?.as_sockaddr_in()?.ip();
            Ipv4Net::with_netmask(address, it.netmask?.as_sockaddr_in()?.ip()).ok()
        }))
    }

    /// Tells whether a switch of the device in sysctl is on.
    fn ipv6_setting(&self, key: &str) -> io::Result<bool> {
        let value = fs::read_to_string(format!("/proc/sys/net/ipv6/conf/{}/{key}", self.main_name()?))?;
        Ok(value.trim() != "0")
    }
}

/// Returns the index of the device that has this name, or this alternative name.
fn index_of(name: &str) -> io::Result<u32> {
    if name.len() < libc::IFNAMSIZ { Ok(if_nametoindex(name)?) } else { netlink::index_by_alternative_name(name) }
}
