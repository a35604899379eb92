//! The Ethernet frames that tell neighbours which host has an address now.

use std::net::{IpAddr, Ipv6Addr};

const ALL_NODES: [u8; 16] = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1).octets();
const ICMPV6: u8 = 58;

pub(super) fn frame(address: IpAddr, mac: [u8; 6], routes_ipv6: bool) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => gratuitous_arp(&address.octets(), &mac),
        IpAddr::V6(address) => neighbour_advertisement(&address.octets(), &mac, routes_ipv6),
    }
}

/// Returns a request for the sender's own address (RFC 5227, section 2.3).
fn gratuitous_arp(address: &[u8], mac: &[u8]) -> Vec<u8> {
    let ethernet = [&[0xff; 6], mac, &[0x08, 0x06]].concat();
    let request_for_ipv4 = [0, 1, 0x08, 0, 6, 4, 0, 1];
    [&ethernet[..], &request_for_ipv4, mac, address, &[0; 6], address].concat()
}

/// Returns an unsolicited advertisement with the flag Override (RFC 4861, sections 4.4 and 7.2.6).
fn neighbour_advertisement(address: &[u8], mac: &[u8], is_router: bool) -> Vec<u8> {
    const LENGTH: u8 = 32;
    const ROUTER: u8 = 0x80;
    const OVERRIDE: u8 = 0x20;
    // Without the flag Router, neighbours delete their routes through the address (section 7.2.5).
    let flags = if is_router { ROUTER | OVERRIDE } else { OVERRIDE };
    let ethernet = [&[0x33, 0x33, 0, 0, 0, 1], mac, &[0x86, 0xdd]].concat();
    let ip = [&[0x60, 0, 0, 0, 0, LENGTH, ICMPV6, 255], address, &ALL_NODES].concat();
    let mut message = [&[136, 0, 0, 0, flags, 0, 0, 0], address, &[2, 1], mac].concat();
    let sum = checksum(&[address, &ALL_NODES, &[0, LENGTH, 0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    [ethernet, ip, message].concat()
}

/// Returns the checksum of RFC 1071, for an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0_u16, |sum, pair| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum + u16::from(carry)
    })
}
