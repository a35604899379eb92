//! Source addresses, by which connections and work are counted.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The source address of a connection. An IPv6 host can use every address of its /64, so one /64 is one source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// An IPv4 address, or the first address of an IPv6 /64.
    Ip(IpAddr),
    /// A name that is not an IP address, in simulations and tests.
    Name(String),
}

/// A source in four bytes, the same on every replica. It is for counting: two sources may have the same key. The
/// default stands for the replica itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SourceKey(pub(crate) u32);

impl Source {
    pub(crate) fn key(&self) -> SourceKey {
        // Different IPv4 addresses have different keys, because CRC-32C maps four bytes one to one.
        SourceKey(match self {
            Self::Ip(IpAddr::V4(ip)) => crc32c::crc32c(&ip.octets()),
            Self::Ip(IpAddr::V6(ip)) => crc32c::crc32c(&ip.octets()),
            Self::Name(name) => crc32c::crc32c(name.as_bytes()),
        })
    }

    /// Returns the source of a peer's address and port.
    pub(crate) fn of(peer: &str) -> Self {
        let Ok(address) = peer.parse::<SocketAddr>() else {
            return Self::Name(peer.rsplit_once(':').map_or(peer, |(host, _)| host).to_owned());
        };
        Self::Ip(match address.ip().to_canonical() {
            IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64)),
            ip => ip,
        })
    }
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ip(IpAddr::V6(ip)) => write!(f, "{ip}/64"),
            Self::Ip(ip) => write!(f, "{ip}"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

/// Tells whether a source that has `own` of `all` may have `new` more, where `limit` holds for all sources together. It
/// may have a third as much as is free: alone that is a quarter of the limit, and others find room beside it. A source
/// that has nothing yet needs only the room itself.
pub(crate) fn may_have(own: usize, all: usize, new: usize, limit: usize) -> bool {
    all + new <= limit && (own == 0 || own + new <= (limit - all) / 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_an_address_without_its_port_and_a_network_of_ipv6() {
        let text = |peer| Source::of(peer).to_string();
        assert_eq!(text("10.0.0.9:51234"), "10.0.0.9");
        assert_eq!(text("[::ffff:10.0.0.9]:1"), "10.0.0.9");
        assert_eq!(text("[2001:db8:1:2:3:4:5:6]:1"), "2001:db8:1:2::/64");
        assert_eq!(Source::of("[2001:db8::1]:1"), Source::of("[2001:db8::2]:2"));
        assert_ne!(Source::of("127.0.0.1:1"), Source::of("127.0.0.2:1"));
        assert_eq!(text("n1:7"), "n1");
        assert_eq!(text("test"), "test");
    }
}
