//! `tenure cluster health` and `tenure cluster upgrade --check`. Their exit code is the answer, so scripts can wait for it.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_client::{
    Client,
    v1::{Member, MemberHealth, StatusRequest, StatusResponse, member::Role},
};

use super::{WHY_NO_CLUSTER, role};
use crate::{
    base::{
        command,
        fail::{Failed, NO},
        text::{duration, json_duration, short, shown},
    },
    output::{
        print::Printer,
        rows::or_dash,
        table::{Cell, Paint},
    },
};

/// The members with their health.
struct Report {
    status: StatusResponse,
    members: Vec<(Member, MemberHealth)>,
}

impl Report {
    async fn fetch(client: &Client) -> Result<Self, Failed> {
        let request = StatusRequest { include_health: true, include_state_hash: false };
        let status = client.raw().best_cluster_status(request).await?;
        if status.members.is_empty() {
            let node = status.header.unwrap_or_default().served_by;
            return Err(Failed::Refused(format!(
                "node {node} responded, but belongs to no cluster yet: {WHY_NO_CLUSTER}"
            )));
        }
        let with_health = |member: &Member| (member.clone(), member.health.clone().unwrap_or_default());
        Ok(Self { members: status.members.iter().map(with_health).collect(), status })
    }

    /// Returns the number of further voters that may fail. `None`: the healthy voters are no majority.
    fn failure_tolerance(&self) -> Option<usize> {
        let voters = || self.members.iter().filter(|(member, _)| member.role() == Role::Voter);
        voters().filter(|(_, health)| health.problem.is_empty()).count().checked_sub(voters().count() / 2 + 1)
    }

    /// Returns the first problem of a member, as a sentence.
    fn problem(&self) -> Option<String> {
        let (member, health) = self.members.iter().find(|(_, health)| !health.problem.is_empty())?;
        Some(format!("node {} {}", member.node_id, health.problem))
    }

    /// Returns the first reason why a member could not start again, as a sentence.
    fn restart_problem(&self) -> Option<String> {
        let (member, health) = self.members.iter().find(|(_, health)| !health.restart_problem.is_empty())?;
        Some(format!("node {} is not safe to restart: {}", member.node_id, health.restart_problem))
    }

    /// Returns a sentence if a member uses old security files. It still serves, so it counts as healthy.
    fn file_problem(&self) -> Option<String> {
        let (member, _) = self.members.iter().find(|(_, health)| !health.rejected_files.is_empty())?;
        Some(format!(
            "node {} has rejected a security file, and may admit clients that you have removed",
            member.node_id
        ))
    }

    /// Returns advice if a measured round trip is too long for the timing of the replicas.
    fn timing_advice(&self) -> Option<String> {
        let longest = self.members.iter().filter_map(|(_, health)| duration(health.round_trip.as_ref())).max()?;
        let made_for = duration(self.status.max_round_trip.as_ref()).filter(|made_for| longest > *made_for)?;
        let fitting = longest.as_millis().next_multiple_of(50).min(500);
        Some(format!(
            "The Raft timeouts assume round trips of up to {}. If they stay this long, set raft.round_trip = \
             \"{fitting}ms\" on every replica.\n",
            short(made_for)
        ))
    }

    /// Returns a note on the members that would bootstrap a second cluster, if there are any.
    fn bootstrap_note(&self) -> Option<String> {
        let members = self.members.iter().filter(|(_, health)| health.would_bootstrap);
        let ids: Vec<String> = members.map(|(member, _)| member.node_id.to_string()).collect();
        let nodes = match ids.as_slice() {
            [] => return None,
            [id] => format!("node {id} has"),
            _ => format!("nodes {} have", ids.join(", ")),
        };
        Some(format!(
            "Note: {nodes} bootstrap = true, and would bootstrap a second cluster if the data directories were empty. \
             In production, remove that setting.\n"
        ))
    }

    /// Prints a document or the text, and fails with the exit code for "no" if there is a problem.
    fn answer(&self, printer: Printer, text: &str, problem: Option<String>) -> Result<(), Failed> {
        if printer.is_document() {
            printer.document(&json!({
                "ok": problem.is_none(),
                "problem": problem,
                "failureTolerance": self.failure_tolerance(),
                "warnings": self.status.warnings,
                "backupAge": duration(self.status.backup_age.as_ref()).map(json_duration),
                "clusterVersion": self.status.cluster_version,
                "members": self.members.iter().map(member_document).collect::<Value>(),
            }))?;
        } else {
            printer.text(text)?;
        }
        problem.map_or(Ok(()), |_| Err(Failed::Reported(NO)))
    }
}

fn member_document((member, health): &(Member, MemberHealth)) -> Value {
    json!({
        "nodeId": member.node_id,
        "role": role(member.role()),
        "healthy": health.problem.is_empty(),
        "problem": health.problem,
        "unchangedFor": duration(health.unchanged_for.as_ref()).map(json_duration),
        "roundTrip": duration(health.round_trip.as_ref()).map(json_duration),
        "version": health.version,
        "supportedVersion": health.supported_version,
        "neededVersion": health.needed_version,
        "wouldBootstrap": health.would_bootstrap,
        "restartProblem": health.restart_problem,
        "rejectedFiles": health.rejected_files,
    })
}

/// Returns a row that begins with the node id, the role and the health of a member.
fn row((member, health): &(Member, MemberHealth), rest: [String; 3]) -> Vec<Cell> {
    let healthy =
        if health.problem.is_empty() { Cell("yes".into(), Paint::Green) } else { Cell("no".into(), Paint::Red) };
    let first = [member.node_id.to_string().into(), role(member.role()).into(), healthy];
    first.into_iter().chain(rest.iter().map(|text| or_dash(text).into())).collect()
}

pub(super) async fn health(client: &Client, printer: Printer) -> Result<(), Failed> {
    let report = Report::fetch(client).await?;
    let rows = report.members.iter().map(|member @ (_, health)| {
        let since = duration(health.unchanged_for.as_ref()).map(|time| short(Duration::from_secs(time.as_secs())));
        let round_trip = duration(health.round_trip.as_ref()).map(|time| format!("{:.1}ms", time.as_secs_f64() * 1e3));
        row(member, [since.unwrap_or_default(), round_trip.unwrap_or_default(), health.problem.clone()])
    });
    let table =
        printer.table(&["NODE", "ROLE", "HEALTHY", "SINCE", "ROUND-TRIP", "WHY"]).print(&rows.collect::<Vec<_>>());
    let verdict = match report.failure_tolerance() {
        None => "The healthy voters do not form a quorum.".to_owned(),
        Some(0) => "The cluster stops if a healthy voter fails.".to_owned(),
        Some(voters) => format!("The cluster survives the failure of {voters} of its healthy voters."),
    };
    let warnings: String = report.status.warnings.iter().map(|it| format!("Warning: {}.\n", shown(it))).collect();
    let age = duration(report.status.backup_age.as_ref());
    let backup = age.map(|age| format!("The last good backup is {} old.\n", short(age)));
    let notes: String = [report.bootstrap_note(), report.timing_advice(), backup].into_iter().flatten().collect();
    let error =
        report.file_problem().map(|problem| format!("Error: {problem}. Correct the file.\n")).unwrap_or_default();
    let text = format!("{table}\n{warnings}{notes}{verdict}\n{error}");
    report.answer(printer, &text, report.problem().or_else(|| report.file_problem()))
}

pub(super) async fn upgrade(client: &Client, printer: Printer) -> Result<(), Failed> {
    let report = Report::fetch(client).await?;
    let known = |version: u32| if version == 0 { String::new() } else { version.to_string() };
    let rows = report.members.iter().map(|member @ (_, health)| {
        row(member, [health.version.clone(), known(health.supported_version), known(health.needed_version)])
    });
    let table =
        printer.table(&["NODE", "ROLE", "HEALTHY", "VERSION", "SUPPORTS", "NEEDS"]).print(&rows.collect::<Vec<_>>());
    let needed = report.members.iter().map(|(_, health)| health.needed_version).max().unwrap_or(0);
    let versions = match report.status.cluster_version {
        0 => "The cluster version is unknown: a member is unresponsive.".to_owned(),
        version if needed < version => {
            let finish = command::tenure(&["cluster", "upgrade", "--finish"], &[]);
            format!(
                "The cluster version is {needed}, and all members support {version}. A member can run any release that \
                 supports {needed}.\nTo activate version {version}, after which you cannot downgrade, run: {finish}"
            )
        }
        version => {
            format!("The cluster version is {version}. A member can run any release that supports {needed}.")
        }
    };
    let stops =
        || (report.failure_tolerance() < Some(1)).then(|| "the cluster stops while a voter is restarted".to_owned());
    let problem = report.problem().or_else(|| report.restart_problem()).or_else(stops);
    let verdict = problem
        .as_ref()
        .map_or_else(|| "One member can be restarted now".to_owned(), |why| format!("Wait: {}", shown(why)));
    report.answer(printer, &format!("{table}\n{versions}\n{verdict}.\n"), problem)
}
