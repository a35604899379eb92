//! Knows when G9 ends: five minutes after its hold, the cluster may take a repeated request for a new one. Such repeats
//! get a request id of their own, so that every property judges them as a new request.

use std::{borrow::Cow, collections::HashMap};

use crate::{
    history::{Call, EndReason, History, HistoryEvent, Outcome, ReleaseOutcome},
    joined_history::parent,
};

/// The five minutes of G9 in nanoseconds, less the 1 % by which the clock of the cluster may run fast.
const REMEMBERED_FOR: u64 = 297_000_000_000;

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
    let decided_by = answer.map_or(sent, |(answered, _)| answered);
    let has_lapsed = |last: &Generation| !last.tokens.is_empty() && decided_by >= last.held_at + REMEMBERED_FOR;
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

/// Returns the time and the outcome of each answer, by operation.
fn answers(history: &History) -> HashMap<u64, (u64, &Outcome)> {
    let answers = history.records.iter().filter_map(|record| match &record.event {
        HistoryEvent::Return(answer) => Some((answer.op, (record.at, &answer.outcome))),
        _ => None,
    });
    answers.collect()
}

/// Returns for each token the time at which the last call was sent that found its hold alive.
fn last_held(history: &History, answers: &HashMap<u64, (u64, &Outcome)>) -> HashMap<u64, u64> {
    let mut last_held = HashMap::new();
    for record in &history.records {
        let HistoryEvent::Invoke(invoke) = &record.event else { continue };
        let token = match (&invoke.call, answers.get(&invoke.op).map(|(_, outcome)| *outcome)) {
            (Call::Acquire { .. }, Some(Outcome::Granted { lease, .. })) => lease.token,
            (Call::Renew { token, .. }, Some(Outcome::Renewed { .. }))
            | (Call::Release { token, .. }, Some(Outcome::Released { did: ReleaseOutcome::Released, .. })) => *token,
            _ => continue,
        };
        last_held.insert(token, record.at);
    }
    last_held
}
