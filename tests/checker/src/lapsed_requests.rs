//! Knows when G9 ends: five minutes after its hold, the cluster may take a repeated request for a new one. Such repeats
//! get a request id of their own, so that every property judges them as a new request.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
};

use crate::{
    history::{Call, ChangeKind, EndReason, History, HistoryEvent, Outcome, ReleaseOutcome, Return},
    joined_history::parent,
};

/// The shortest true length of a millisecond of the cluster, whose clock may run 1 % fast.
const NANOS_PER_CLUSTER_MS: u64 = 990_000;
/// The five minutes of G9.
const REMEMBERED_FOR: u64 = 300_000 * NANOS_PER_CLUSTER_MS;

/// The attempts of a request that the cluster must take for one. A request that never lapses has one generation.
struct Generation {
    /// The tokens with which the attempts were answered.
    tokens: Vec<u64>,
    /// A time at which the hold had not ended yet.
    held_at: u64,
}

/// Returns the history with those request ids. Its records must be in order.
pub(crate) fn rename(history: &History) -> Cow<'_, History> {
    let answers = answers(history);
    let last_held = last_held(history, &answers);
    let mut requests: HashMap<(&str, &str, &str), Vec<Generation>> = HashMap::new();
    let mut renamed = Cow::Borrowed(history);
    for (index, record) in history.records.iter().enumerate() {
        let HistoryEvent::Invoke(invoke) = &record.event else { continue };
        let number = match &invoke.call {
            Call::Acquire { lease, holder, request_id, .. } if !request_id.is_empty() => {
                let generations = requests.entry((parent(lease), holder, request_id)).or_default();
                generation_of(generations, record.at, answers.get(&invoke.op).copied(), &last_held)
            }
            Call::Release { lease, holder, request_id, .. } => {
                requests.get(&(parent(lease), holder, request_id)).map_or(0, |generations| generations.len() - 1)
            }
            _ => 0,
        };
        if number > 0
            && let HistoryEvent::Invoke(invoke) = &mut renamed.to_mut().records[index].event
            && let Call::Acquire { request_id, .. } | Call::Release { request_id, .. } = &mut invoke.call
        {
            *request_id = format!("{request_id} (generation {number})");
        }
    }
    renamed
}

/// Returns the number of the generation to which an attempt belongs, and begins a new one if the last has lapsed.
fn generation_of(
    generations: &mut Vec<Generation>,
    sent: u64,
    answer: Option<(u64, &Outcome)>,
    last_held: &HashMap<u64, u64>,
) -> usize {
    let token = match answer {
        Some((_, Outcome::Granted { lease, .. })) => lease.token,
        Some((_, Outcome::Ended { token, .. })) => *token,
        _ => 0,
    };
    // The cluster may remember a request for longer than it has promised. Its answer then names the old hold, or says
    // that the request is too old to tell.
    let is_too_old = matches!(answer, Some((_, Outcome::Ended { token: 0, reason: EndReason::UnknownToken })));
    let is_remembered = |old: &Generation| old.tokens.contains(&token) || (is_too_old && !old.tokens.is_empty());
    if let Some(number) = generations.iter().rposition(is_remembered) {
        return number;
    }
    let taken_up = answer.map_or(sent, |(taken_up, _)| taken_up);
    let has_lapsed = |last: &Generation| !last.tokens.is_empty() && taken_up >= last.held_at + REMEMBERED_FOR;
    if generations.last().is_none_or(has_lapsed) {
        generations.push(Generation { tokens: Vec::new(), held_at: sent });
    }
    let number = generations.len() - 1;
    if token > 0 {
        let generation = &mut generations[number];
        generation.tokens.push(token);
        generation.held_at = generation.held_at.max(last_held.get(&token).copied().unwrap_or(0));
    }
    number
}

/// Returns the outcome of each operation, and the time by which the cluster had taken the operation up. For one that
/// waits, that is the time at which it was queued.
fn answers(history: &History) -> HashMap<u64, (u64, &Outcome)> {
    let mut queued = HashMap::new();
    let mut answers = HashMap::new();
    for record in &history.records {
        match &record.event {
            HistoryEvent::Queued { op, .. } => {
                queued.entry(*op).or_insert(record.at);
            }
            HistoryEvent::Return(answer) => {
                let taken_up = queued.get(&answer.op).copied().unwrap_or(record.at);
                answers.insert(answer.op, (taken_up, &answer.outcome));
            }
            _ => {}
        }
    }
    answers
}

/// Returns for each token the latest time at which its hold cannot have ended yet.
fn last_held(history: &History, answers: &HashMap<u64, (u64, &Outcome)>) -> HashMap<u64, u64> {
    let expired: HashSet<u64> = history.records.iter().filter_map(|record| expired_token(&record.event)).collect();
    let mut last_held = HashMap::new();
    for record in &history.records {
        let HistoryEvent::Invoke(invoke) = &record.event else { continue };
        let (token, promised_ms) = match (&invoke.call, answers.get(&invoke.op).map(|(_, outcome)| *outcome)) {
            (Call::Acquire { duration_ms, .. }, Some(Outcome::Granted { lease, must_renew, valid_for_ms, .. })) => {
                (lease.token, if *must_renew { *valid_for_ms } else { *duration_ms })
            }
            (Call::Renew { token, .. }, Some(Outcome::Renewed { duration_ms, .. })) => (*token, *duration_ms),
            (Call::Release { token, .. }, Some(Outcome::Released { did: ReleaseOutcome::Released, .. })) => (*token, 0),
            _ => continue,
        };
        // A hold that has expired has lasted for all that was promised. Any other may have ended right after the call.
        let lasted = if expired.contains(&token) { promised_ms * NANOS_PER_CLUSTER_MS } else { 0 };
        let held = last_held.entry(token).or_default();
        *held = (record.at + lasted).max(*held);
    }
    last_held
}

fn expired_token(event: &HistoryEvent) -> Option<u64> {
    match event {
        HistoryEvent::Committed(committed) if committed.change.kind == ChangeKind::Expired => {
            Some(committed.change.token)
        }
        HistoryEvent::Return(Return { outcome: Outcome::Ended { token, reason: EndReason::Expired }, .. }) => {
            Some(*token)
        }
        _ => None,
    }
}
