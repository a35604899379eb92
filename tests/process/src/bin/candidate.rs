//! A process that stands for election, for tests that kill, stop or cut off candidates. Appends a line to a file for
//! every moment at which it believes to lead: `TOKEN NANOSECONDS` of CLOCK_BOOTTIME, which all processes of a machine
//! share.
//!
//! Usage: `candidate ENDPOINTS NAME LEASE_MS FILE`. It resigns at SIGTERM.

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use tenure_client::{Client, Term, WorkResult};
use tenure_tests::clock;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut args = std::env::args().skip(1);
    let mut arg = |what| args.next().with_context(|| format!("{what} is missing"));
    let (endpoints, name) = (arg("ENDPOINTS")?, arg("NAME")?);
    let lease = Duration::from_millis(arg("LEASE_MS")?.parse()?);
    let file = Arc::new(OpenOptions::new().create(true).append(true).open(arg("FILE")?)?);
    let client = Client::builder().endpoints(endpoints.split(',')).build()?;
    let election = client.election(name).duration(lease).build()?;
    let mut terminate = signal(SignalKind::terminate())?;
    let shutdown = async {
        terminate.recv().await;
    };
    Ok(election.run_until(shutdown, |term| work(term, Arc::clone(&file))).await?)
}

async fn work(term: Term, mut file: Arc<File>) -> WorkResult {
    loop {
        // The time is read first. A pause of this process between the two lines can only shorten the recorded belief,
        // so a belief that lasts beyond its deadline still shows.
        let at = clock::now();
        if term.is_leader() {
            writeln!(file, "{} {at}", term.token())?;
        }
        if term.is_cancelled() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
