//! Refuses `--address` on systems whose kernel does not end the addresses of a dead process.

use std::{io, net::IpAddr};

use ipnet::IpNet;

/// A device, of which there is none.
pub(super) enum Device {}

impl Device {
    pub(super) fn open(_: &str, _: &[IpNet], _: bool) -> io::Result<Self> {
        Err(io::Error::other("--address needs Linux; use --listen with a load balancer"))
    }

    pub(super) fn failure(&self) -> Option<String> {
        match *self {}
    }

    pub(super) fn has_routes_but_no_address(&self) -> io::Result<bool> {
        match *self {}
    }

    pub(super) fn route(&self, _: IpNet) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn host_has(&self, _: IpAddr) -> io::Result<bool> {
        match *self {}
    }

    pub(super) fn set(&self, _: IpNet, _: u32) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn remove(&self, _: IpNet) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn announce(&self, _: IpAddr) -> io::Result<()> {
        match *self {}
    }
}
