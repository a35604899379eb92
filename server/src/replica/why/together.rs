//! Finds leases that ended at about the same time, and says what they have in common.

use std::{cmp::Reverse, collections::BTreeSet};

use tenure_lease::{SHARED_HOLDER, UnixMillis};
use tenure_proto::v1::{self, ending::Cause};
use tenure_text::escape::shown;

use super::{end_ms, period, unused::OutageEnds, words};
use crate::storage::wire::public::timestamp_to_wire;

const REPLICAS_NAMESPACE: &str = "tenure-system";
const MIN_LEASES: usize = 3;
/// The longest time between two endings of one group. Heartbeats that stop together expire up to 10 s apart.
const MAX_STEP_MS: u64 = 10_000;
/// The longest time from the first ending of a group to its last.
pub(crate) const MAX_SPAN_MS: u64 = 45_000;

/// Returns the groups among periods with [complete](super::complete) endings, largest first.
pub(crate) fn groups(holds: &[v1::EndedHold], now: UnixMillis) -> Vec<v1::EndedTogether> {
    let mut groups: Vec<_> = split(holds).iter().filter_map(|members| describe(members, now)).collect();
    groups.sort_by_key(|group| Reverse(group.leases));
    groups
}

/// Returns the group that the period with this token belongs to.
pub(crate) fn group_of(holds: &[v1::EndedHold], token: u64, now: UnixMillis) -> Option<v1::EndedTogether> {
    let groups = split(holds);
    describe(groups.iter().find(|members| members.iter().any(|member| member.hold.token == token))?, now)
}

#[derive(Clone, Copy)]
struct Member<'a> {
    namespace: &'a str,
    name: &'a str,
    hold: &'a v1::Hold,
    ending: &'a v1::Ending,
}

impl<'a> Member<'a> {
    /// Returns `None` for an ordinary release, which a busy lock has all the time, and for the replicas' own leases.
    fn of(ended: &'a v1::EndedHold) -> Option<Self> {
        let hold = ended.hold.as_ref().filter(|hold| hold.holder != SHARED_HOLDER)?;
        let ending = hold.ending.as_deref()?;
        let is_ordinary = matches!(ending.cause(), Cause::Released | Cause::Finished);
        let counts = !is_ordinary && ended.namespace != REPLICAS_NAMESPACE;
        counts.then_some(Self { namespace: &ended.namespace, name: &ended.name, hold, ending })
    }

    /// Returns what the members of one group have in common. Holders behind one broken link differ only in whether
    /// they have reported yet.
    fn family(&self) -> Cause {
        match self.ending.cause() {
            Cause::Paused | Cause::NoResponse | Cause::Unclaimed => Cause::Expired,
            Cause::DuplicateHolder => Cause::Reclaimed,
            cause => cause,
        }
    }
}

fn split(holds: &[v1::EndedHold]) -> Vec<Vec<Member<'_>>> {
    let mut members: Vec<_> = holds.iter().filter_map(Member::of).collect();
    let outages = OutageEnds::of(members.iter().map(|member| period(member.hold, member.ending)));
    members.retain(|member| !outages.has_missed_its_caller(period(member.hold, member.ending)));
    members.sort_by_key(|member| (member.family(), end_ms(member.hold)));
    let mut groups: Vec<Vec<Member<'_>>> = Vec::new();
    for member in members {
        let follows = |earlier: &Member<'_>, within_ms| {
            earlier.family() == member.family() && end_ms(member.hold) - end_ms(earlier.hold) <= within_ms
        };
        match groups.last_mut() {
            Some(group) if follows(&group[group.len() - 1], MAX_STEP_MS) && follows(&group[0], MAX_SPAN_MS) => {
                group.push(member);
            }
            _ => groups.push(vec![member]),
        }
    }
    groups
}

fn describe(members: &[Member<'_>], now: UnixMillis) -> Option<v1::EndedTogether> {
    let leases = members.iter().map(|member| (member.namespace, member.name)).collect::<BTreeSet<_>>().len();
    if leases < MIN_LEASES {
        return None;
    }
    let first_ms = end_ms(members.first()?.hold);
    let last_ms = end_ms(members.last()?.hold);
    let cause = common(members, |member| member.ending.cause());
    let outage = common(members, |member| member.ending.outage.as_deref()).flatten().copied();

    let mut shared = Vec::from_iter(outage.map(|outage| words::outage(&outage, now)));
    if outage.is_none() || cause != Some(Cause::NoQuorum) {
        shared.push(what_all_did(cause.unwrap_or(members[0].family())).to_owned());
    }
    let revoker = common(members, |member| member.ending.revocation.as_deref().map(words::requester)).flatten();
    shared.extend(revoker.map(|revoker| format!("the requests came from {revoker}")));
    if outage.is_none() && members.iter().all(|member| member.ending.raft_leader_changed) {
        shared.push("the Raft leader had changed since their last renewals".to_owned());
    }
    let holder = common(members, |member| &member.hold.holder);
    shared.extend(holder.map(|holder| format!("all were held by {}", shown(holder))));
    let principal = common(members, |member| &member.hold.principal).filter(|principal| !principal.is_empty());
    shared.extend(principal.map(|principal| format!("all belonged to {}", shown(principal))));

    let place = common(members, |member| member.namespace).map(|namespace| format!(" in namespace {namespace}"));
    let when = match last_ms - first_ms {
        ..1_000 => format!("at {}", words::time(first_ms, now)),
        span_ms => format!("within {} from {}", words::span(span_ms), words::time(first_ms, now)),
    };
    Some(v1::EndedTogether {
        leases: u32::try_from(leases).unwrap_or(u32::MAX),
        first_time: Some(timestamp_to_wire(UnixMillis(first_ms))),
        last_time: Some(timestamp_to_wire(UnixMillis(last_ms))),
        cause: cause.unwrap_or_default().into(),
        outage,
        summary: format!("{leases} leases{} ended together {when}: {}.", place.unwrap_or_default(), shared.join("; ")),
    })
}

/// Returns the value that all members have.
fn common<'a, T: PartialEq>(members: &[Member<'a>], value: impl Fn(&Member<'a>) -> T) -> Option<T> {
    let first = value(members.first()?);
    members.iter().all(|member| value(member) == first).then_some(first)
}

const fn what_all_did(cause: Cause) -> &'static str {
    match cause {
        Cause::Shutdown => "all holders shut down",
        Cause::Failed => "all holders reported failed work",
        Cause::Unhealthy => "all holders reported a failed health check",
        Cause::Yielded => "all holders were asked to yield",
        Cause::Paused => "all holders were paused or blocked",
        Cause::NoResponse => "all holders got no response to their renewals",
        Cause::Expired | Cause::Unclaimed => "all holders stopped renewing",
        Cause::Died => "all processes died",
        Cause::Revoked => "all were revoked",
        Cause::DuplicateHolder | Cause::Reclaimed => "all were taken over under the same holder name",
        Cause::NoQuorum => "the cluster had no quorum",
        Cause::Released | Cause::Finished | Cause::Unspecified => "all were released",
    }
}
