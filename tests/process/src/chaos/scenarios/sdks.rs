//! One election among the candidates of all SDKs, while replicas, links and candidates fail.

use anyhow::bail;
use rustix::process::Signal;

use super::super::{Need, Scenario, ScenarioContext};
use crate::kube::{Election, Library};

const SDKS: &[&str] = &["sdk-rust", "sdk-python", "sdk-go", "sdk-js", "sdk-java"];
/// The number of changes of the elected leader within which each candidate must have led.
const MAX_CHANGES: usize = 40;

pub(super) const ALL: &[Scenario] = &[Scenario {
    name: "sdk-elections",
    what: "candidates with the SDKs for Rust, Python, Go, JavaScript and Java want one lease; while each of them leads, the raft leader is killed, and then the candidate is cut off from all replicas or stopped",
    must: "each of the five is elected and replaced, and the checker finds no two that believe to lead at once",
    needs: &[Need::Hosts, Need::Libraries(SDKS)],
    floor: 3,
    keeps: false,
    prepare: |_| {},
    act: |context| Box::pin(elections(context)),
}];

async fn elections(context: &mut ScenarioContext) -> anyhow::Result<()> {
    let mut election = Election::new(&context.cluster, "sdk-elections").await?;
    let hosts: Vec<String> = context.user_hosts().into_iter().cycle().take(SDKS.len()).collect();
    for (sdk, host) in SDKS.iter().zip(&hosts) {
        election.join_through(&Library::install(sdk)?, &context.net()?.place(host)?, &context.cluster.replicas)?;
    }
    let mut terms = [0_usize; SDKS.len()];
    while terms.contains(&0) || context.goes_on() {
        if terms.contains(&0) && terms.iter().sum::<usize>() >= MAX_CHANGES {
            bail!("not every candidate is elected: {SDKS:?} have led {terms:?} times");
        }
        let raft_leader = context.raft_leader().await?;
        let fault = context.kill(raft_leader)?;
        context.pass_some(800, 1_200).await?;
        context.start(raft_leader, fault).await?;

        let elected = election.elected_leader(None).await?;
        terms[elected] += 1;
        let succeeded = election.elected_leader(Some(elected));
        if terms[elected] % 2 == 1 {
            let fault = context.history.fault_on("cut off from all replicas", &hosts[elected..=elected]);
            context.net()?.cut(&hosts[elected], &context.hosts_besides(&[]))?;
            succeeded.await?;
            context.net()?.mend(&hosts[elected])?;
            context.history.healed(fault);
        } else {
            election.candidates[elected].signal(Signal::STOP)?;
            succeeded.await?;
            election.candidates[elected].signal(Signal::CONT)?;
        }
    }
    election.judge(&context.cluster).await
}
