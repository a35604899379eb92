//! What follows the elected leader: its addresses and its answer to health checks.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use tenure_client::{ElectionBuilder, LeaderElection, Term};
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::sleep};

use super::{
    address::{self, Addresses},
    check::{Check, CheckArgs},
    fitness::Fitness,
    listen::{self, Known},
};
use crate::base::fail::Failed;

#[derive(clap::Args, Debug)]
pub(crate) struct DutyArgs {
    /// Virtual IP address to assign while this host is the leader, such as 10.0.0.100/24 (repeatable, Linux only)
    #[arg(long, value_name = "IP/PREFIX", value_parser = address::parse, requires = "dev", conflicts_with = "observe")]
    address: Vec<IpNet>,
    /// Network interface for --address, such as eth0
    #[arg(long, value_name = "DEVICE", requires = "address", conflicts_with = "observe")]
    dev: Option<String>,
    /// Add an IPv4 --address with its own prefix instead of /32; if it is the first address in its subnet, Linux may
    /// remove the others with it (see the sysctl `promote_secondaries`)
    #[arg(long, requires = "address", conflicts_with = "observe")]
    address_keep_prefix: bool,
    /// Serve HTTP health checks on this address, such as 0.0.0.0:4040; / and /leader return 200 on the leader, otherwise
    /// 503, and /livez always returns 200
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    check: CheckArgs,
}

impl DutyArgs {
    pub(crate) fn sets_address(&self) -> bool {
        !self.address.is_empty()
    }

    pub(crate) fn listens(&self) -> bool {
        self.listen.is_some()
    }
}

/// The duties of a candidate, and the tasks that examine it.
pub(super) struct Duties {
    pub(super) fitness: Fitness,
    addresses: Option<Addresses>,
    check: Option<Check>,
    known: watch::Sender<Known>,
    tasks: JoinSet<()>,
}

impl Duties {
    /// Returns the duties and their candidate. Fails if the port, the device or an address cannot be used.
    pub(super) async fn prepare(
        args: &DutyArgs,
        candidate: ElectionBuilder,
        duration: Duration,
    ) -> Result<(Self, LeaderElection), Failed> {
        let (mut tasks, known) = (JoinSet::new(), watch::Sender::new(Known::default()));
        let check = Check::of(&args.check, duration);
        let fitness = Fitness::new(args.dev.is_some(), check.is_some());
        let election = fitness.apply_to(candidate, known.subscribe()).build()?;
        if let Some(address) = args.listen {
            let failed = |error| Failed::Usage(format!("cannot listen on {address}: {error}; change --listen"));
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            tasks.spawn(listen::serve(listener, known.subscribe()));
            tasks.spawn(listen::follow(election.clone(), known.clone()));
        }
        let addresses = match &args.dev {
            Some(device) => Some(Addresses::prepare(&args.address, device, args.address_keep_prefix, duration).await?),
            None => None,
        };
        if let Some(addresses) = &addresses {
            tasks.spawn(fitness.clone().examine_link(Arc::clone(&addresses.device)));
        }
        if let Some(check) = &check {
            tasks.spawn(fitness.clone().examine_service(check.clone()));
        }
        Ok((Self { fitness, addresses, check, known, tasks }, election))
    }

    pub(super) fn begin(&self, term: Term) {
        self.known.send_modify(|known| known.own = Some(term));
    }

    /// Keeps the addresses on this host until the duties end, and returns only if that fails. Cancel-safe.
    pub(super) async fn keep(&mut self) -> Failed {
        let leadership = self.known.borrow().own.clone();
        let (Some(addresses), Some(leadership)) = (&mut self.addresses, leadership) else { return pending().await };
        loop {
            // The loss of the device is no error: the next examination makes this process step down.
            if let Err(failed) = addresses.keep(leadership.lease())
                && addresses.device.failure().is_none()
            {
                return failed;
            }
            sleep(address::POLL_INTERVAL).await;
        }
    }

    /// Ends the duties. After an error the lease must not be released, because an address may still be there.
    pub(super) fn end(&mut self) -> Result<(), Failed> {
        self.known.send_modify(|known| known.own = None);
        self.addresses.as_mut().map_or(Ok(()), Addresses::give_up)
    }

    /// Ends the server and the checks, and waits for the processes of those.
    pub(super) async fn close(mut self) {
        self.tasks.shutdown().await;
        if let Some(check) = &self.check {
            check.wait_for_processes().await;
        }
    }
}
