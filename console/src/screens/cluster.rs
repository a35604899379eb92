//! The members of the cluster, and the disk, the clock, the certificates and the backups of this replica.

use std::time::Duration;

use maud::{Html, html};
use tenure_lease::UnixMillis;
use tenure_proto::v1::{Member, StatusResponse, member::Role};

use super::{badge, figures, table};
use crate::{ClusterReport, Right, part::Part, text};

/// The step in which an idle cluster advances its lease clock, and so the precision of a comparison with it.
const TICK: Duration = Duration::from_millis(500);
const COLUMNS: [(&str, &str); 7] = [
    ("Node", "short"),
    ("Role", "medium"),
    ("Health", "wide"),
    ("Entries behind", "medium"),
    ("Round trip", "medium"),
    ("Version", "short"),
    ("Address", ""),
];

/// The first part is a line about the health, which the overview shows as well.
pub(crate) fn render(report: &ClusterReport, now: UnixMillis) -> Vec<Part> {
    let status = &report.status;
    let (healthy, voters) = healthy_voters(status);
    let version = if status.cluster_version == 0 { "unknown".to_owned() } else { status.cluster_version.to_string() };
    let totals = [
        ("Healthy voters", format!("{healthy} of {voters}")),
        ("Raft term", text::count(status.term)),
        ("Leases", text::count(status.leases)),
        ("Held", text::count(status.held)),
        ("Waiters", text::count(status.waiters)),
        ("Cluster version", version),
    ];
    let rows = html! { @for member in &status.members { (row(member, status)) } };
    vec![
        Part::new("health", health(status)),
        Part::new("", figures(totals.map(|(name, value)| (html! { (name) }, value)))),
        Part::new("", html! { h2 { "Members" } (table("Members", &COLUMNS, &rows)) }),
        Part::new("", replica(report, now)).needing(Right::Metrics),
    ]
}

fn is_healthy(member: &Member) -> bool {
    member.health.as_ref().is_some_and(|health| health.problem.is_empty())
}

/// Returns the number of healthy voters, and that of all.
fn healthy_voters(status: &StatusResponse) -> (usize, usize) {
    let voters = || status.members.iter().filter(|member| member.role() == Role::Voter);
    (voters().filter(|voter| is_healthy(voter)).count(), voters().count())
}

fn health(status: &StatusResponse) -> Html {
    let (healthy, voters) = healthy_voters(status);
    let troubled = status.members.iter().find(|member| !is_healthy(member));
    let raft_leader = status.members.iter().find(|member| member.is_raft_leader && status.progress_known);
    let word = match (raft_leader, troubled) {
        (Some(_), None) => "healthy",
        (Some(_), Some(_)) if 2 * healthy > voters => "degraded",
        _ => "unhealthy",
    };
    html! {
        p class={ "card " (word) } {
            a href="/ui/cluster" { "The cluster is " (word) "." } " " (healthy) " of " (voters) " voters are healthy. "
            @if let Some(member) = raft_leader { "Replica " (member.node_id) " is the Raft leader. " }
            @else { "No Raft leader is reachable. " }
            @if let Some((member, health)) = troubled.and_then(|member| Some((member, member.health.as_ref()?))) {
                "Replica " (member.node_id) " " (health.problem) "."
            }
            @for warning in &status.warnings { " Warning: " (warning) "." }
        }
    }
}

fn row(member: &Member, status: &StatusResponse) -> Html {
    let health = member.health.clone().unwrap_or_default();
    let newest = status.members.iter().map(|member| member.matched_index).max().unwrap_or(0);
    let round_trip = health.round_trip.and_then(|time| Duration::try_from(time).ok());
    html! {
        tr {
            td { (member.node_id) }
            td {
                @if member.is_raft_leader { strong { "Raft leader" } }
                @else { (member.role().as_str_name().to_lowercase()) }
            }
            td {
                @if health.problem.is_empty() { (badge("healthy")) }
                @else { (badge("unhealthy")) " It " (health.problem) "." }
            }
            td { @if status.progress_known { (text::count(newest - member.matched_index)) } @else { "unknown" } }
            td { @if let Some(time) = round_trip { (format!("{:.1} ms", time.as_secs_f64() * 1e3)) } }
            td { (health.version) }
            td { code { (member.client_address) } }
        }
    }
}

fn replica(ClusterReport { metrics, clock_progress: (real, counted), .. }: &ClusterReport, now: UnixMillis) -> Html {
    let value = |name| series(metrics, name).next().map_or(0, |(_, value)| value);
    let ms = |time: Duration| text::span(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let certificates: Vec<_> = series(metrics, "tenure_certificate_expiry_timestamp_seconds").collect();
    html! {
        h2 { "This replica" }
        dl.card.facts {
            dt { "Log sync latency" } dd { (quantiles(metrics, "tenure_log_sync_duration_seconds_bucket")) }
            dt { "Lease clock drift" }
            dd {
                @let lost = real.saturating_sub(*counted);
                @if *real <= 2 * TICK { "Not enough data yet." }
                @else {
                    @if lost <= 2 * TICK { "Lost less than a second" } @else { "Lost " (ms(lost)) }
                    " against real time in the last " (ms(*real)) "."
                }
            }
            dt { "Certificates" }
            dd {
                @if certificates.is_empty() { "None configured." }
                @for (port, end) in certificates {
                    @let end = UnixMillis(end.saturating_mul(1_000));
                    div { (port) " port: expires in " (text::between(now, end)) " (" (text::date(end)) ")" }
                }
            }
            dt { "Backups" }
            dd {
                @match (value("tenure_backup_interval_seconds"), value("tenure_backup_last_success_timestamp_seconds")) {
                    (0, _) => "Not scheduled.",
                    (every, last) => {
                        "The Raft leader takes a backup every " (text::span(every * 1_000)) ". "
                        @if last == 0 { "This replica has not seen a backup while it was the Raft leader." }
                        @else { "Latest backup known to this replica: " (text::date(UnixMillis(last * 1_000))) "." }
                        " Failures: " (value("tenure_backup_failures_total")) "."
                    }
                }
            }
        }
    }
}

/// Returns the series of a metric that has whole numbers, each with the value of its first label.
fn series<'a>(metrics: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
    metrics.lines().filter_map(move |line| {
        let (labels, value) = line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{']))?.rsplit_once(' ')?;
        Some((labels.split('"').nth(1).unwrap_or_default(), value.parse().ok()?))
    })
}

/// Says within which times a half and 99 % of the durations of a histogram are.
fn quantiles(metrics: &str, buckets: &str) -> String {
    let all = series(metrics, buckets).last().map_or(0, |(_, count)| count);
    let [half, most] = [50, 99].map(|percent| {
        let bucket = series(metrics, buckets).find(|(_, count)| count * 100 >= all * percent);
        bucket.and_then(|(seconds, _)| seconds.parse::<f64>().ok()).unwrap_or_default() * 1e3
    });
    format!("p50 ≤ {half} ms, p99 ≤ {most} ms ({} syncs since startup)", text::count(all))
}

#[cfg(test)]
mod tests {
    #[test]
    fn quantiles_are_the_bounds_of_their_buckets() {
        let metrics = "b_sum 7\nb{le=\"0.001\"} 40\nb{le=\"0.005\"} 98\nb{le=\"0.02\"} 99\nb{le=\"+Inf\"} 100\n";
        let expected = "p50 ≤ 5 ms, p99 ≤ 20 ms (100 syncs since startup)";
        assert_eq!(super::quantiles(metrics, "b"), expected);
    }
}
