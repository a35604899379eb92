//! Elections among processes that use the libraries of other projects. The programs are in `tests/kube-clients/`.
//! Candidates of our own SDKs take part in the same way.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use futures::future::select_ok;
use serde_json::json;
use tenure_checker::history::{self, HistoryEvent};

use super::{KubeApi, leases};
use crate::{
    Cluster, History, Tool, binaries, clock, installed, netns::Place, replica::Replica, v1, wait::soon, watcher::replay,
};

/// The duration of the lease of an election, in seconds.
const LEASE_SECONDS: u64 = 3;
/// The name of that lease. Each election has a namespace of its own.
const LEASE: &str = "leader";

/// Returns a Python that has the client of Kubernetes.
pub fn python() -> anyhow::Result<PathBuf> {
    Ok(installed::from_pypi(&["kubernetes==37.0.3"])?.join("python"))
}

/// An installed library for elections.
#[derive(Clone, Debug)]
pub struct Library {
    name: &'static str,
    program: PathBuf,
    /// The first argument of a client of Kubernetes. `None`: the library is one of our SDKs.
    argument: Option<PathBuf>,
}

impl Library {
    /// Installs `python`, one of our SDKs such as `sdk-go`, or the crate with this name. The first call takes minutes.
    pub fn install(name: &'static str) -> anyhow::Result<Self> {
        if let Some(language) = name.strip_prefix("sdk-") {
            let program = match language {
                "rust" => binaries::sdk_candidate()?,
                _ => installed::sdk_candidate(language)?,
            };
            return Ok(Self { name, program, argument: None });
        }
        let (program, argument) = match name {
            "python" => (python()?, binaries::repository().join("tests/kube-clients/candidate.py")),
            _ => (installed::from_workspace("kube-clients")?.join("kube-candidate"), name.into()),
        };
        Ok(Self { name, program, argument: Some(argument) })
    }
}

/// A time in which a candidate led by the rule of its library, in microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Belief {
    from: u64,
    until: u64,
    candidate: usize,
    /// The fencing token. Clients of Kubernetes know none.
    token: Option<u64>,
}

impl Belief {
    fn parse(candidate: usize, line: &str) -> Option<Self> {
        let mut numbers = line.strip_prefix("LEADS ")?.split(' ').map_while(|number| number.parse().ok());
        Some(Self { from: numbers.next()?, until: numbers.next()?, candidate, token: numbers.next() })
    }
}

/// One election with its candidates. Dropping it kills them.
#[derive(Debug)]
pub struct Election {
    /// The processes, in the order in which they joined. Those that were killed stay here with their output.
    pub candidates: Vec<Tool>,
    /// The holder name of each candidate.
    holders: Vec<String>,
    namespace: String,
    /// A revision before the first change of the lease.
    start: u64,
}

impl Election {
    /// Prepares an election in a namespace that has no leases.
    pub async fn new(cluster: &Cluster, namespace: &str) -> anyhow::Result<Self> {
        let start = cluster.revision().await?;
        Ok(Self { candidates: Vec::new(), holders: Vec::new(), namespace: namespace.to_owned(), start })
    }

    /// Creates the lease without a holder, for libraries that do not create it.
    pub async fn create_lease(&self, through: &Replica) -> anyhow::Result<()> {
        let spec = json!({
            "holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": "2020-01-01T00:00:00Z", "leaseTransitions": 0,
        });
        let lease = json!({ "metadata": { "name": LEASE }, "spec": spec });
        let (code, answer) = KubeApi::new(&through.kube.addr()).send("POST", &leases(&self.namespace), &lease).await?;
        ensure!(code.is_success(), "{answer}");
        Ok(())
    }

    /// Starts a candidate on a host. It talks to one replica only.
    pub fn join(&mut self, library: &Library, host: &Place, replica: &Replica) -> anyhow::Result<()> {
        self.join_through(library, host, std::slice::from_ref(replica))
    }

    /// Starts a candidate on a host. Only our SDKs can be given more than one replica.
    pub fn join_through(&mut self, library: &Library, host: &Place, replicas: &[Replica]) -> anyhow::Result<()> {
        let address = |replica: &Replica| match library.name {
            "sdk-rust" => replica.api.addr.to_string(),
            _ => format!("http://{}", replica.kube.addr()),
        };
        let holder = format!("{}-{}", library.name, self.candidates.len());
        let mut command = host.command(&library.program);
        command.args(&library.argument).arg(replicas.iter().map(address).collect::<Vec<_>>().join(","));
        command.args([&self.namespace, LEASE, &holder, &LEASE_SECONDS.to_string()]);
        self.candidates.push(Tool::spawn(command.into())?);
        self.holders.push(holder);
        Ok(())
    }

    /// Waits until a candidate other than `except` says anew that it leads, and returns its number.
    pub async fn elected_leader(&self, except: Option<usize>) -> anyhow::Result<usize> {
        let known = self.beliefs().last().map_or(0, |belief| belief.from);
        let others = self.candidates.iter().enumerate().filter(|(at, _)| Some(*at) != except);
        let waiting = others.map(|(at, candidate)| {
            let is_new = move |line: &str| Belief::parse(at, line).filter(|belief| belief.from > known);
            Box::pin(candidate.line("a candidate leads", is_new))
        });
        Ok(select_ok(waiting).await?.0.candidate)
    }

    /// Waits until the cluster has taken a write of the elected leader for a renewal, which keeps the token.
    pub async fn renewed(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let watch =
            v1::WatchRequest { namespace: self.namespace.clone(), include_renewals: true, ..Default::default() };
        let mut answers = cluster.api().lease.watch(watch).await?.into_inner();
        let renewed = async {
            loop {
                let events = answers.message().await?.context("the watch has ended")?.events;
                if events.iter().any(|event| event.r#type() == v1::event::Type::Renewed) {
                    return Ok(());
                }
            }
        };
        soon(renewed).await.context("the lease is not renewed")?
    }

    /// Returns the beliefs so far, in the order of their beginnings.
    fn beliefs(&self) -> Vec<Belief> {
        let mut beliefs = Vec::new();
        for (at, candidate) in self.candidates.iter().enumerate() {
            beliefs.extend(candidate.printed().lines().filter_map(|line| Belief::parse(at, line)));
        }
        beliefs.sort_unstable();
        beliefs
    }

    /// Gives the checker the beliefs that have a token, with their times by its clock.
    fn record(&self, beliefs: &[Belief], history: &History) {
        let boot = clock::wall_micros() * 1_000 - clock::now();
        for Belief { from, until, candidate, token } in beliefs.iter().copied() {
            let Some(token) = token else { continue };
            let (lease, holder) = (format!("{}/{LEASE}", self.namespace), self.holders[candidate].clone());
            let belief = history::Belief { belief: token, lease, holder, token, deadline: until * 1_000 - boot };
            history.record_at(from * 1_000 - boot, HistoryEvent::Believe(belief));
        }
    }

    /// Ends the election and judges it. No two candidates may have led at once, the checker must accept all changes of
    /// the lease, and a watch from the beginning must show these changes at every replica.
    pub async fn judge(mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let (beliefs, namespace) = (self.beliefs(), &self.namespace);
        self.candidates.clear();
        let both = overlap(&beliefs);
        ensure!(both.is_none(), "two candidates in {namespace} led at once: {both:?}");

        let history = History::of(&format!("election-{namespace}"));
        self.record(&beliefs, &history);
        let end = history.witness(&cluster.api(), namespace, self.start).await?;
        history.judged()?;
        let events = replay(&cluster.api(), namespace, self.start, end).await?;
        let committed: Vec<(u64, u64)> =
            events.iter().map(|event| (event.revision, event.lease.as_ref().map_or(0, |lease| lease.token))).collect();
        cluster.settled().await?;
        for replica in &cluster.replicas {
            let mut shown = Vec::new();
            for (revision, lease) in KubeApi::new(&replica.kube.addr()).watch(namespace, self.start, end).await? {
                let token = lease["metadata"]["annotations"]["tenure.dev/token"].as_str().unwrap_or("0");
                shown.push((revision, token.parse()?));
            }
            ensure!(shown.is_sorted(), "a watch at replica {} is out of order: {shown:?}", replica.id);
            // The lease is shown once more if its last change is a renewal. The last event is that of the witness.
            if let [.., (_, granted), renewal @ (_, renewed), _] = shown[..]
                && granted == renewed
                && !committed.contains(&renewal)
            {
                shown.remove(shown.len() - 2);
            }
            ensure!(shown == committed, "a watch at replica {} shows {shown:?} instead of {committed:?}", replica.id);
        }
        let changes = beliefs.windows(2).filter(|pair| pair[0].candidate != pair[1].candidate).count();
        println!("{namespace}: the elected leader changed {changes} times, and there were never two");
        Ok(())
    }
}

/// Finds two candidates that led at the same time. The beliefs are in the order of their beginnings.
fn overlap(beliefs: &[Belief]) -> Option<(Belief, Belief)> {
    beliefs.iter().enumerate().find_map(|(at, earlier)| {
        let mut meanwhile = beliefs[at..].iter().take_while(|later| later.from < earlier.until);
        meanwhile.find(|later| later.candidate != earlier.candidate).map(|later| (*earlier, *later))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beliefs_of_different_candidates_must_not_overlap() {
        let belief = |from, until, candidate| Belief { from, until, candidate, token: None };
        assert_eq!(overlap(&[belief(0, 9, 0), belief(1, 5, 0), belief(9, 12, 1)]), None);
        assert!(overlap(&[belief(0, 9, 0), belief(1, 5, 0), belief(8, 12, 1)]).is_some());
    }
}
