//! What follows the elected leader: its addresses and its answer to health checks. Also tells whether it may lead.

use std::{future::pending, net::SocketAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use tenure_client::{LeaderElection, Leadership, clock::Readings};
use tokio::{net::TcpListener, sync::watch, task::JoinSet, time::sleep};

use super::{
    address::{self, Addresses},
    check,
    listen::{self, Known},
};
use crate::base::{fail::Failed, note::note};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Args, Debug)]
pub(crate) struct DutyArgs {
    /// IP address that this host has while it leads, such as 10.0.0.100/24; may be repeated (Linux only)
    #[arg(long, value_name = "IP/PREFIX", value_parser = address::parse, requires = "dev", conflicts_with = "observe")]
    address: Vec<IpNet>,
    /// Network device for --address, such as eth0
    #[arg(long, value_name = "DEVICE", requires = "address", conflicts_with = "observe")]
    dev: Option<String>,
    /// Serve HTTP on an address such as 0.0.0.0:4040, where /leader is 200 while this process leads, and otherwise 503
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Campaign and lead only while this shell command succeeds, such as 'pg_isready -q'; it runs every second
    #[arg(long, value_name = "COMMAND", value_parser = parse_check, conflicts_with = "observe")]
    check: Option<String>,
}

fn parse_check(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("an empty command would always succeed") } else { Ok(text.to_owned()) }
}

/// Tells whether this candidate may lead: its check succeeds, and its device has a link.
#[derive(Clone)]
pub(super) struct Fitness(watch::Sender<bool>);

impl Fitness {
    /// Waits until the candidate is fit, or until it is not.
    pub(super) async fn is(&self, wanted: bool) {
        // The channel cannot close, because this is a sender.
        let _ = self.0.subscribe().wait_for(|fit| *fit == wanted).await;
    }

    async fn examine(self, addresses: Option<Arc<Addresses>>, command: Option<String>, limit: Duration) {
        let mut has_failed = false;
        loop {
            let failure = match (addresses.as_ref().and_then(|addresses| addresses.failure()), &command) {
                (None, Some(command)) => check::failure(command, limit).await,
                (failure, _) => failure,
            };
            match &failure {
                Some(failure) if !has_failed => note(&format!("this process may not lead for now: {failure}")),
                None if has_failed => note("this process may lead again"),
                _ => {}
            }
            has_failed = failure.is_some();
            self.0.send_replace(!has_failed);
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// The duties of a candidate. Dropping them ends the checks and the server.
pub(super) struct Duties {
    pub(super) fitness: Fitness,
    addresses: Option<Arc<Addresses>>,
    /// The deadline of the lease when the addresses were last set.
    set_for: Option<Readings>,
    known: watch::Sender<Known>,
    _tasks: JoinSet<()>,
}

impl Duties {
    /// Fails if the port, the device or an address cannot be used.
    pub(super) async fn prepare(
        args: &DutyArgs,
        election: &LeaderElection,
        duration: Duration,
    ) -> Result<Self, Failed> {
        let (mut tasks, known) = (JoinSet::new(), watch::Sender::new(Known::default()));
        if let Some(address) = args.listen {
            let failed = |error| Failed::Usage(format!("cannot listen on {address}: {error}; change --listen"));
            tasks.spawn(listen::serve(TcpListener::bind(address).await.map_err(failed)?, known.subscribe()));
            tasks.spawn(listen::follow(election.clone(), known.clone()));
        }
        let addresses = match &args.dev {
            Some(device) => Some(Arc::new(Addresses::prepare(&args.address, device, duration).await?)),
            None => None,
        };
        let is_examined = addresses.is_some() || args.check.is_some();
        let fitness = Fitness(watch::Sender::new(!is_examined));
        if is_examined {
            let limit = CHECK_INTERVAL.max(duration / 3);
            tasks.spawn(fitness.clone().examine(addresses.clone(), args.check.clone(), limit));
        }
        Ok(Self { fitness, addresses, set_for: None, known, _tasks: tasks })
    }

    pub(super) fn begin(&self, leadership: Leadership) -> Arc<Leadership> {
        let leadership = Arc::new(leadership);
        self.known.send_modify(|known| known.own = Some(Arc::clone(&leadership)));
        leadership
    }

    /// Sets the addresses at the grant and after each renewal, and returns only if that fails. Cancel-safe.
    pub(super) async fn keep(&mut self, leadership: Option<&Leadership>) -> Failed {
        let (Some(addresses), Some(leadership)) = (&self.addresses, leadership) else { return pending().await };
        loop {
            let deadline = leadership.lease().deadline();
            // The loss of the device is no error: the next examination makes this process step down.
            if self.set_for.replace(deadline) != Some(deadline)
                && let Err(failed) = addresses.set(leadership.lease())
                && addresses.failure().is_none()
            {
                return failed;
            }
            sleep(address::POLL_INTERVAL).await;
        }
    }

    /// Ends the duties. After an error the lease must not be released, because an address may still be there.
    pub(super) fn end(&self) -> Result<(), Failed> {
        self.known.send_modify(|known| known.own = None);
        self.addresses.as_ref().map_or(Ok(()), |addresses| addresses.remove())
    }
}
