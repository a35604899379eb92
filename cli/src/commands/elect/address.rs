//! Keeps the addresses of `--address` on this host while it leads.
//!
//! **Invariant**: an address always has a lifetime, with which the kernel removes it before the lease can end.

use std::{io, net::IpAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use tenure_client::{Lease, clock::Readings};
use tokio::time::sleep;

use super::device::Device;
use crate::base::{clock, fail::Failed, note::note, text::short};

/// The shortest lease whose addresses outlast a few slow renewals.
const MIN_DURATION: Duration = Duration::from_secs(6);
const MIN_MARGIN: Duration = Duration::from_secs(2);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two looks for deleted addresses. A look lists all devices and addresses of the host.
const INSPECTION_INTERVAL: Duration = Duration::from_millis(300);
/// Linux rounds its timers, and may end a lifetime up to 20 ms early.
const KERNEL_EARLINESS: Duration = Duration::from_millis(50);

pub(super) fn parse(text: &str) -> Result<IpNet, String> {
    let address = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let address = address.map_err(|_| "write an address such as 10.0.0.100/24 or fd00::100/64")?;
    let ip = address.addr();
    let is_edge = ip.is_ipv4() && address.prefix_len() < 31 && [address.network(), address.broadcast()].contains(&ip);
    if ip.is_unspecified() || ip.is_multicast() || is_edge || address.prefix_len() == 0 {
        return Err("this is not the address of a single host; use one such as 10.0.0.100/24".into());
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
    pub(super) device: Arc<Device>,
    /// The deadline of the lease when the addresses were last set.
    set_for: Option<Readings>,
    /// The time until which the kernel keeps them at least.
    valid_until: Option<Readings>,
    /// The time at which they were last looked for.
    inspected: Readings,
}

impl Addresses {
    /// Checks the device and the rights. It never takes an address over, because that may be the host's own.
    pub(super) async fn prepare(
        all: &[IpNet],
        name: &str,
        keeps_prefix: bool,
        duration: Duration,
    ) -> Result<Self, Failed> {
        if duration < MIN_DURATION {
            return Err(Failed::Usage(format!("--address needs a --duration of at least {}", short(MIN_DURATION))));
        }
        let failed = |error| failed(name, &error);
        let (device, begun) = (Device::open(name, all, keeps_prefix).map_err(failed)?, clock::readings());
        for address in all.iter().map(IpNet::addr) {
            if device.host_has(address).map_err(failed)? {
                note(&format!("this host has {address}; waiting up to {} for it to expire", short(duration)));
            }
            while device.host_has(address).map_err(failed)? {
                if clock::since(begun) > duration {
                    return Err(Failed::Usage(format!("something else keeps {address} on this host")).hint(
                        "choose a free --address, or stop the program that assigned this address and remove it",
                    ));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        if all.iter().any(|address| address.addr().is_ipv4()) && device.has_routes_but_no_address().map_err(failed)? {
            note(&format!(
                "warning: Linux deletes the routes of {name} with its last IPv4 address; give it an address of its own"
            ));
        }
        let mut addresses = Self {
            all: all.to_vec(),
            name: name.to_owned(),
            device: Arc::new(device),
            set_for: None,
            valid_until: None,
            inspected: begun,
        };
        // There is nothing to remove, but the kernel checks the rights first.
        addresses.remove()?;
        Ok(addresses)
    }

    /// Sets the addresses after a grant or a renewal, and when somebody has deleted one. Must be called often.
    pub(super) fn keep(&mut self, lease: &Lease) -> Result<(), Failed> {
        let deadline = lease.deadline();
        let is_renewed = self.set_for.replace(deadline) != Some(deadline);
        if !is_renewed && clock::since(self.inspected) < INSPECTION_INTERVAL {
            return Ok(());
        }
        self.inspected = clock::readings();
        let deleted = self.deleted().map_err(|error| failed(&self.name, &error))?;
        if is_renewed || !deleted.is_empty() {
            self.set(lease)?;
        }
        if !self.is_valid() {
            return Ok(());
        }
        for address in &self.all {
            if deleted.contains(address) {
                note(&format!("warning: something deleted {} from {}; adding it again", address.addr(), self.name));
            }
            if let Err(error) = self.device.route(*address)
                && is_renewed
            {
                note(&format!("warning: {} has no route to {}: {error}", self.name, address.trunc()));
            }
        }
        Ok(())
    }

    /// Tells whether the addresses are set, and their lifetime is not over.
    fn is_valid(&self) -> bool {
        self.valid_until.is_some_and(|end| !clock::readings().until(end).is_zero())
    }

    /// Returns the addresses that are gone before the end of their lifetime.
    fn deleted(&self) -> io::Result<Vec<IpNet>> {
        let mut missing = Vec::new();
        for &address in &self.all {
            if !self.device.host_has(address.addr())? && self.is_valid() {
                missing.push(address);
            }
        }
        Ok(missing)
    }

    /// Sets and announces the addresses for the time that the lease has left.
    fn set(&mut self, lease: &Lease) -> Result<(), Failed> {
        let seconds = lifetime(lease.remaining());
        if seconds == 0 {
            return self.remove();
        }
        let lifetime = Duration::from_secs(seconds.into());
        self.valid_until = Some(clock::readings().plus(lifetime.saturating_sub(KERNEL_EARLINESS)));
        for &address in &self.all {
            self.device.set(address, seconds).map_err(|error| failed(&self.name, &error))?;
            if lease.remaining() < lifetime + MIN_MARGIN / 2 {
                // This process was paused after it had computed the lifetime, so the next call computes another.
                self.set_for = None;
                return self.remove();
            }
        }
        for address in &self.all {
            if let Err(error) = self.device.announce(address.addr()) {
                note(&format!("warning: {address} is not announced until the next renewal: {error}"));
            }
        }
        Ok(())
    }

    /// Removes the addresses, and warns of those that the host has in another way, too.
    pub(super) fn give_up(&mut self) -> Result<(), Failed> {
        self.remove()?;
        for address in self.all.iter().map(IpNet::addr) {
            if self.device.host_has(address).unwrap_or_default() {
                note(&format!("warning: something else keeps {address} on this host; remove it, or two hosts have it"));
            }
        }
        Ok(())
    }

    fn remove(&mut self) -> Result<(), Failed> {
        self.valid_until = None;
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
