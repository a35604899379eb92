//! Checks requests and converts them to commands and queries that keep to every rule. Every field of every request is
//! checked here; the rules of fields that become part of a command are those of the command (`replica/write/rules.rs`).

use std::sync::Arc;

use tenure_lease::{DEFAULT_RETENTION_MS, LeaseKey, Scope, Selector, UnixMillis, quoted, split_sublease};
use tenure_proto::{
    peer::v1::{self as peer, Command, command::Kind},
    v1,
};
use tonic::Status;

use super::{
    fields::{self, Violations},
    history::EndedQuery,
    reports,
};
use crate::{
    config::ServiceLimits,
    replica::{
        watch::{Filter, Start},
        write::rules,
    },
    storage::wire::{format::VERSION, work::kind_from_wire},
};

/// The time by which a due time may be ahead, so that one wrong clock cannot mark a year of runs as done.
const MAX_DUE_AHEAD_SECONDS: u64 = 60;
const DEFAULT_AND_MAX_PAGE_SIZE: (u32, u32) = (1_000, 10_000);
const DEFAULT_AND_MAX_HISTORY_LIMIT: (u32, u32) = (100, 1_000);

/// Converts the request to a `peer::Acquire`. The caller adds the session and, if it is empty, the request id. `wall_ms`
/// is the time with which a due time is compared.
pub(super) fn acquire(
    request: v1::AcquireRequest,
    limits: &ServiceLimits,
    wall_ms: u64,
) -> Result<peer::Acquire, Status> {
    let mut violations = Violations::default();
    let terms = peer::Terms {
        share: request.share,
        priority: request.priority,
        preempt_after_ms: violations.ms("preempt_after", request.preempt_after),
        drain_ms: violations.ms("drain", request.drain),
        shards: request.shards,
        follows_job: request.follows_job,
        due_time_ms: request.due_time.map_or(0, |due_time| due_time_ms(&mut violations, due_time, wall_ms)),
    };
    let default_wait_ms = if request.shards == 0 { 0 } else { rules::MAX_WAIT.as_secs() * 1_000 };
    let acquire = peer::Acquire {
        // Most commands have no terms, and are smaller without the field.
        terms: Some(terms).filter(|terms| *terms != peer::Terms::default()),
        key: Some(fields::key(request.namespace, request.name)),
        holder: request.holder,
        duration_ms: violations.duration_ms("duration", request.duration, limits),
        request_id: request.request_id,
        wait_ms: violations.ms("wait_for", request.wait_for).unwrap_or(default_wait_ms),
        reclaim: request.reclaim,
        holder_data: request.holder_data,
        session: 0,
        retention_ms: violations.ms("retention", request.retention).unwrap_or(DEFAULT_RETENTION_MS),
        labels: request.labels,
        annotations: request.annotations,
    };
    rules::acquire(&mut violations, &acquire, limits);
    violations.into_result(acquire)
}

/// Converts a due time to milliseconds since 1970. A fraction of a second stays one, for the rules to refuse.
fn due_time_ms(violations: &mut Violations, due_time: prost_types::Timestamp, wall_ms: u64) -> u64 {
    let Ok(seconds @ 1..) = u64::try_from(due_time.seconds) else {
        violations.add("due_time", "due_time must be after the start of 1970, for example \"2026-01-31T02:30:00Z\"");
        return 0;
    };
    let ahead = seconds.saturating_sub(wall_ms / 1_000);
    if ahead > MAX_DUE_AHEAD_SECONDS {
        let rule =
            format!("due_time is {ahead} s ahead of the replica's clock, and may be at most {MAX_DUE_AHEAD_SECONDS} s");
        violations.add(
            "due_time",
            format!("{rule}: send the request at the scheduled time, and check the clocks of both machines"),
        );
        return 0;
    }
    seconds * 1_000 + u64::from(due_time.nanos != 0)
}

/// Converts the items of the request to columns, each as short as possible.
pub(super) fn renew(request: v1::RenewRequest, limits: &ServiceLimits) -> Result<peer::Renew, Status> {
    let mut violations = Violations::default();
    let n = request.items.len();
    let mut renew = peer::Renew { tokens: Vec::with_capacity(n), durations_ms: Vec::new(), keys: Vec::new() };
    for (i, item) in request.items.into_iter().enumerate() {
        renew.tokens.push(item.token);
        if item.duration.is_some() {
            let field = format!("items[{i}].duration");
            renew.durations_ms.resize(n, 0);
            renew.durations_ms[i] = violations.duration_ms(&field, item.duration, limits);
            if renew.durations_ms[i] == 0 {
                // In the column 0 means that the duration stays as it is, so a request must not say it.
                violations.duration(field, 0, limits);
            }
        }
        if !item.name.is_empty() {
            renew.keys.resize(n, peer::Key::default());
            renew.keys[i] = fields::key(item.namespace, item.name);
        } else if !item.namespace.is_empty() {
            renew.keys.resize(n, peer::Key::default());
            renew.keys[i].namespace = item.namespace;
        }
    }
    rules::renew(&mut violations, &renew, limits);
    violations.into_result(renew)
}

pub(super) fn release(request: v1::ReleaseRequest) -> Result<peer::Release, Status> {
    let mut violations = Violations::default();
    let v1::ReleaseRequest { namespace, name, token, request_id, holder, successor, result, report } = request;
    let key = Some(fields::key(namespace, name));
    let result = result.map(shortened);
    let report = report.filter(|_| token != 0).and_then(reports::bounded);
    let release = peer::Release { key, token, holder, request_id, undelivered: false, successor, result, report };
    rules::release(&mut violations, &release);
    violations.into_result(release)
}

pub(super) fn abandon(request: v1::AbandonRequest) -> Result<peer::Abandon, Status> {
    let mut violations = Violations::default();
    let convert = |v1::AbandonItem { namespace, name, holder, request_id }| peer::abandon::Item {
        key: Some(fields::key(namespace, name)),
        holder,
        request_id,
    };
    let command = peer::Abandon { items: request.items.into_iter().map(convert).collect() };
    rules::abandon(&mut violations, &command);
    violations.into_result(command)
}

pub(super) fn report(request: v1::ReportRequest) -> Result<peer::Report, Status> {
    let mut violations = Violations::default();
    let key = Some(fields::key(request.namespace, request.name));
    let (report, result) = (request.report.and_then(reports::bounded), request.result.map(shortened));
    let command = peer::Report { key, token: request.token, report, result };
    rules::report(&mut violations, &command);
    violations.into_result(command)
}

/// Converts the request to a `peer::Revoke`. If its token is 0, the caller sets that of the present hold.
pub(super) fn revoke(request: v1::RevokeRequest) -> Result<peer::Revoke, Status> {
    let (mut violations, key) = (Violations::default(), fields::key(request.namespace, request.name));
    violations.any_key("", Some(&key));
    violations.into_result(peer::Revoke { key: Some(key), token: request.token, waits: !request.holder_is_dead })
}

/// Converts the request to a `peer::Yield`. If its token is 0, the caller sets that of the present hold.
pub(super) fn ask_to_yield(request: v1::YieldRequest) -> Result<peer::Yield, Status> {
    let mut violations = Violations::default();
    let command = peer::Yield {
        key: Some(fields::key(request.namespace, request.name)),
        token: request.token,
        drain_ms: violations.ms("drain", request.drain),
        successor: request.successor,
    };
    rules::ask_to_yield(&mut violations, &command);
    violations.into_result(command)
}

pub(super) fn complete(request: v1::CompleteRequest) -> Result<peer::Complete, Status> {
    let mut violations = Violations::default();
    let command = peer::Complete {
        key: Some(fields::key(request.namespace, request.name)),
        token: request.token,
        result: request.result.map(shortened),
        next: request.next.map(next_run),
        period_revision: request.period_revision,
    };
    rules::complete(&mut violations, &command);
    violations.into_result(command)
}

fn shortened(mut result: v1::HoldResult) -> v1::HoldResult {
    result.message.truncate(result.message.floor_char_boundary(rules::MAX_RESULT_MESSAGE));
    result
}

/// Converts a time to milliseconds since 1970, rounded up. One that is unset or earlier is 0.
fn unix_ms(time: Option<prost_types::Timestamp>) -> u64 {
    let prost_types::Timestamp { seconds, nanos } = time.unwrap_or_default();
    let fraction = nanos.unsigned_abs().div_ceil(1_000_000).into();
    u64::try_from(seconds).map_or(0, |seconds| seconds.saturating_mul(1_000).saturating_add(fraction))
}

fn next_run(next: v1::NextRun) -> peer::NextRun {
    peer::NextRun {
        due_ms: unix_ms(next.due_time),
        start_by_ms: unix_ms(next.start_by),
        finish_by_ms: unix_ms(next.finish_by),
    }
}

pub(super) fn update_job(request: v1::UpdateJobRequest, limits: &ServiceLimits) -> Result<peer::UpdateJob, Status> {
    let mut violations = Violations::default();
    if request.duration.is_some() {
        let ms = violations.duration_ms("duration", request.duration, limits);
        violations.duration("duration", ms.into(), limits);
    }
    let command = peer::UpdateJob {
        key: Some(fields::key(request.namespace, request.name)),
        action: request.action,
        runner: request.runner,
        schedules: request.schedules,
        time_zone: request.time_zone,
        next: request.next.map(next_run),
        if_period_revision: request.if_period_revision,
        if_due_ms: unix_ms(request.if_due_time),
        gives_up: request.gives_up,
        left_out: request.left_out.map(|it| peer::LeftOut {
            first_ms: unix_ms(it.first),
            last_ms: unix_ms(it.last),
            count: it.count,
            reason: it.reason,
        }),
        schedule_digest: request.schedule_digest,
        paused: request.paused,
        request: request.request,
        due_ms: unix_ms(request.due_time),
    };
    rules::update_job(&mut violations, &command);
    violations.into_result(command)
}

/// The fields that `Put` can set, as `update_mask` names them.
const PUT_PATHS: [&str; 3] = ["labels", "annotations", "retention"];

/// Converts the request to a `peer::Put`. If it declares a hold without a request id, the caller adds one.
pub(super) fn put(request: v1::PutRequest, limits: &ServiceLimits) -> Result<peer::Put, Status> {
    let mut violations = Violations::default();
    let paths = request.update_mask.map(|mask| mask.paths).unwrap_or_default();
    for path in paths.iter().filter(|path| !PUT_PATHS.contains(&path.as_str())) {
        violations.add(
            "update_mask",
            format!("{} cannot be set; the paths are labels, annotations and retention", quoted(path)),
        );
    }
    let sets = |path: &str| paths.is_empty() || paths.iter().any(|given| given == path);
    let mut put = peer::Put {
        key: Some(fields::key(request.namespace, request.name)),
        set_labels: sets("labels"),
        set_annotations: sets("annotations"),
        set_retention: sets("retention"),
        labels: request.labels,
        annotations: request.annotations,
        retention_ms: violations.ms("retention", request.retention),
        if_revision: request.if_revision,
        must_not_exist: request.must_not_exist,
        hold: request.hold.map(|hold| peer::PutHold {
            holder: hold.holder,
            duration_ms: violations.duration_ms("hold.duration", hold.duration, limits),
            request_id: hold.request_id,
            holder_data: hold.holder_data.into(),
        }),
    };
    rules::put(&mut violations, &put, limits);
    // Fields that are not set were checked all the same; they are not sent on.
    if !put.set_labels {
        put.labels.clear();
    }
    if !put.set_annotations {
        put.annotations.clear();
    }
    put.retention_ms = put.retention_ms.filter(|_| put.set_retention);
    violations.into_result(put)
}

pub(super) fn delete(request: v1::DeleteRequest) -> Result<peer::Delete, Status> {
    let mut violations = Violations::default();
    let delete = peer::Delete {
        key: Some(fields::key(request.namespace, request.name)),
        if_revision: request.if_revision,
        if_renew_revision: 0,
        force: request.force,
    };
    rules::delete(&mut violations, &delete);
    violations.into_result(delete)
}

pub(super) fn get(request: &v1::GetRequest) -> Result<LeaseKey, Status> {
    let mut violations = Violations::default();
    let key = fields::key(request.namespace.clone(), request.name.clone());
    violations.any_key("", Some(&key));
    violations.revision("min_revision", request.min_revision);
    violations.into_result(trusted(key))
}

/// The leases that a list shows. All of its pages have the same query.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Query {
    pub(crate) scope: Scope,
    pub(crate) selector: Selector,
}

pub(super) fn list(request: &v1::ListRequest) -> Result<(Query, usize), Status> {
    let mut violations = Violations::default();
    let scope = scope(&mut violations, request.all_namespaces, request.namespace.clone());
    let selector = violations.selector(&request.label_selector);
    let selector = with_subleases_of(&mut violations, selector, &request.subleases_of, &scope);
    let selector = selector.with_kind(kind_from_wire(request.kind));
    if request.kind != 0 && selector.kind().is_none() {
        violations.add("kind", "kind must be JOB or GROUP, or be omitted");
    }
    let page_size = violations.size("page_size", request.page_size, DEFAULT_AND_MAX_PAGE_SIZE);
    violations.revision("min_revision", request.min_revision);
    violations.into_result((Query { scope, selector }, page_size))
}

/// Returns what to watch, where to start, and whether the existing leases come first.
pub(super) fn watch(request: v1::WatchRequest) -> Result<(Filter, Start, bool), Status> {
    let mut violations = Violations::default();
    let scope = scope(&mut violations, request.all_namespaces, request.namespace);
    let name: Option<Arc<str>> = if request.name.is_empty() {
        None
    } else {
        if request.all_namespaces {
            violations
                .add("name", "name must be empty with all_namespaces, because a lease is named within its namespace");
        }
        let key = fields::key(String::new(), request.name);
        violations.any_key("", Some(&key));
        Some(Arc::from(key.name))
    };
    let selector = violations.selector(&request.label_selector);
    if name.is_some() && !request.subleases_of.is_empty() {
        violations
            .add("subleases_of", "subleases_of must be empty when name is given: a watch accepts only one of them");
    }
    let selector = match name.as_deref().and_then(split_sublease) {
        Some((lease, _)) => selector.with_subleases_of(lease),
        None => with_subleases_of(&mut violations, selector, &request.subleases_of, &scope),
    };
    let after = request.after_revision;
    violations.revision("after_revision", after);
    if after != 0 && request.send_initial {
        violations.add(
            "after_revision",
            format!(
                "after_revision is {after}; it must be 0 with send_initial, which starts with the leases that exist now"
            ),
        );
    }
    let start = if after == 0 { Start::Now } else { Start::After(after) };
    violations.into_result((
        Filter { scope, name, selector, renewals: request.include_renewals },
        start,
        request.send_initial,
    ))
}

pub(super) fn history(request: v1::HistoryRequest) -> Result<(LeaseKey, usize), Status> {
    let mut violations = Violations::default();
    let key = fields::key(request.namespace, request.name);
    violations.any_key("", Some(&key));
    let limit = violations.size("limit", request.limit, DEFAULT_AND_MAX_HISTORY_LIMIT);
    violations.into_result((trusted(key), limit))
}

pub(super) fn explain(request: v1::ExplainRequest) -> Result<(LeaseKey, Option<UnixMillis>), Status> {
    let mut violations = Violations::default();
    let key = fields::key(request.namespace, request.name);
    violations.any_key("", Some(&key));
    let at = violations.time("at", request.at);
    violations.into_result((trusted(key), at))
}

pub(super) fn list_ended(request: v1::ListEndedRequest) -> Result<EndedQuery, Status> {
    let mut violations = Violations::default();
    let scope = scope(&mut violations, request.all_namespaces, request.namespace);
    let since = violations.time("since", request.since).unwrap_or_default();
    let until = violations.time("until", request.until);
    if until.is_some_and(|until| until < since) {
        violations.add("until", "until must not be before since");
    }
    let page_size = violations.size("page_size", request.page_size, DEFAULT_AND_MAX_HISTORY_LIMIT);
    let resume_at = request.page_token.parse().ok();
    if resume_at.is_none() && !request.page_token.is_empty() {
        violations.add("page_token", "page_token must be empty, or the next_page_token of the previous page");
    }
    violations.into_result(EndedQuery { scope, since, until, page_size, resume_at })
}

pub(super) fn add_member(request: v1::AddMemberRequest) -> Result<v1::AddMemberRequest, Status> {
    let mut violations = Violations::default();
    violations.node_id(request.node_id);
    violations.address("peer_address", &request.peer_address);
    violations.into_result(request)
}

pub(super) fn remove_member(request: &v1::RemoveMemberRequest) -> Result<u64, Status> {
    let mut violations = Violations::default();
    violations.node_id(request.node_id);
    violations.into_result(request.node_id)
}

pub(super) fn set_limits(request: &v1::SetLimitsRequest) -> Result<Command, Status> {
    let v1::SetLimitsRequest { leases_per_namespace, waiters_per_lease, finish_upgrade } = *request;
    let version = if finish_upgrade { VERSION } else { 0 };
    let (mut violations, limits) =
        (Violations::default(), peer::SetLimits { leases_per_namespace, waiters_per_lease, finish_upgrade, version });
    rules::set_limits(&mut violations, &limits);
    violations.into_result(command(Kind::SetLimits(limits)))
}

pub(super) fn set_log_level(request: &v1::SetLogLevelRequest) -> Result<peer::SetLogLevelRequest, Status> {
    const DEFAULT_MS: u64 = 10 * 60 * 1_000;
    let mut violations = Violations::default();
    let duration_ms = violations.ms("duration", request.duration).unwrap_or(DEFAULT_MS);
    if let Err((field, rule)) =
        crate::base::log_level::check_request(&request.level, std::time::Duration::from_millis(duration_ms))
    {
        violations.add(field, rule);
    }
    violations.into_result(peer::SetLogLevelRequest { level: request.level.clone(), duration_ms })
}

/// Returns the selector for the subleases of a lease, or as it is if no lease is named.
fn with_subleases_of(violations: &mut Violations, selector: Selector, lease: &str, scope: &Scope) -> Selector {
    if lease.is_empty() {
        return selector;
    }
    if *scope == Scope::All {
        let rule = "subleases_of must be empty with all_namespaces, because a lease is named within its namespace";
        violations.add("subleases_of", rule);
    } else if let Err(error) = LeaseKey::check_name(lease) {
        violations.add("subleases_of", format!("subleases_of must name a lease: {error}"));
    }
    selector.with_subleases_of(lease)
}

fn scope(violations: &mut Violations, all_namespaces: bool, namespace: String) -> Scope {
    if all_namespaces {
        return Scope::All;
    }
    let namespace = fields::namespace(namespace);
    violations.namespace("namespace", &namespace);
    Scope::Namespace(namespace.into())
}

pub(super) fn trusted(key: peer::Key) -> LeaseKey {
    LeaseKey::trusted(key.namespace, key.name)
}

pub(super) fn command(kind: Kind) -> Command {
    Command::from(kind)
}
