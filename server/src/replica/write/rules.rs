//! The rules that a command must obey before it gets into the log. A replica applies them to the requests of its
//! clients, and the raft leader applies them to the commands of other replicas. So a caller at the peer port can do no
//! more than a client.
//!
//! Each check names every broken rule by the field of the request from which the command was made.

use std::{collections::HashMap, fmt::Display, sync::Arc, time::Duration};

use tenure_lease::{Labels, LeaseKey, MAX_SHARDS, check_annotations, check_labels, split_sublease};
use tenure_proto::{
    peer::v1::{self as peer, Command, command::Kind},
    v1::{HoldResult, Share, left_out::Reason, update_job_request::Action},
};

use crate::{
    config::ServiceLimits,
    storage::wire::{entry::can_be_logged, nature::is_of_runner},
};

const MAX_HOLDER: usize = 256;
const MAX_REQUEST_ID: usize = 128;
/// The largest size of a principal's name. Names from tokens may be long.
pub(crate) const MAX_PRINCIPAL: usize = 300;
const MAX_HOLDER_DATA: usize = 4_096;
/// The largest size of the holder data of all shards of a group together.
const MAX_GROUP_DATA: usize = 32 << 20;
pub(crate) const MAX_RESULT_MESSAGE: usize = 256;
const MAX_SCHEDULES: usize = 8;
const MAX_SCHEDULE_BYTES: usize = 4_096;
const MAX_TIME_ZONE: usize = 128;
/// The latest time of a run, in milliseconds since 1970. Twice as much is still a time that JSON can name.
const MAX_RUN_TIME_MS: u64 = 95_617_584_000_000;
const MAX_RENEW_ITEMS: usize = 10_000;
const MAX_ABANDON_ITEMS: usize = 512;
/// The largest size of both parts of an attachment together.
const MAX_ATTACHMENT: usize = 64 << 10;
/// The shortest duration of a hold that a replace grants or renews. Those who send it know only whole seconds.
const MIN_REPLACE_DURATION: Duration = Duration::from_secs(1);
/// The longest retention of a lease that Acquire creates. Only Put can create a lease that is kept for ever.
const MAX_RETENTION: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(24 * 3600);
const MAX_DRAIN: Duration = Duration::from_secs(24 * 3600);

/// The largest number of violations in an answer. Nobody mends more at a time, and they travel in a header.
const MAX_VIOLATIONS: usize = 16;
/// The largest size of all violations in bytes. Some clients take 8 KiB of headers, and a violation travels twice,
/// encoded.
const MAX_VIOLATION_BYTES: usize = 2_000;

/// A rule that a command breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) field: String,
    pub(crate) description: String,
}

/// Describes all violations in one line, for a log.
pub(super) fn describe(violations: &[Violation]) -> String {
    violations.iter().map(|violation| violation.description.as_str()).collect::<Vec<_>>().join("; ")
}

/// The violations in the order in which they were found. Each field is named once.
#[derive(Debug, Default)]
pub(crate) struct Violations {
    found: Vec<Violation>,
    bytes: usize,
}

impl Violations {
    pub(crate) fn add(&mut self, field: impl Into<String>, description: impl Into<String>) {
        let (field, description) = (field.into(), description.into());
        if self.found.iter().any(|before| before.field == field) {
            return;
        }
        let bytes = self.bytes + field.len() + description.len();
        // The first violation is always included, because none is longer than the limit.
        if self.found.is_empty() || (self.found.len() < MAX_VIOLATIONS && bytes <= MAX_VIOLATION_BYTES) {
            self.bytes = bytes;
            self.found.push(Violation { field, description });
        }
    }

    pub(crate) fn found(self) -> Vec<Violation> {
        self.found
    }

    pub(crate) fn namespace(&mut self, field: impl Display, namespace: &str) {
        if let Err(error) = LeaseKey::check_namespace(namespace) {
            self.add(field.to_string(), error.0);
        }
    }

    /// Checks a lease's key. Here and below, `at` is a prefix for the names of the fields.
    pub(crate) fn key(&mut self, at: impl Display, key: Option<&peer::Key>) {
        if let Some((lease, _)) = key.and_then(|key| split_sublease(&key.name)) {
            let rule = "name refers to a sublease, which can only be granted and removed through its lease";
            self.add(format!("{at}name"), format!("{rule}: specify {} instead", tenure_lease::quoted(lease)));
        }
        self.any_key(at, key);
    }

    /// Checks the key of a lease or of a sublease.
    pub(crate) fn any_key(&mut self, at: impl Display, key: Option<&peer::Key>) {
        let (namespace, name) = key.map_or(("", ""), |key| (&*key.namespace, &*key.name));
        self.namespace(format_args!("{at}namespace"), namespace);
        if name.is_empty() {
            self.add(format!("{at}name"), "name must be given: the lease's name, a DNS subdomain like \"api-leader\"");
        } else if let Err(error) = LeaseKey::check_name(split_sublease(name).map_or(name, |(lease, _)| lease)) {
            self.add(format!("{at}name"), error.0);
        }
    }

    fn holder(&mut self, at: &str, holder: &str) {
        if holder.is_empty() {
            let text = format!(
                "{at}holder must be given: a name for the caller, at most {MAX_HOLDER} bytes, for example a host name"
            );
            self.add(format!("{at}holder"), text);
        }
        self.at_most(format_args!("{at}holder"), holder.len(), MAX_HOLDER);
    }

    fn request_id(&mut self, at: &str, request_id: &str) {
        self.at_most(format_args!("{at}request_id"), request_id.len(), MAX_REQUEST_ID);
    }

    pub(crate) fn holder_data(&mut self, at: &str, data: &[u8]) {
        self.at_most(format_args!("{at}holder_data"), data.len(), MAX_HOLDER_DATA);
    }

    fn at_most(&mut self, field: impl Display, bytes: usize, max: usize) {
        if bytes > max {
            self.add(field.to_string(), format!("{field} has {bytes} bytes, at most {max} are allowed"));
        }
    }

    /// Checks the duration of a lease.
    pub(crate) fn duration(&mut self, field: impl Display, ms: u64, limits: &ServiceLimits) {
        let (min, max) = (limits.min_duration, limits.max_duration);
        if ms == 0 {
            let rule = format!("{field} must be given, {} to {}", HumanDuration(min), HumanDuration(max));
            return self.add(
                field.to_string(),
                format!("{rule}: how long the lease lasts unless renewed, for example \"15s\""),
            );
        }
        self.span(field, ms, min, max);
    }

    fn result(&mut self, result: Option<&HoldResult>) {
        self.at_most("result.message", result.map_or(0, |result| result.message.len()), MAX_RESULT_MESSAGE);
    }

    fn next_run(&mut self, next: Option<peer::NextRun>) {
        let Some(next) = next else { return };
        if next.due_ms == 0 || !next.due_ms.is_multiple_of(1_000) {
            self.add("next.due_time", "next.due_time must be a whole second after the start of 1970");
        }
        if next.due_ms.max(next.start_by_ms).max(next.finish_by_ms) > MAX_RUN_TIME_MS {
            self.add("next", "next must have no time after the year 4999");
        }
    }

    fn due_time(&mut self, field: &str, ms: u64) {
        if ms == 0 || ms > MAX_RUN_TIME_MS || !ms.is_multiple_of(1_000) {
            self.add(field, format!("{field} must be a whole second between the years 1970 and 4999"));
        }
    }

    fn left_out(&mut self, left_out: Option<peer::LeftOut>) {
        let Some(it) = left_out else { return };
        self.due_time("left_out.first", it.first_ms);
        self.due_time("left_out.last", it.last_ms);
        if it.last_ms < it.first_ms {
            self.add("left_out.last", "left_out.last must not be before left_out.first");
        } else if it.count > (it.last_ms - it.first_ms) / 1_000 + 1 {
            self.add("left_out.count", "left_out.count must be at most one for each second from first to last");
        }
        if matches!(it.reason(), Reason::Unspecified | Reason::Unfinished) {
            self.add("left_out.reason", "left_out.reason must say why these runs did not start, such as NO_RUNNER");
        }
    }

    fn wait(&mut self, ms: u64) {
        self.span("wait_for", ms, Duration::ZERO, MAX_WAIT);
    }

    fn drain(&mut self, ms: Option<u64>) {
        self.span("drain", ms.unwrap_or(0), Duration::ZERO, MAX_DRAIN);
    }

    fn retention(&mut self, ms: Option<u64>) {
        self.span("retention", ms.unwrap_or(0), Duration::ZERO, MAX_RETENTION);
    }

    fn span(&mut self, field: impl Display, ms: u64, min: Duration, max: Duration) {
        let given = Duration::from_millis(ms);
        if given < min || given > max {
            self.add(
                field.to_string(),
                format!(
                    "{field} is {}; it must be {} to {}",
                    HumanDuration(given),
                    HumanDuration(min),
                    HumanDuration(max)
                ),
            );
        }
    }

    fn labels(&mut self, labels: &HashMap<String, String>) {
        if let Err(error) = check_labels(&to_labels(labels)) {
            self.add("labels", error.0);
        }
    }

    fn annotations(&mut self, annotations: &HashMap<String, String>) {
        if let Err(error) = check_annotations(&to_labels(annotations)) {
            self.add("annotations", error.0);
        }
    }
}

/// Checks a command that another replica forwards.
///
/// # Errors
/// The rules that the command breaks.
pub(crate) fn check(command: &Command, limits: &ServiceLimits) -> Result<(), Vec<Violation>> {
    let mut violations = Violations::default();
    if !can_be_logged(command) {
        violations.add("command", "command is of a kind that this build does not know, or is incomplete");
        return Err(violations.found);
    }
    violations.at_most("principal", command.principal.len(), MAX_PRINCIPAL);
    violations.at_most("client_address", command.client_address.len(), MAX_PRINCIPAL);
    violations.request_id("", &command.request_id);
    match &command.kind {
        Some(Kind::Acquire(it)) => acquire(&mut violations, it, limits),
        Some(Kind::Renew(it)) => renew(&mut violations, it, limits),
        Some(Kind::Release(it)) => release(&mut violations, it),
        Some(Kind::Put(it)) => put(&mut violations, it, limits),
        Some(Kind::Replace(it)) => replace(&mut violations, it, limits),
        Some(Kind::Delete(it)) => delete(&mut violations, it),
        Some(Kind::Detach(it)) => violations.key("", it.key.as_ref()),
        Some(Kind::Revoke(it)) => violations.any_key("", it.key.as_ref()),
        Some(Kind::Yield(it)) => ask_to_yield(&mut violations, it),
        Some(Kind::Complete(it)) => complete(&mut violations, it),
        Some(Kind::UpdateJob(it)) => update_job(&mut violations, it),
        Some(Kind::SetData(it)) => {
            violations.any_key("", it.key.as_ref());
            violations.holder_data("", &it.holder_data);
        }
        Some(Kind::Abandon(it)) => abandon(&mut violations, it),
        Some(Kind::Report(it)) => report(&mut violations, it),
        Some(Kind::SetLimits(it)) => set_limits(&mut violations, it),
        Some(Kind::KeepSession(_)) => {}
        Some(Kind::Bootstrap(_)) => {
            violations.add("command", "command bootstraps a cluster, which only the Raft leader itself may do")
        }
        None => unreachable!("was found unfit for the log"),
    }
    if violations.found.is_empty() { Ok(()) } else { Err(violations.found) }
}

pub(crate) fn abandon(violations: &mut Violations, command: &peer::Abandon) {
    let count = command.items.len();
    if count > MAX_ABANDON_ITEMS {
        return violations.add("items", format!("items may have at most {MAX_ABANDON_ITEMS} entries, not {count}"));
    }
    for (number, item) in command.items.iter().enumerate() {
        let at = format!("items[{number}].");
        violations.key(&at, item.key.as_ref());
        violations.holder(&at, &item.holder);
        violations.request_id(&at, &item.request_id);
        if item.request_id.is_empty() {
            violations.add(format!("{at}request_id"), format!("{at}request_id is required: copy it from the Acquire"));
        }
    }
}

pub(crate) fn report(violations: &mut Violations, command: &peer::Report) {
    violations.any_key("", command.key.as_ref());
    if command.token == 0 {
        violations.add("token", "token is required: it is the fencing token of the grant that the report is about");
    }
    violations.result(command.result.as_ref());
    match &command.report {
        Some(report) => violations.at_most("report.message", report.message.len(), MAX_RESULT_MESSAGE),
        None => violations.add("report", "report is required, with a cause such as FAILED"),
    }
}

pub(crate) fn set_limits(violations: &mut Violations, limits: &peer::SetLimits) {
    if *limits == peer::SetLimits::default() {
        violations
            .add("leases_per_namespace", "leases_per_namespace, waiters_per_lease or finish_upgrade must be given");
    }
    for (field, given, max) in [
        ("leases_per_namespace", limits.leases_per_namespace, ServiceLimits::MAX_LEASES_PER_NAMESPACE),
        ("waiters_per_lease", limits.waiters_per_lease.into(), ServiceLimits::MAX_WAITERS_PER_LEASE),
    ] {
        if given > max {
            violations.add(field, format!("{field} is {given}, at most {max} are allowed"));
        }
    }
}

pub(crate) fn acquire(violations: &mut Violations, acquire: &peer::Acquire, limits: &ServiceLimits) {
    violations.key("", acquire.key.as_ref());
    violations.holder("", &acquire.holder);
    violations.duration("duration", acquire.duration_ms.into(), limits);
    violations.request_id("", &acquire.request_id);
    violations.wait(acquire.wait_ms);
    violations.holder_data("", &acquire.holder_data);
    violations.retention(Some(acquire.retention_ms));
    violations.labels(&acquire.labels);
    violations.annotations(&acquire.annotations);
    let Some(terms) = &acquire.terms else { return };
    violations.span("preempt_after", terms.preempt_after_ms.unwrap_or(0), Duration::ZERO, MAX_WAIT);
    violations.drain(terms.drain_ms);
    if terms.follows_job && (terms.shards != 0 || terms.share.is_some()) {
        violations.add("follows_job", "follows_job must not be set with share or shards, because a run has one holder");
    }
    if terms.shards != 0 {
        worker(violations, acquire, terms);
    }
    if !terms.due_time_ms.is_multiple_of(1_000) {
        violations
            .add("due_time", "due_time must be a whole second, so that all machines identify a run in the same way");
    }
    let Some(Share { limit, weight }) = terms.share else { return };
    if terms.due_time_ms != 0 {
        violations.add("due_time", "due_time must not be set with share, because a run has one holder");
    }
    if limit != 0 && weight > limit {
        violations
            .add("share.weight", format!("share.weight is {weight}; it must be at most share.limit, which is {limit}"));
    }
    if acquire.reclaim {
        violations
            .add("reclaim", "reclaim must not be set with share, because one holder name may have several subleases");
    }
}

/// Checks the terms of a request that joins a group.
fn worker(violations: &mut Violations, acquire: &peer::Acquire, terms: &peer::Terms) {
    if terms.shards > MAX_SHARDS {
        violations.add("shards", format!("shards is {}; a group may have at most {MAX_SHARDS}", terms.shards));
    }
    let (bytes, allowed) = (acquire.holder_data.len(), MAX_GROUP_DATA / terms.shards.min(MAX_SHARDS) as usize);
    if bytes > allowed {
        let rule = format!("holder_data has {bytes} bytes, at most {allowed} are allowed with {} shards", terms.shards);
        violations.add("holder_data", format!("{rule}, because each shard has a copy"));
    }
    if acquire.wait_ms == 0 {
        violations
            .add("wait_for", "wait_for must not be 0 with shards, because a worker gets its shards while it waits");
    }
    let others = [
        ("share", terms.share.is_some()),
        ("priority", terms.priority != 0),
        ("preempt_after", terms.preempt_after_ms.is_some()),
        ("due_time", terms.due_time_ms != 0),
    ];
    for (field, _) in others.into_iter().filter(|(_, is_set)| *is_set) {
        violations.add(field, format!("{field} must not be set with shards, because all workers of a group are equal"));
    }
}

pub(crate) fn complete(violations: &mut Violations, it: &peer::Complete) {
    violations.result(it.result.as_ref());
    violations.next_run(it.next);
    violations.any_key("", it.key.as_ref());
    if it.token == 0 {
        violations.add("token", "token must be given: the one that Acquire returned");
    }
}

pub(crate) fn update_job(violations: &mut Violations, it: &peer::UpdateJob) {
    violations.key("", it.key.as_ref());
    if it.action() == Action::Unspecified {
        violations.add(
            "action",
            "action must be ATTEND, LEAVE, PAUSE, RESUME, RUN, CANCEL, SKIP, ACKNOWLEDGE, REPEAT or CANCEL_RUN",
        );
    } else if it.action() != Action::Attend && (!it.schedules.is_empty() || it.next.is_some()) {
        violations.add("action", "action must be ATTEND to write schedules or next");
    }
    if is_of_runner(it.action()) && it.runner.is_empty() {
        violations.add("runner", "runner must be given: the holder name that it uses for its runs");
    }
    violations.at_most("runner", it.runner.len(), MAX_HOLDER);
    if it.schedules.len() > MAX_SCHEDULES || it.schedules.iter().any(String::is_empty) {
        violations
            .add("schedules", format!("schedules may have at most {MAX_SCHEDULES} entries, and none may be empty"));
    }
    violations.at_most("schedules", it.schedules.iter().map(String::len).sum(), MAX_SCHEDULE_BYTES);
    violations.at_most("time_zone", it.time_zone.len(), MAX_TIME_ZONE);
    violations.next_run(it.next);
    violations.left_out(it.left_out);
    match (it.action(), it.due_ms != 0, it.request != 0) {
        (Action::Repeat, false, _) => {
            violations.add("due_time", "due_time must be given: the scheduled time of the run to repeat")
        }
        (Action::CancelRun, has_due_time, has_request) if has_due_time == has_request => {
            violations.add("due_time", "either due_time or request must be given, to identify the run to cancel");
        }
        (Action::Repeat | Action::CancelRun, true, _) => violations.due_time("due_time", it.due_ms),
        // A CANCEL that ignored these would stop another run than the one that its caller has named.
        (_, true, _) => violations.add("due_time", "due_time requires the action REPEAT or CANCEL_RUN"),
        (Action::Attend | Action::CancelRun, ..) | (_, _, false) => {}
        (_, _, true) => violations.add("request", "request requires the action ATTEND or CANCEL_RUN"),
    }
}

pub(crate) fn ask_to_yield(violations: &mut Violations, it: &peer::Yield) {
    violations.any_key("", it.key.as_ref());
    violations.drain(it.drain_ms);
    violations.at_most("successor", it.successor.len(), MAX_HOLDER);
}

/// Checks a renewal whose columns have matching lengths.
pub(crate) fn renew(violations: &mut Violations, renew: &peer::Renew, limits: &ServiceLimits) {
    let n = renew.tokens.len();
    if n > MAX_RENEW_ITEMS {
        return violations.add(
            "items",
            format!("{n} items; a message may renew at most {MAX_RENEW_ITEMS}: split them across several messages"),
        );
    }
    for (i, token) in renew.tokens.iter().enumerate() {
        if *token == 0 {
            violations.add(format!("items[{i}].token"), "token must be given: the one that Acquire returned");
        }
        if let Some(ms) = renew.durations_ms.get(i).filter(|ms| **ms != 0) {
            violations.duration(format_args!("items[{i}].duration"), (*ms).into(), limits);
        }
        match renew.keys.get(i) {
            Some(key) if !key.name.is_empty() => violations.any_key(format_args!("items[{i}]."), Some(key)),
            Some(key) if !key.namespace.is_empty() => {
                violations.add(
                    format!("items[{i}].name"),
                    "name and namespace must be set together: both are checked, or neither",
                );
            }
            _ => {}
        }
    }
}

pub(crate) fn release(violations: &mut Violations, release: &peer::Release) {
    if release.token == 0 {
        violations.key("", release.key.as_ref());
    } else {
        violations.any_key("", release.key.as_ref());
    }
    violations.at_most("successor", release.successor.len(), MAX_HOLDER);
    if release.token == 0 && !release.successor.is_empty() {
        violations.add("successor", "successor requires token: only a holder can choose its successor");
    }
    violations.result(release.result.as_ref());
    violations.at_most("report.message", release.report.as_ref().map_or(0, |it| it.message.len()), MAX_RESULT_MESSAGE);
    if release.token == 0 && release.result.is_some() {
        violations.add("result", "result requires token: only a holder can report a result");
    }
    match (release.token, release.request_id.is_empty()) {
        (0, true) => {
            violations.add("token", "token must be given, or request_id and holder when the token never arrived")
        }
        (0, false) => {
            violations.holder("", &release.holder);
            violations.request_id("", &release.request_id);
        }
        (_, true) => violations.at_most("holder", release.holder.len(), MAX_HOLDER),
        (_, false) => {
            violations.add("request_id", "request_id must be empty when token is given: a release identifies one grant")
        }
    }
}

/// Checks an edit, including the fields that it does not set, because they go into the log too.
pub(crate) fn put(violations: &mut Violations, put: &peer::Put, limits: &ServiceLimits) {
    violations.key("", put.key.as_ref());
    violations.labels(&put.labels);
    violations.annotations(&put.annotations);
    violations.retention(put.retention_ms);
    if put.must_not_exist && put.if_revision != 0 {
        violations.add(
            "if_revision",
            "if_revision must be 0 with must_not_exist: a lease that does not exist has no revision",
        );
    }
    if let Some(hold) = &put.hold {
        violations.holder("hold.", &hold.holder);
        violations.duration("hold.duration", hold.duration_ms.into(), limits);
        violations.holder_data("hold.", &hold.holder_data);
        violations.request_id("hold.", &hold.request_id);
    }
}

/// Checks the replacement of a lease. Kubernetes knows no largest duration, so only one that an operator has set counts.
pub(crate) fn replace(violations: &mut Violations, replace: &peer::Replace, limits: &ServiceLimits) {
    use peer::replace::Hold;
    violations.key("", replace.key.as_ref());
    violations.labels(&replace.labels);
    violations.annotations(&replace.annotations);
    let attachment = replace.attachment.as_ref().map_or(0, |attachment| attachment.shared.len() + attachment.own.len());
    violations.at_most("attachment", attachment, MAX_ATTACHMENT);
    let duration_ms = match &replace.hold {
        Some(Hold::Grant(grant)) => {
            violations.holder("", &grant.holder);
            grant.duration_ms
        }
        Some(Hold::Renew(renewal)) => renewal.duration_ms,
        Some(Hold::Keep(_) | Hold::Release(_)) | None => return,
    };
    let max = limits.longest_if_set().unwrap_or(Duration::from_millis(u32::MAX.into()));
    violations.span("duration", duration_ms.into(), limits.min_duration.max(MIN_REPLACE_DURATION), max);
}

pub(crate) fn delete(violations: &mut Violations, delete: &peer::Delete) {
    violations.key("", delete.key.as_ref());
}

/// A duration as people write it: in whole hours or seconds if possible, else in milliseconds.
struct HumanDuration(Duration);

impl Display for HumanDuration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = self.0.as_nanos().div_ceil(1_000_000);
        match (ms, ms % 1_000, ms / 1_000 % 3_600) {
            (0, ..) => f.write_str("0s"),
            (_, 0, 0) => write!(f, "{}h", ms / 3_600_000),
            (_, 0, _) => write!(f, "{}s", ms / 1_000),
            _ => write!(f, "{ms}ms"),
        }
    }
}

fn to_labels(map: &HashMap<String, String>) -> Labels {
    map.iter().map(|(key, value)| (Arc::from(key.as_str()), Arc::from(value.as_str()))).collect()
}
