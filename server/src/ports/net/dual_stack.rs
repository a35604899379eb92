//! Lets `[::]` stand for every address of a machine, whichever families it has.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs},
};

use rustix::io::Errno;

/// Binds a socket. Where the kernel has no IPv6, `[::]` takes the IPv4 that it would have taken as well.
pub(crate) fn bind(addr: &str) -> io::Result<TcpListener> {
    bind_with(addr, |addr| listen(addr))
}

/// Binds a socket with the longest backlog that the kernel allows. The standard library asks for 128, but all clients
/// of a dead replica come at once, and one that finds no room is tried again only after a second.
pub(super) fn listen(addr: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(addr)?;
    rustix::net::listen(&listener, i32::MAX)?;
    Ok(listener)
}

fn bind_with<T>(addr: &str, bind: impl Fn(&str) -> io::Result<T>) -> io::Result<T> {
    bind(addr).or_else(|error| match addr.parse() {
        Ok(SocketAddr::V6(any))
            if any.ip().is_unspecified() && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) =>
        {
            bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, any.port())).to_string())
        }
        _ => Err(error),
    })
}

/// Returns the address of a caller. A socket on `[::]` reports one of IPv4 in the form of IPv6, which nobody would look
/// for in a log or in the audit.
pub(super) fn caller(peer: SocketAddr) -> String {
    let ip = peer.ip().to_canonical();
    if ip.is_ipv4() { SocketAddr::new(ip, peer.port()) } else { peer }.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kernel_without_ipv6_turns_every_address_into_those_of_ipv4() {
        let bound = |addr, ipv6: Errno| {
            bind_with(addr, |addr| if addr.starts_with('[') { Err(ipv6.into()) } else { Ok(addr.to_owned()) }).ok()
        };
        assert_eq!(bound("[::]:7400", Errno::AFNOSUPPORT).as_deref(), Some("0.0.0.0:7400"));
        assert_eq!(bound("[::1]:7400", Errno::AFNOSUPPORT), None);
        assert_eq!(bound("[::]:7400", Errno::ADDRINUSE), None);
    }

    #[test]
    fn caller_over_ipv4_keeps_its_address_at_a_socket_for_both_families() {
        let listener = bind("[::]:0").unwrap();
        let stream = std::net::TcpStream::connect(("127.0.0.1", listener.local_addr().unwrap().port())).unwrap();
        assert_eq!(caller(listener.accept().unwrap().1), stream.local_addr().unwrap().to_string());
        assert_eq!(caller("[fe80::1%2]:5".parse().unwrap()), "[fe80::1%2]:5");
    }
}
