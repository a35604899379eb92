//! **P23. Only the requests of a dead process are abandoned, and they hold nothing afterwards.**
//!
//! P3, P6 and P9 accept the early expiry of a hold whose request was abandoned. That is safe only if the holder has
//! stopped, so its process must have died before the call was sent. The call itself ends no belief.
//!
//! A guard that takes a broken connection for a death would break it. So would a server that acknowledges the call
//! and leaves the hold, or the shards of a worker, to run out.

use std::collections::HashMap;

use crate::{
    findings::{Findings, Property},
    history::{Call, Outcome, ReleaseOutcome, RequestName},
    joined_history::{JoinedHistory, Op},
    text,
};

pub(super) const PROPERTY: Property = Property {
    id: "P23",
    claim: "Only the requests of a dead process are abandoned, and they hold nothing afterwards.",
    check,
};

/// The number of shards that one call ends at most.
const MAX_SHARDS: usize = 4_096;

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut believed_until: HashMap<u64, u64> = HashMap::new();
    for interval in &history.beliefs {
        let until = believed_until.entry(interval.belief.token).or_default();
        *until = interval.to.max(*until);
    }
    let deaths = &history.deaths;
    for op in &history.ops {
        let Call::Abandon(request) = &op.invoke.call else { continue };
        let died = deaths.registered.get(&request.parts()).and_then(|(_, process)| deaths.died.get(process));
        findings.check(died.is_some_and(|died| *died <= op.sent), op.sent, &request.lease, || {
            format!("A request was abandoned although its process had not died ({}).", history.describe(op))
        });
        for token in deaths.tokens_of(request.parts()) {
            let Some(until) = believed_until.get(token) else { continue };
            findings.check(*until <= op.sent, op.sent, &request.lease, || {
                format!(
                    "{} acted with token {token} until {}, although its request was abandoned ({}).",
                    request.holder,
                    history.time(*until),
                    history.describe(op)
                )
            });
        }
        holds_nothing(history, findings, op, request);
    }
}

/// Checks that the grants of a request were over when its Abandon was answered.
fn holds_nothing(history: &JoinedHistory<'_>, findings: &mut Findings, op: &Op<'_>, request: &RequestName) {
    let Some(Outcome::Released { did, .. }) = op.outcome else { return };
    let tokens = history.deaths.tokens_of(request.parts());
    let must_be_over = if history.sharing.is_worker(&request.lease, &request.holder) {
        // The shards of a worker that had already lost its place run out.
        *did == ReleaseOutcome::Released && tokens.len() <= MAX_SHARDS
    } else {
        // A reclaim that was never renewed stays.
        *did != ReleaseOutcome::NotHolder
    };
    if !must_be_over {
        return;
    }
    let joined = place_of_worker(history, op, request);
    // The shards that a worker has received before it last joined run out too.
    for token in tokens.iter().filter(|token| joined.is_none_or(|place| **token > place)) {
        let Some((_, grant)) = history.witness.change(*token) else { continue };
        let lease = grant.change.lease.as_str();
        if !history.witness.covers_until(lease, op.answered) {
            continue;
        }
        // A witness that comes from a watch has no lease clock, and knows a change only some time after its commit.
        let latest = if grant.clock_ms.is_some() { op.answered } else { u64::MAX };
        let ended = history.holds.get(lease).and_then(|holds| holds.get(token)?.ended_before);
        findings.check(ended.is_some_and(|ended| ended <= latest), op.answered, lease, || {
            let hold = text::hold(lease, &request.holder, *token);
            format!("The {hold} went on after its request was abandoned ({}).", history.describe(op))
        });
    }
}

/// Returns the oldest place that a worker of this name had when the call was sent.
fn place_of_worker(history: &JoinedHistory<'_>, op: &Op<'_>, request: &RequestName) -> Option<u64> {
    let (_, queue) =
        history.sharing.queues.iter().rfind(|(at, queue)| *at <= op.sent && queue.lease == request.lease)?;
    let places = queue.waiters.iter().filter(|place| place.holder == request.holder).map(|place| place.waiter);
    places.min().filter(|_| history.sharing.is_worker(&request.lease, &request.holder))
}

#[cfg(test)]
mod tests {
    use crate::{
        History,
        history::{Belief, Call, ChangeKind, EndReason, HistoryEvent, Outcome, ReleaseOutcome, RequestName},
        history_builder::{HistoryBuilder, LEASE, MS, change, ended, of_sublease, place, state, worker},
        judge,
    };

    fn request(id: &str) -> RequestName {
        RequestName { lease: LEASE.into(), holder: "a".into(), request_id: id.into() }
    }

    /// These methods describe processes of the holder `a`. Each has one request, whose id is the name of the process.
    impl HistoryBuilder {
        fn registers(&mut self, at: u64, id: &str) -> &mut Self {
            self.at(at, HistoryEvent::Registered { process: id.into(), request: request(id) })
        }

        fn acquires(&mut self, at: u64, id: &str, token: u64) -> &mut Self {
            let call = Call::Acquire {
                lease: LEASE.into(),
                holder: "a".into(),
                request_id: id.into(),
                duration_ms: 1000,
                wait_ms: None,
                reclaim: false,
            };
            let granted =
                Outcome::Granted { lease: state("a", token), must_renew: false, valid_for_ms: 0, revision: 0 };
            self.registers(at, id).op(at, at + 5, id, call, granted);
            self.stamped(at + 2, at + 2, change(ChangeKind::Acquired, token, "a", token))
        }

        fn is_offered(&mut self, at: u64, id: &str, number: u32, token: u64) -> &mut Self {
            let mut grant = of_sublease(number, change(ChangeKind::Acquired, token, "a", token));
            grant.create_revision = token;
            self.stamped(at, at, grant).at(at + 1, HistoryEvent::Offered { request: request(id), token })
        }

        /// Begins a belief that has the number of its token, and lasts for 900 ms unless something ends it.
        fn believes(&mut self, at: u64, lease: &str, holder: &str, token: u64) -> &mut Self {
            let deadline = (at + 900) * MS;
            let belief = Belief { belief: token, lease: lease.into(), holder: holder.into(), token, deadline };
            self.at(at, HistoryEvent::Believe(belief))
        }

        fn dies(&mut self, at: u64, id: &str, beliefs: &[u64]) -> &mut Self {
            self.at(at, HistoryEvent::Died { process: id.into(), beliefs: beliefs.into() })
        }

        fn abandons(&mut self, at: u64, request: RequestName, did: ReleaseOutcome) -> &mut Self {
            let outcome = Outcome::Released { did, lease: None, revision: 0 };
            self.op(at, at + 10, "guard", Call::Abandon(request), outcome)
        }

        fn expires(&mut self, at: u64, revision: u64, token: u64) -> &mut Self {
            self.stamped(at, at, ended(ChangeKind::Expired, revision, "", token, "a", EndReason::Expired))
        }

        fn shard_expires(&mut self, at: u64, revision: u64, number: u32, token: u64) -> &mut Self {
            let mut end = of_sublease(number, ended(ChangeKind::Expired, revision, "", token, "a", EndReason::Expired));
            end.create_revision = token;
            self.stamped(at, at, end)
        }

        /// Returns the properties that the history violates.
        fn violated(&mut self) -> Vec<&'static str> {
            let report = judge(&History::sorted(self.witness(2000, 100).records.clone()));
            report.lines.iter().filter(|line| line.findings.violated > 0).map(|line| line.id).collect()
        }
    }

    const NONE: [&str; 0] = [];

    fn holding() -> HistoryBuilder {
        let mut history = HistoryBuilder::default();
        history.acquires(0, "first", 1).believes(5, LEASE, "a", 1);
        history
    }

    fn dead() -> HistoryBuilder {
        let mut history = holding();
        history.dies(100, "first", &[1]);
        history
    }

    /// Ends the first hold at 115 ms, and lets `b` act from 130 ms on.
    fn hand_over(history: &mut HistoryBuilder) -> &mut HistoryBuilder {
        history.expires(115, 2, 1).stamped(125, 125, change(ChangeKind::Acquired, 3, "b", 3));
        history.granted(120, 130, "b", 3).believes(130, LEASE, "b", 3)
    }

    #[test]
    fn early_expiry_after_a_death_and_its_abandon_is_accepted() {
        let mut history = dead();
        hand_over(history.abandons(110, request("first"), ReleaseOutcome::Released));
        history.abandons(300, request("first"), ReleaseOutcome::AlreadyReleased);
        assert_eq!(history.violated(), NONE);
        for id in ["P1", "P3", "P6.search", "P9", "P23"] {
            history.passes(id);
        }
        let unknown = Outcome::Unknown { error: "timeout".into() };
        assert_eq!(hand_over(dead().op(110, 112, "guard", Call::Abandon(request("first")), unknown)).violated(), NONE);
    }

    #[test]
    fn early_expiry_needs_an_earlier_abandon_of_that_request() {
        const EARLY: [&str; 3] = ["P3", "P6.search", "P9"];
        assert_eq!(hand_over(&mut dead()).violated(), EARLY);
        assert_eq!(
            hand_over(dead().abandons(140, request("first"), ReleaseOutcome::AlreadyReleased)).violated(),
            EARLY
        );
        let refused = Outcome::Refused { reason: "too old".into() };
        assert_eq!(hand_over(dead().op(110, 112, "guard", Call::Abandon(request("first")), refused)).violated(), EARLY);
        for other in [
            request("second"),
            RequestName { holder: "c".into(), ..request("first") },
            RequestName { lease: "n/other".into(), ..request("first") },
        ] {
            let mut history = dead();
            history.at(50, HistoryEvent::Registered { process: "first".into(), request: other.clone() });
            assert_eq!(hand_over(history.abandons(110, other, ReleaseOutcome::Barred)).violated(), EARLY);
        }
    }

    #[test]
    fn abandon_excuses_no_other_end_than_an_expiry() {
        let mut history = dead();
        history.abandons(110, request("first"), ReleaseOutcome::Released);
        history.stamped(115, 115, ended(ChangeKind::Released, 2, "", 1, "a", EndReason::Released));
        assert_eq!(history.violated(), ["P3", "P5"]);
    }

    #[test]
    fn abandon_of_a_living_believer_is_found_and_ends_no_belief() {
        let abandoned = |mut history: HistoryBuilder| {
            hand_over(history.abandons(110, request("first"), ReleaseOutcome::Released)).violated()
        };
        assert_eq!(abandoned(holding()), ["P1", "P3", "P23"]);
        let mut dies_later = holding();
        dies_later.dies(112, "first", &[1]);
        assert_eq!(abandoned(dies_later), ["P23"]);
        let mut outlives_its_process = holding();
        outlives_its_process.dies(100, "first", &[]);
        assert_eq!(abandoned(outlives_its_process), ["P1", "P3", "P23"]);
    }

    #[test]
    fn late_abandon_must_spare_the_restarted_process() {
        let restarted = || {
            let mut history = dead();
            history.abandons(110, request("first"), ReleaseOutcome::Released).expires(115, 2, 1);
            history.acquires(200, "second", 3).believes(205, LEASE, "a", 3);
            history.abandons(300, request("first"), ReleaseOutcome::AlreadyReleased);
            history
        };
        assert_eq!(restarted().violated(), NONE);
        assert_eq!(restarted().expires(305, 4, 3).violated(), ["P3", "P9"]);
    }

    #[test]
    fn grant_that_nobody_received_may_belong_to_a_request_that_was_registered_before_it() {
        let registered_at = |at| {
            let mut history = HistoryBuilder::default();
            history.registers(at, "first").stamped(10, 10, change(ChangeKind::Acquired, 1, "a", 1));
            history.dies(30, "first", &[]).abandons(110, request("first"), ReleaseOutcome::Released).expires(115, 2, 1);
            history
        };
        assert_eq!(registered_at(0).violated(), NONE);
        assert_eq!(registered_at(20).violated(), ["P9"]);
        assert_eq!(registered_at(0).believes(15, LEASE, "a", 1).violated(), ["P3", "P9"]);
    }

    #[test]
    fn hold_that_outlasts_its_abandon_is_found() {
        assert_eq!(dead().abandons(110, request("first"), ReleaseOutcome::Released).violated(), ["P23"]);
        assert_eq!(dead().abandons(110, request("first"), ReleaseOutcome::NotHolder).violated(), NONE);
    }

    #[test]
    fn dead_worker_loses_its_own_shards_and_not_those_of_its_namesake() {
        let abandoned = || {
            let mut history = HistoryBuilder::default();
            history.terms("a", worker(2)).placeholder(1).registers(0, "living").registers(5, "dead");
            history.is_offered(10, "living", 0, 2).believes(15, "n/l:0", "a", 2);
            history.is_offered(20, "dead", 1, 4).believes(25, "n/l:1", "a", 4).dies(100, "dead", &[4]);
            history.abandons(110, request("dead"), ReleaseOutcome::Released);
            history
        };
        assert_eq!(abandoned().shard_expires(115, 5, 1, 4).violated(), NONE);
        assert_eq!(abandoned().shard_expires(115, 5, 1, 4).shard_expires(115, 6, 0, 2).violated(), ["P3", "P9"]);
        assert_eq!(abandoned().violated(), ["P23"]);
        let has_p23 = |at| abandoned().queue(30, at - 1, at, &[place(at, "a")]).violated().contains(&"P23");
        assert!(has_p23(3) && !has_p23(5), "only a shard from before the last join may run out");
    }
}
