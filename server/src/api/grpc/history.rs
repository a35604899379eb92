//! `History`, `Explain` and `ListEnded`: answered from this replica's history and lease table, after a read index.

use std::{ops::ControlFlow, time::Duration};

use tenure_lease::{LeaseKey, LeaseTable, Scope, UnixMillis};
use tenure_proto::v1;
use tonic::{Request, Status};

use super::{
    Service,
    call::{Call, of_lease},
    read::caught_up,
    status, validate,
};
use crate::{
    api::access::{Permissions, Verb},
    replica::{
        endings::LeaseUse,
        history::{Reader, RecordedHold},
        why::{self, Next, Question, together},
    },
};

/// The number of holds that the lease table keeps for each lease.
const RECENT_HOLDS: usize = 8;
/// The greatest number of holds that one call examines in a time range.
const MAX_EXAMINED: usize = 20_000;
const MAX_GROUPS: usize = 10;
/// The difference between the wall clocks of two Raft leaders that a search by time allows for.
const CLOCK_SKEW_MS: u64 = 10_000;

pub(super) async fn history(
    service: &Service,
    request: Request<v1::HistoryRequest>,
) -> Result<v1::HistoryResponse, Status> {
    let Call { request, timeout, .. } = service.begin(request)?;
    let (key, limit) = validate::history(request)?;
    caught_up(service, 0, false, timeout).await?;
    let known = known_holds(service, &key, limit).await.ok_or_else(|| not_found(&key))?;
    let holds = known.to_wire(service.now());
    Ok(v1::HistoryResponse { header: service.headers.at(known.revision), holds, complete_since: known.complete_since })
}

fn not_found(key: &LeaseKey) -> Status {
    status::not_found(&format!("{}/{}", key.namespace, key.name))
}

/// Consecutive holds of a lease, newest first, as this replica knows them at one revision.
pub(in crate::api) struct KnownHolds {
    pub(in crate::api) holds: Vec<RecordedHold>,
    usage: LeaseUse,
    /// No hold that ended after this revision is missing from the history.
    complete_since: u64,
    /// The token from which on the lease table has every hold.
    recent_since: u64,
    revision: u64,
}

impl KnownHolds {
    /// Returns the holds with complete endings.
    fn to_wire(&self, now: UnixMillis) -> Vec<v1::Hold> {
        let mut later = None;
        let convert = |recorded| {
            let is_recent = RecordedHold::token(recorded) >= self.recent_since;
            let next = next_after(recorded, later.replace(recorded), if is_recent { 0 } else { self.complete_since });
            let mut hold = recorded.to_wire();
            why::complete(&mut hold, &next, now);
            hold
        };
        self.holds.iter().map(convert).collect()
    }

    fn omit_unused_grants(&mut self) {
        let unused = why::unused_grants(&Vec::from_iter(self.holds.iter().map(RecordedHold::to_wire)), self.usage);
        self.holds.retain(|hold| !unused.contains(&hold.token()));
    }
}

/// Tells what came after a hold, given the next one that is known.
fn next_after(ended: &RecordedHold, later: Option<&RecordedHold>, complete_since: u64) -> Next {
    let is_handover = later.is_some_and(|later| later.token() == ended.hold.end_revision);
    match later {
        _ if ended.hold.end_revision < complete_since && !is_handover => Next::Unknown,
        Some(later) => Next::Holder { name: later.hold.holder.to_string(), acquired: later.hold.acquire_time },
        None => Next::Nobody,
    }
}

/// Returns the newest holds of a lease, or `None` if it neither exists nor has a history.
pub(in crate::api) async fn known_holds(service: &Service, key: &LeaseKey, limit: usize) -> Option<KnownHolds> {
    find_holds(service, key, limit, move |reader, key, revision| reader.holds_until(key, revision, limit)).await
}

/// Combines the holds that the lease table remembers with those that `search` finds in the history.
async fn find_holds(
    service: &Service,
    key: &LeaseKey,
    limit: usize,
    search: impl FnOnce(&mut Reader<'_>, &LeaseKey, u64) -> anyhow::Result<Vec<RecordedHold>> + Send + 'static,
) -> Option<KnownHolds> {
    let (mut holds, lease, revision) = {
        let table = service.parts.applied_state.table.read();
        (recent_holds(&table, key), table.get(key), table.revision())
    };
    let recent_since = holds.last().map_or(u64::MAX, RecordedHold::token);
    let mut complete_since = match (&lease, holds.last()) {
        (None, _) => revision,
        (Some(_), Some(oldest)) if holds.len() == RECENT_HOLDS => oldest.hold.end_revision,
        (Some(lease), _) => lease.create_revision,
    };
    if let Some(history) = &service.parts.history {
        let key = key.clone();
        match history.read(move |reader| Ok((search(reader, &key, revision)?, reader.complete_since))).await {
            Ok((recorded, since)) => {
                complete_since = since;
                // Both stores answer as of that revision, whatever is applied in between.
                merge(&mut holds, recorded.into_iter().filter(|recorded| recorded.hold.end_revision <= revision));
            }
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot read the history: returned only the last few holders of the lease"
            ),
        }
    }
    holds.truncate(limit);
    let usage = lease.as_ref().map_or_else(|| LeaseUse::of_namespace(&key.namespace), |lease| LeaseUse::of(lease));
    (!holds.is_empty() || lease.is_some()).then_some(KnownHolds {
        holds,
        usage,
        complete_since,
        recent_since,
        revision,
    })
}

/// Adds recorded holds to the recent ones. Only the table knows the last holds from before a snapshot or a restore, and
/// only the history knows how a hold ended.
fn merge(holds: &mut Vec<RecordedHold>, recorded: impl Iterator<Item = RecordedHold>) {
    let recent = holds.len();
    for recorded in recorded {
        match holds[..recent].iter_mut().find(|known| known.token() == recorded.token()) {
            Some(known) => known.ending = recorded.ending,
            None => holds.push(recorded),
        }
    }
    holds.sort_by_key(|hold| std::cmp::Reverse(hold.token()));
}

/// Returns the holds that the table remembers of a lease, newest first.
pub(super) fn recent_holds(table: &LeaseTable, key: &LeaseKey) -> Vec<RecordedHold> {
    let with_facts = |hold: tenure_lease::Hold| RecordedHold {
        facts: table.hold_facts(key, hold.token),
        note: table.hold_note(key, hold.token),
        hold,
        ending: None,
    };
    table.recent_holds(key).into_iter().map(with_facts).collect()
}

pub(super) async fn explain(
    service: &Service,
    request: Request<v1::ExplainRequest>,
) -> Result<v1::ExplainResponse, Status> {
    let Call { request, timeout, permissions, .. } = service.begin(request)?;
    let (key, at) = validate::explain(request)?;
    caught_up(service, 0, false, timeout).await?;
    let around = move |reader: &mut Reader<'_>, key: &LeaseKey, revision| {
        let Some(at) = at else { return reader.holds_until(key, revision, RECENT_HOLDS) };
        let then = reader.revision_at(at)?;
        let mut holds = reader.holds_until(key, then, RECENT_HOLDS)?;
        // The later ones only tell who followed the first.
        holds.extend(reader.holds_after(key, then, RECENT_HOLDS)?);
        Ok(holds)
    };
    let wait = at.is_none().then(|| awaited(&service.parts.applied_state.table.read(), &key)).flatten();
    let wait = wait.map(|awaited| why::explain_wait(&key, &awaited));
    let Some(mut known) = find_holds(service, &key, usize::MAX, around).await else {
        let known = wait.ok_or_else(|| not_found(&key))?;
        let sentences = vec![known.clone()];
        return Ok(v1::ExplainResponse { header: service.header(), sentences, known, ..Default::default() });
    };
    known.omit_unused_grants();
    let holds = known.to_wire(service.now());
    let chosen = why::choose(&holds, at);
    let together = match chosen {
        Some(hold) => ended_with(service, &permissions, hold, timeout).await,
        None => None,
    };
    let mut explanation = why::explain(question(service, &key, &known, at), chosen.or(holds.first()).cloned());
    // The present state matters more than the last change.
    explanation.sentences.splice(..0, wait);
    Ok(v1::ExplainResponse { header: service.headers.at(known.revision), together, ..explanation })
}

/// Returns the holder for which a lease waits, if it was revoked or deleted, or its cluster was restored.
fn awaited(table: &LeaseTable, key: &LeaseKey) -> Option<why::Awaited> {
    let Some(lease) = table.get(key).filter(|lease| lease.holder.is_some()) else {
        return Some(why::Awaited { holder: None, left_ms: table.former_holder_left_ms(key)? });
    };
    let holder = lease.holder.as_deref().filter(|holder| *holder != tenure_lease::QUARANTINE_HOLDER);
    let left_ms = lease.deadline?.remaining_at(table.clock());
    lease.standing().is_revoked.then(|| why::Awaited { holder: holder.map(str::to_owned), left_ms })
}

/// Explains each of the holds that has ended, newest first.
pub(in crate::api) fn explain_all(
    service: &Service,
    key: &LeaseKey,
    mut known: KnownHolds,
) -> Vec<v1::ExplainResponse> {
    known.omit_unused_grants();
    let question = question(service, key, &known, None);
    let ended = known.to_wire(question.now).into_iter().filter(|hold| hold.ending.is_some());
    ended.map(|hold| why::explain(question, Some(hold))).collect()
}

fn question<'a>(service: &Service, key: &'a LeaseKey, known: &KnownHolds, at: Option<UnixMillis>) -> Question<'a> {
    Question { key, usage: known.usage, at, now: service.now() }
}

/// Returns the group of leases that ended with a hold, among those whose history the caller may read.
async fn ended_with(
    service: &Service,
    permissions: &Permissions,
    hold: &v1::Hold,
    timeout: Duration,
) -> Option<v1::EndedTogether> {
    let end_ms = why::end_ms(hold);
    let range = EndedQuery {
        scope: Scope::All,
        since: UnixMillis(end_ms.saturating_sub(together::MAX_SPAN_MS)),
        until: Some(UnixMillis(end_ms.saturating_add(together::MAX_SPAN_MS))),
        page_size: 0,
        resume_at: None,
    };
    // The explanation is useful without the group.
    let mut found = scan(service, range, timeout).await.ok()?;
    found.examined.retain(|ended| permissions.allow(&of_lease(Verb::History, &ended.namespace, &ended.name)));
    together::group_of(&found.examined, hold.token, service.now())
}

/// A checked `ListEnded` request.
pub(super) struct EndedQuery {
    pub(super) scope: Scope,
    pub(super) since: UnixMillis,
    pub(super) until: Option<UnixMillis>,
    pub(super) page_size: usize,
    /// The revision at which a later page starts.
    pub(super) resume_at: Option<u64>,
}

pub(super) async fn list_ended(
    service: &Service,
    request: Request<v1::ListEndedRequest>,
) -> Result<v1::ListEndedResponse, Status> {
    let Call { request, timeout, .. } = service.begin(request)?;
    let query = validate::list_ended(request)?;
    caught_up(service, 0, false, timeout).await?;
    let is_first_page = query.resume_at.is_none();
    let found = scan(service, query, timeout).await?;
    let now = service.now();
    let mut groups = if is_first_page { together::groups(&found.examined, now) } else { Vec::new() };
    groups.truncate(MAX_GROUPS);

    let table = service.parts.applied_state.table.read();
    let convert = |Listed { key, ended, later }| {
        // The table knows the current holder, and the last holders from before a gap in the history.
        let recent = recent_holds(&table, &key);
        let next = match recent.iter().position(|hold| hold.token() == ended.token()) {
            Some(at) => next_after(&ended, recent[..at].last(), 0),
            None => next_after(&ended, later.as_ref().or(recent.last()), found.complete_since),
        };
        ended_to_wire(&key, &ended, &next, now)
    };
    Ok(v1::ListEndedResponse {
        header: service.headers.at(table.revision()),
        holds: found.page.into_iter().map(convert).collect(),
        next_page_token: found.resume_at.map(|revision| revision.to_string()).unwrap_or_default(),
        together: groups,
        incomplete: found.is_incomplete,
    })
}

fn ended_to_wire(key: &LeaseKey, ended: &RecordedHold, next: &Next, now: UnixMillis) -> v1::EndedHold {
    let mut hold = ended.to_wire();
    why::complete(&mut hold, next, now);
    v1::EndedHold { namespace: key.namespace.to_string(), name: key.name.to_string(), hold: Some(hold) }
}

/// A hold on a page, and the next one of its lease that has ended.
struct Listed {
    key: LeaseKey,
    ended: RecordedHold,
    later: Option<RecordedHold>,
}

#[derive(Default)]
struct Found {
    page: Vec<Listed>,
    /// On the first page, every matching hold that was examined.
    examined: Vec<v1::EndedHold>,
    resume_at: Option<u64>,
    complete_since: u64,
    is_incomplete: bool,
}

async fn scan(service: &Service, query: EndedQuery, timeout: Duration) -> Result<Found, Status> {
    let Some(history) = &service.parts.history else {
        let text = "this replica keeps no history, because its configuration has history = false";
        return Err(status::HISTORY_DISABLED.status(text));
    };
    let scanning = history.scan(move |reader| scan_range(reader, &query));
    match tokio::time::timeout(timeout, scanning).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => {
            tracing::warn!(error = format!("{error:#}"), "cannot read the history");
            Err(status::HISTORY_UNAVAILABLE.status("this replica cannot read its history; its log says why"))
        }
        Err(_) => Err(status::HISTORY_UNAVAILABLE.status(format!("the history did not respond within {timeout:?}"))),
    }
}

/// Runs on the history's thread.
fn scan_range(reader: &mut Reader<'_>, query: &EndedQuery) -> anyhow::Result<Found> {
    let start = match (query.resume_at, query.until) {
        (Some(revision), _) => revision,
        (None, Some(until)) => reader.revision_at(UnixMillis(until.0.saturating_add(CLOCK_SKEW_MS)))?,
        (None, None) => u64::MAX,
    };
    let mut found = Found { complete_since: reader.complete_since, ..Found::default() };
    found.is_incomplete = reader.complete_since > reader.revision_at(query.since)?;
    let mut remaining = MAX_EXAMINED;
    reader.visit_until(start, |key, ended| {
        let end_time = ended.hold.end_time.unwrap_or_default();
        if end_time.0.saturating_add(CLOCK_SKEW_MS) < query.since.0 {
            return ControlFlow::Break(());
        }
        if remaining == 0 {
            found.resume_at.get_or_insert(ended.hold.end_revision);
            return ControlFlow::Break(());
        }
        remaining -= 1;
        let is_in_range = end_time >= query.since && query.until.is_none_or(|until| end_time <= until);
        if !is_in_range || !query.scope.contains(&key.namespace) {
            return ControlFlow::Continue(());
        }
        // The first page reads on when it is full, so that its groups cover more than it shows.
        if query.resume_at.is_none() {
            found.examined.push(ended_to_wire(&key, &ended, &Next::Unknown, end_time));
        }
        if found.page.len() < query.page_size {
            found.page.push(Listed { key, ended, later: None });
            return ControlFlow::Continue(());
        }
        found.resume_at.get_or_insert(ended.hold.end_revision);
        if query.resume_at.is_none() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    for listed in &mut found.page {
        listed.later = reader.holds_after(&listed.key, listed.ended.hold.end_revision, 1)?.pop();
    }
    Ok(found)
}
