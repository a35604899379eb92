//! Elections with the libraries that people use with Kubernetes. The chaos scenario `kube-elections` adds faults of the
//! replicas.

use rustix::process::Signal;
use tenure_tests::{
    Cluster,
    kube::{Election, Library},
    netns::Place,
};

/// Starts all candidates at once, spread over the replicas, and kills one elected leader after the other.
async fn elect(name: &'static str, candidates: usize) -> anyhow::Result<()> {
    let library = Library::install(name)?;
    let cluster = Cluster::calm(name).await?;
    let mut election = Election::new(&cluster, name).await?;
    if name == "kubert" {
        election.create_lease(&cluster.replicas[0]).await?;
    }
    for replica in cluster.replicas.iter().cycle().take(candidates) {
        election.join(&library, &Place::default(), replica)?;
    }
    let mut elected = election.elected_leader(None).await?;
    for _ in 1..candidates {
        election.renewed(&cluster).await?;
        election.candidates[elected].signal(Signal::KILL)?;
        elected = election.elected_leader(Some(elected)).await?;
    }
    election.judge(&cluster).await?;
    cluster.passed()
}

#[tokio::test]
async fn python_elects_one_candidate_at_a_time() -> anyhow::Result<()> {
    elect("python", 3).await
}

/// This crate takes a lease over without a resource version, so Kubernetes lets several candidates win.
#[tokio::test]
#[ignore = "builds four versions of kube-rs: .ci/run kube-rs"]
async fn kube_leader_election_elects_one_of_five_candidates_that_try_at_the_same_moment() -> anyhow::Result<()> {
    elect("kube-leader-election", 5).await
}

#[tokio::test]
#[ignore = "builds four versions of kube-rs: .ci/run kube-rs"]
async fn kubert_elects_one_candidate_at_a_time() -> anyhow::Result<()> {
    elect("kubert", 3).await
}

/// This crate releases an expired lease without a resource version. With a third candidate, a release that is late on a
/// busy machine could end the next hold, in Kubernetes as well.
#[tokio::test]
#[ignore = "builds four versions of kube-rs: .ci/run kube-rs"]
async fn kube_lease_manager_elects_one_candidate_at_a_time() -> anyhow::Result<()> {
    elect("kube-lease-manager", 2).await
}

/// This crate creates the lease by force, so Kubernetes lets several of the first candidates win.
#[tokio::test]
#[ignore = "builds four versions of kube-rs: .ci/run kube-rs"]
async fn kube_coordinate_elects_one_candidate_at_a_time() -> anyhow::Result<()> {
    elect("kube-coordinate", 3).await
}
