//! Keeps the addresses of `--address` on this host while it leads.
//!
//! **Invariant**: an address always has a lifetime, with which the kernel removes it before the lease can end.

use std::{io, net::IpAddr, time::Duration};

use ipnet::IpNet;
use tenure_client::Lease;
use tokio::time::sleep;

use super::device::Device;
use crate::base::{clock, fail::Failed, note::note, text::short};

/// The shortest lease whose addresses outlast a few slow renewals.
const MIN_DURATION: Duration = Duration::from_secs(6);
const MIN_MARGIN: Duration = Duration::from_secs(2);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn parse(text: &str) -> Result<IpNet, String> {
    let address = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let address = address.map_err(|_| "write an address such as 10.0.0.100/24 or fd00::100/64")?;
    let ip = address.addr();
    let is_edge = ip.is_ipv4() && address.prefix_len() < 31 && [address.network(), address.broadcast()].contains(&ip);
    if ip.is_unspecified() || ip.is_multicast() || is_edge || address.prefix_len() == 0 {
        return Err("this stands for many hosts; write the address of one, such as 10.0.0.100/24".into());
    }
    Ok(address)
}

/// Returns the whole seconds for an address. Linux is up to a second late, or an eighth of a long lifetime.
fn lifetime(remaining: Duration) -> u32 {
    u32::try_from(remaining.saturating_sub(MIN_MARGIN.max(remaining / 5)).as_secs()).unwrap_or_default()
}

/// The addresses that follow the elected leader, and their device.
pub(super) struct Addresses {
    all: Vec<IpNet>,
    name: String,
    device: Device,
}

impl Addresses {
    /// Checks the device and the rights. It never takes an address over, because that may be the host's own.
    pub(super) async fn prepare(all: &[IpNet], name: &str, duration: Duration) -> Result<Self, Failed> {
        if duration < MIN_DURATION {
            return Err(Failed::Usage(format!("--address needs a --duration of at least {}", short(MIN_DURATION))));
        }
        let failed = |error| failed(name, &error);
        let (device, begun) = (Device::open(name, all).map_err(failed)?, clock::readings());
        for address in all.iter().map(IpNet::addr) {
            if device.host_has(address).map_err(failed)? {
                note(&format!("this host has {address}; waiting up to {} for it to run out", short(duration)));
            }
            while device.host_has(address).map_err(failed)? {
                if clock::since(begun) > duration {
                    return Err(Failed::Usage(format!("something else keeps {address} on this host"))
                        .hint("choose a free --address, or stop what has set this one and remove it"));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        let addresses = Self { all: all.to_vec(), name: name.to_owned(), device };
        // There is nothing to remove, but the kernel checks the rights first.
        addresses.remove()?;
        Ok(addresses)
    }

    /// Returns the reason why neighbours could not reach the addresses, if there is one.
    pub(super) fn failure(&self) -> Option<String> {
        match self.device.has_link() {
            Ok(has_link) => (!has_link).then(|| format!("{} has no link", self.name)),
            Err(error) => Some(format!("{} cannot be examined: {error}", self.name)),
        }
    }

    /// Sets and announces the addresses for the time that the lease has left.
    pub(super) fn set(&self, lease: &Lease) -> Result<(), Failed> {
        for &address in &self.all {
            let seconds = lifetime(lease.remaining());
            if seconds == 0 {
                return self.remove();
            }
            self.device.set(address, seconds).map_err(|error| failed(&self.name, &error))?;
            if lease.remaining() < Duration::from_secs(seconds.into()) + MIN_MARGIN / 2 {
                // This process was paused after it had computed the lifetime.
                return self.remove();
            }
            if let Err(error) = self.device.announce(address.addr()) {
                note(&format!("warning: {address} is not announced until the next renewal: {error}"));
            }
        }
        Ok(())
    }

    pub(super) fn remove(&self) -> Result<(), Failed> {
        self.all.iter().try_for_each(|address| self.device.remove(*address)).map_err(|error| failed(&self.name, &error))
    }
}

fn failed(device: &str, error: &io::Error) -> Failed {
    let rights = "run it as root, or with the capabilities CAP_NET_ADMIN and CAP_NET_RAW";
    Failed::Usage(format!("cannot change the addresses of --dev {device}: {error}"))
        .hints((error.kind() == io::ErrorKind::PermissionDenied).then(|| rights.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_ends_well_before_the_lease() {
        let remaining = [0, 2_999, 3_000, 5_980, 14_960, 86_400_000].map(Duration::from_millis);
        assert_eq!(remaining.map(lifetime), [0, 0, 1, 3, 11, 69_120]);
    }

    #[test]
    fn only_the_address_of_one_host_is_taken() {
        assert_eq!(parse("10.0.0.100").unwrap().prefix_len(), 32);
        assert_eq!(parse("fd00::100/64").unwrap().to_string(), "fd00::100/64");
        for wrong in ["", "db", "10.0.0.1/33", "10.0.0.0/24", "10.0.0.255/24", "10.0.0.1/0", "::", "ff02::1"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
