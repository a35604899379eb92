//! The invariants of the table, which tests check after every entry. The check visits everything.

use super::{
    LeaseTable, Presence,
    index::{groups::Group, slots::Mark},
    requests::NamespaceKey,
    subleases::Subleases,
    timers::{Kind, Timer},
};
use crate::{LeaseTime, WaiterId};

impl LeaseTable {
    /// Sets the largest numbers of ended holds and of bars to remember, so that tests can reach them. They are not part
    /// of a snapshot.
    #[doc(hidden)]
    pub const fn set_ended_capacity(&mut self, holds: usize, bars: usize) {
        self.ended.set_capacity(holds, bars);
    }

    /// Sets the largest number of holds of numbered requests to remember one by one, so that tests can reach it. It is
    /// not part of a snapshot.
    #[doc(hidden)]
    pub const fn set_numbered_capacity(&mut self, holds: usize) {
        self.ended.set_numbered_capacity(holds);
    }

    /// Checks the invariants of the table. It visits every lease, so only tests call it.
    ///
    /// # Panics
    /// Panics with the name of the invariant that is broken.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        let mut timers: Vec<Timer> = Vec::new();
        let (mut held, mut waiting) = (0, 0);
        for (slot, hot, cold) in self.slots.iter() {
            let named = self.names.get(&cold.namespace).and_then(|names| names.get(&cold.name));
            assert_eq!(named, Some(&slot), "{}/{} is found by its name", cold.namespace, cold.name);
            assert!(
                hot.token <= self.counter && cold.revision <= hot.renew_revision && hot.renew_revision <= self.counter,
                "{}",
                cold.name
            );
            assert_eq!(hot.unclaimed, cold.rare().claim.is_some(), "{}", cold.name);
            assert_eq!(hot.mark == Mark::Yields, cold.rare().yield_at.is_some(), "{}", cold.name);
            assert!(hot.held || (hot.mark == Mark::Plain && *cold.rare() == cold.rare().lasting()), "{}", cold.name);
            timers.extend(self.settling_timer(slot));
            assert!(hot.held || (!hot.unclaimed && cold.numbered.is_none()), "{}", cold.name);
            if hot.is_placeholder() {
                assert_eq!(
                    self.tokens.get(hot.token, &self.slots),
                    None,
                    "nobody can use the placeholder of {}",
                    cold.name
                );
            } else if hot.held {
                held += 1;
                assert_eq!(
                    self.tokens.get(hot.token, &self.slots),
                    Some(slot),
                    "G1: the live token of {} leads to it",
                    cold.name
                );
                assert!(self.expiries.is_filed(hot.filed_at, slot), "{} is in the expiry index", cold.name);
                assert!(
                    hot.filed_at <= hot.deadline,
                    "the expiry index does not have {} after its deadline",
                    cold.name
                );
                assert!(
                    self.ended.by_token(hot.token).is_none()
                        && self.ended.by_request(NamespaceKey::of(&cold.namespace), cold.request).is_none(),
                    "{}",
                    cold.name
                );
            } else {
                assert_eq!(hot.deadline, LeaseTime(0), "{}", cold.name);
            }
            let Some(queue) = self.queues.get(&slot) else {
                timers.extend(self.retention_timer(slot));
                continue;
            };
            waiting += queue.len();
            assert!(queue.len() > 0, "no empty queues");
            let attached = queue.iter().filter(|(_, waiter)| waiter.presence == Presence::Attached).count();
            assert_eq!(attached, queue.attached(), "{}", cold.name);
            assert!(hot.held || attached == 0, "{} is free and has attached waiters", cold.name);
            for (id, waiter) in queue.iter() {
                assert_eq!(self.requests.get(&waiter.request), Some(&(*id, slot)));
                let session = self.sessions.get(&waiter.session).expect("a waiter's session is kept");
                assert_eq!(session.waiters.get(id), Some(&slot));
                assert!(
                    !(session.lapsed && waiter.presence == Presence::Attached),
                    "a lapsed session has no attached waiters"
                );
                timers.push(Timer { at: waiter.until, kind: Kind::WaitEnd, id: id.0 });
                if let Presence::Lapsed(since) | Presence::Detached(since) = waiter.presence {
                    timers.push(Timer { at: since.after(super::queue::KEEP_PLACE_MS), kind: Kind::Removal, id: id.0 });
                }
            }
        }
        assert_eq!((self.tokens.len(), self.expiries.len()), (held, held), "every token and every expiry has a hold");
        assert_eq!(self.requests.len(), waiting, "every request that waits has a waiter");
        assert_eq!(
            self.names.values().map(|names| names.len()).sum::<usize>(),
            self.slots.len(),
            "every name has a lease"
        );
        assert!(self.names.values().all(|names| !names.is_empty()));
        let mut places = 0;
        for (id, session) in &self.sessions {
            places += session.waiters.len();
            assert!(!session.lapsed || !session.waiters.is_empty(), "a lapsed session is kept only for its waiters");
            if !session.lapsed {
                timers.push(session.timer(*id));
            }
            for (waiter, slot) in &session.waiters {
                assert!(self.waiter(*slot, WaiterId(waiter.0)).is_some_and(|waiter| waiter.session == *id));
            }
        }
        assert_eq!(places, waiting);
        assert_eq!(self.yielding, self.slots.iter().filter(|(_, hot, _)| hot.mark == Mark::Yields).count());
        self.check_usage();
        self.check_subleases();
        timers.sort_unstable();
        assert!(self.timers.keys().eq(timers.iter()), "the table has exactly the timers that its state requires");
        let revisions = self.tail.events().iter().map(|event| event.revision);
        assert!(revisions.is_sorted_by(|one, next| one < next), "every change has one event");
    }

    /// Checks that placeholders and the indexes of subleases follow from the workers and the subleases that are held.
    fn check_subleases(&self) {
        let mut expected = Subleases::default();
        for (slot, hot, cold) in self.slots.iter() {
            let Some((lease, number, share)) = self.as_sublease(slot) else { continue };
            assert!(self.slots.hot(lease).is_placeholder(), "{} is held beside its lease", cold.name);
            expected.groups.entry(lease).or_default().insert(number, share);
            expected.by_request.extend((cold.rare().bid.terms.shards == 0).then_some((cold.request, slot)));
            let Some((_, owner)) = self.as_shard(slot).filter(|_| hot.mark != Mark::Yields || hot.unclaimed) else {
                continue;
            };
            expected.workers.entry(lease).or_default().change(owner, |holdings| {
                holdings.insert(slot, hot, self.is_on_trial(slot));
            });
        }
        for (slot, queue) in &self.queues {
            for (id, waiter) in queue.iter() {
                assert_eq!(
                    self.shards_in_use(*slot),
                    Some(waiter.bid.terms.shards),
                    "all agree on the number of shards"
                );
                if waiter.bid.terms.shards != 0 {
                    expected.workers.entry(*slot).or_default().change(waiter.owner(), |holdings| {
                        assert_eq!(
                            holdings.place.replace(self.place(*slot, *id, waiter)),
                            None,
                            "a worker has one place"
                        );
                    });
                }
            }
        }
        for (slot, hot, cold) in self.slots.iter() {
            let held = expected.groups.get(&slot).map_or(0, Group::len);
            assert_eq!((hot.is_placeholder() || held == 0, cold.rare().subleases), (true, held), "{}", cold.name);
        }
        for (group, troubles) in &self.troubles {
            assert_eq!(
                self.rebuilt_troubles(*group, troubles).as_ref(),
                Some(&**troubles),
                "the troubles fit their group"
            );
        }
        let watched = self.slots.iter().filter(|(.., cold)| cold.work().job.is_some() || cold.work().missed != 0);
        assert!(
            watched.map(|(slot, ..)| slot).eq(self.watched.iter().copied()),
            "all jobs and missed groups are found"
        );
        assert!(self.are_placeholders_used(), "a placeholder ends with the last sublease and the last worker");
        assert_eq!(self.placeholders, self.slots.iter().filter(|(_, hot, _)| hot.is_placeholder()).count());
        assert_eq!(self.subleases, expected, "the indexes of subleases follow from the slots");
    }
}
