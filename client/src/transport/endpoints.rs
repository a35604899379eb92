//! The endpoints of the replicas, in a random order of this client, and the one that is in use.
//!
//! Any replica takes any call, so one good connection is enough; it is kept until it fails, or the client moves home.
//! Endpoints that were given to the builder are never forgotten; those that discovery has learned come and go.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tenure_names::{Names, name_in};
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use crate::{
    base::{bugs::bug, random::Random},
    transport::{
        link::{Dial, Limits, Link, checked_address},
        parking::{Parked, Parking},
    },
};

/// The shortest time in which a connection for renewals may be made. A hedged attempt does not wait for it.
const PATIENT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Endpoints {
    state: Mutex<State>,
    dial: Dial,
    limits: Limits,
    failures: Arc<Notify>,
    moves: Notify,
}

#[derive(Debug)]
struct State {
    /// The endpoints in the order in which they became known. Never empty.
    all: Vec<KnownEndpoint>,
    /// The index in `all` of the endpoint in use.
    current: usize,
    /// The number of failures so far.
    failures: u64,
    /// An open connection to another endpoint, with a guard that tells its task when it is removed.
    standby: Option<(Link, DropGuard)>,
    parking: Parking,
}

#[derive(Debug)]
struct KnownEndpoint {
    address: String,
    link: Option<Link>,
    /// The place in the order of this client.
    rank: usize,
    /// Set if the endpoint was given to the builder, and not learned.
    given: bool,
    /// Set if the servers advertise other addresses, but not this one.
    unadvertised: bool,
    /// The number of its last failure among all; 0 if it has not failed.
    last_failure: u64,
}

impl KnownEndpoint {
    fn new(address: &str, given: bool, random: &Random) -> Result<Self, String> {
        let address = checked_address(address)?.to_owned();
        Ok(Self { address, link: None, rank: random.below(usize::MAX), given, unadvertised: false, last_failure: 0 })
    }
}

fn has_other_addresses(address: &str) -> bool {
    name_in(address).is_some_and(|host| Names::shared().known(host).len() > 1)
}

impl State {
    fn position(&self, link: &Link) -> Option<usize> {
        self.all.iter().position(|known| known.address == link.address())
    }

    fn is_in_use(&self, link: &Link) -> bool {
        self.all[self.current].link.as_ref() == Some(link)
    }

    /// Returns the connection to an endpoint. If it has none, that is its standby, a spare, or else a new one.
    fn link(&mut self, at: usize) -> Link {
        if let Some(link) = &self.all[at].link {
            return link.clone();
        }
        let address = self.all[at].address.clone();
        // Behind a shared address, a spare may lead to the very replica that the client has to get away from.
        let is_shared = self.all.len() == 1 || has_other_addresses(&address);
        let open = self.take_standby(at).or_else(|| self.parking.take_spare(|its| its == address && !is_shared));
        let link = open.unwrap_or_else(|| Link::new(&address));
        self.all[at].link.insert(link).clone()
    }

    fn take_standby(&mut self, at: usize) -> Option<Link> {
        self.standby.take_if(|(link, _)| link.address() == self.all[at].address).map(|(link, _)| link)
    }

    /// Returns the key by which endpoints are tried: the one with the standby, then those that have not failed in their
    /// order, then the others in turn.
    fn order(&self, known: &KnownEndpoint) -> impl Ord + use<> {
        let has_standby = self.standby.as_ref().is_some_and(|(link, _)| link.address() == known.address);
        (!has_standby, known.last_failure, known.unadvertised, known.rank)
    }

    /// Returns the endpoint to try next.
    fn next(&self) -> usize {
        (0..self.all.len()).min_by_key(|at| self.order(&self.all[*at])).unwrap_or_default()
    }

    /// Notes that the endpoint in use works. The connections to all others close when their calls have ended.
    fn settle(&mut self) {
        self.take_standby(self.current);
        self.parking.abandon_handshakes();
        for (at, known) in self.all.iter_mut().enumerate() {
            if at == self.current {
                known.last_failure = 0;
            } else {
                known.link = None;
            }
        }
    }
}

impl Endpoints {
    /// Checks the addresses, which are `host:port`, `http://host:port` or, with TLS, `https://host:port`. Makes no
    /// connection yet.
    pub(crate) fn new(addresses: &[String], dial: Dial, limits: Limits, random: &Random) -> Result<Self, String> {
        if addresses.is_empty() {
            return Err("no endpoints: give at least one host:port".into());
        }
        let mut all: Vec<KnownEndpoint> = Vec::new();
        for address in addresses {
            let bare = address.strip_prefix("https://");
            if bare.is_some() && dial.tls.is_none() {
                return Err(format!("endpoint {address:?} uses TLS, which needs a CA certificate"));
            }
            let known = KnownEndpoint::new(bare.unwrap_or(address), true, random)?;
            if all.iter().all(|earlier| earlier.address != known.address) {
                all.push(known);
            }
        }
        let mut state = State { all, current: 0, failures: 0, standby: None, parking: Parking::default() };
        state.current = state.next();
        Ok(Self { state: Mutex::new(state), dial, limits, failures: Arc::default(), moves: Notify::new() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn len(&self) -> usize {
        self.state().all.len()
    }

    /// Returns all addresses, first those that were given to the builder.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.state().all.iter().map(|known| known.address.clone()).collect()
    }

    /// Returns all addresses in the order of this client.
    pub(crate) fn in_order(&self) -> Vec<String> {
        let state = self.state();
        let mut all: Vec<&KnownEndpoint> = state.all.iter().collect();
        all.sort_by_key(|known| (known.unadvertised, known.rank));
        all.into_iter().map(|known| known.address.clone()).collect()
    }

    pub(crate) fn current_address(&self) -> String {
        let state = self.state();
        state.all[state.current].address.clone()
    }

    /// Returns the connection in use.
    pub(crate) fn current(&self) -> Link {
        let state = &mut *self.state();
        state.link(state.current)
    }

    /// Returns the endpoints that are not in use, in the order in which a failover would try them.
    pub(crate) fn alternatives(&self) -> Vec<String> {
        let state = self.state();
        let mut others = Vec::from_iter(&state.all);
        others.remove(state.current);
        others.sort_by_key(|known| state.order(known));
        others.into_iter().map(|known| known.address.clone()).collect()
    }

    /// Prefers an open connection at the next failover. The token is cancelled when it is no standby any more.
    pub(crate) fn offer_standby(&self, link: &Link) -> CancellationToken {
        let taken = CancellationToken::new();
        self.state().standby = Some((link.clone(), taken.clone().drop_guard()));
        taken
    }

    pub(crate) fn has_standby(&self) -> bool {
        self.state().standby.is_some()
    }

    pub(crate) fn withdraw_standby(&self) {
        self.state().standby = None;
    }

    /// Returns the addresses for the attempts of a renewal: the one in use, and then the alternatives. A spare
    /// stands in for the standby that it was.
    pub(crate) fn by_preference(&self) -> Vec<String> {
        let mut others = self.alternatives();
        let state = self.state();
        others.sort_by_key(|address| state.standby.is_none() && !state.parking.has_spare(address));
        [vec![state.all[state.current].address.clone()], others].concat()
    }

    /// Returns a connection to an endpoint, which is none of those that are `busy`.
    pub(crate) fn beside(&self, address: &str, busy: &[Link]) -> Link {
        let state = &mut *self.state();
        let link = state.all.iter().position(|known| known.address == address).map(|at| state.link(at));
        link.filter(|link| !busy.contains(link)).unwrap_or_else(|| Link::new(address))
    }

    /// Parks a connection that the client has left. If it had not opened in time, a spare is used next.
    pub(crate) fn park(&self, link: &Link, why: Parked) {
        if bug!("bug_retry_reconnects") {
            // Each attempt that times out takes its connection with it, so every retry costs a handshake.
            return;
        }
        let state = &mut *self.state();
        state.parking.park(link, why);
        if why == Parked::Opening
            && !state.all[state.current].link.as_ref().is_some_and(Link::has_answered)
            && let Some(spare) = state.parking.take_spare(|_| true)
            && let Some(at) = state.position(&spare)
        {
            state.current = at;
            state.all[at].link = Some(spare);
        }
    }

    /// Closes the spares, except one to another endpoint if there is no standby.
    pub(crate) fn end_spares(&self) -> Option<Link> {
        let State { all, current, standby, parking, .. } = &mut *self.state();
        let is_other = |address: &str| all.iter().position(|it| it.address == address).is_some_and(|at| at != *current);
        let candidate = parking.take_spare(|address| standby.is_none() && is_other(address));
        while parking.take_spare(|_| true).is_some() {}
        candidate
    }

    /// Returns the channel of a connection. Must be called on a tokio runtime, as the next two must.
    pub(crate) fn channel(&self, link: &Link) -> Channel {
        self.channel_within(link, self.limits)
    }

    /// Returns the channel of a connection for a renewal that has the time `left`, and is of use for `limit`.
    pub(crate) fn patient_channel(&self, link: &Link, left: Duration, limit: Duration) -> Channel {
        let connect = self.limits.connect.max(PATIENT_CONNECT_TIMEOUT);
        let next_address = self.limits.next_address.min(left / 4);
        let handshake = self.limits.handshake.max(limit);
        self.channel_within(link, Limits { connect, next_address, handshake, ..self.limits })
    }

    /// Returns the channel of a connection that tries an address. It waits up to `lookup` for the name server.
    pub(crate) fn probing_channel(&self, link: &Link, lookup: Duration) -> Channel {
        self.channel_within(link, Limits { lookup, ..self.limits })
    }

    fn channel_within(&self, link: &Link, limits: Limits) -> Channel {
        link.channel().unwrap_or_else(|| {
            self.look_up_unknown_names();
            link.open(&self.dial, limits)
        })
    }

    /// Starts to look up all names without a known address. The name server may be gone when the client needs them.
    fn look_up_unknown_names(&self) {
        for address in self.addresses() {
            if let Some(host) = self.unknown_name_in(&address) {
                Names::shared().refresh(host);
            }
        }
    }

    /// Returns the host of an endpoint if this client must look it up and knows no address of it.
    pub(crate) fn unknown_name_in<'a>(&self, address: &'a str) -> Option<&'a str> {
        name_in(address).filter(|host| self.dial.make.is_none() && Names::shared().known(host).is_empty())
    }

    /// Notes a failure, and moves on to the next endpoint unless another call has done so already.
    ///
    /// If the replica itself has answered with the failure, its connection stays until some replica serves a call.
    /// Clients that wait for a raft leader would otherwise meet it with a storm of handshakes.
    pub(crate) fn failed(&self, link: &Link, has_answered: bool) {
        let may_lead_elsewhere = name_in(link.address()).is_some_and(|host| Names::shared().known(host).len() != 1);
        let state = &mut *self.state();
        link.avoid_its_address();
        if let Some(at) = state.position(link) {
            state.take_standby(at);
            state.failures += 1;
            state.all[at].last_failure = state.failures;
        }
        if state.is_in_use(link) {
            state.current = state.next();
        }
        if let Some(known) = state.all.iter_mut().find(|known| known.link.as_ref() == Some(link))
            && (!has_answered || may_lead_elsewhere)
        {
            known.link = None;
        }
        self.failures.notify_one();
    }

    pub(crate) fn answered(&self, link: &Link) {
        let is_first = link.note_answer();
        let mut state = self.state();
        if state.is_in_use(link) {
            state.settle();
            if is_first {
                self.moves.notify_waiters();
            }
        }
    }

    /// Uses a connection from now on that has answered a call.
    pub(crate) fn move_to(&self, link: &Link) {
        link.note_answer();
        let mut state = self.state();
        if let Some(at) = state.position(link) {
            state.current = at;
            state.all[at].link = Some(link.clone());
            state.settle();
            self.moves.notify_waiters();
        }
    }

    /// Tells whether the client has left a connection for one that has answered a call.
    pub(crate) fn is_left_behind(&self, link: &Link) -> bool {
        let state = self.state();
        state.all[state.current].link.as_ref().is_some_and(|current| current != link && current.has_answered())
    }

    /// Waits until [`Endpoints::is_left_behind`] may have changed.
    pub(crate) async fn moved(&self) {
        self.moves.notified().await;
    }

    /// Restores the order of this client for the next failure.
    pub(crate) fn forget_failures(&self) {
        self.state().all.iter_mut().for_each(|known| known.last_failure = 0);
    }

    /// Tells whether there are several endpoints, to which this client connects by itself.
    pub(crate) fn can_compare(&self) -> bool {
        self.dial.make.is_none() && self.len() > 1
    }

    /// Returns a notification that fires after each [`Endpoints::failed`].
    pub(crate) fn failures(&self) -> Arc<Notify> {
        Arc::clone(&self.failures)
    }

    /// Prefers the endpoints `live` from now on. Forgets all others that were learned, unless one is in use, and keeps
    /// those that were given to the builder as a last resort.
    pub(crate) fn learn(&self, live: &[String], random: &Random) {
        let state = &mut *self.state();
        for address in live {
            if let Ok(new) = KnownEndpoint::new(address, false, random)
                && state.all.iter().all(|known| known.address != new.address)
            {
                state.all.push(new);
            }
        }
        let in_use = state.all[state.current].address.clone();
        state.all.retain(|known| known.given || known.address == in_use || live.contains(&known.address));
        state.current = state.all.iter().position(|known| known.address == in_use).unwrap_or_default();
        state.standby.take_if(|(link, _)| state.all.iter().all(|known| known.address != link.address()));
        for known in &mut state.all {
            known.unadvertised = !live.contains(&known.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::tls::Tls;

    const LIMITS: Limits = Limits {
        lookup: Duration::ZERO,
        connect: Duration::ZERO,
        next_address: Duration::ZERO,
        handshake: Duration::ZERO,
    };
    const THREE: [&str; 3] = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"];

    fn owned(addresses: &[&str]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    fn endpoints(addresses: &[&str], seed: u64) -> Result<Endpoints, String> {
        Endpoints::new(&owned(addresses), Dial::default(), LIMITS, &Random::seeded(seed))
    }

    /// Lets the endpoint in use fail, and returns the next one.
    fn fail(endpoints: &Endpoints) -> String {
        endpoints.failed(&endpoints.current(), false);
        endpoints.current_address()
    }

    #[test]
    fn invalid_address_is_named() {
        for bad in ["", "localhost", "127.0.0.1:port", "https://a:1", ":7400", "a:0", "a:1/path", "a b:1"] {
            let error = endpoints(&["127.0.0.1:7400", bad], 0).unwrap_err();
            assert!(error.contains(&format!("{bad:?}")), "{error}");
        }
        assert_eq!(endpoints(&[], 0).unwrap_err(), "no endpoints: give at least one host:port");
        assert_eq!(endpoints(&["http://[::1]:7400/"], 0).unwrap().current_address(), "[::1]:7400");
    }

    #[test]
    fn address_may_begin_with_https_if_connections_are_encrypted() {
        let dial = Dial { tls: Some(Tls::new("ca.pem")), ..Dial::default() };
        let known = Endpoints::new(&owned(&["https://a:1/", "b:2"]), dial, LIMITS, &Random::seeded(0)).unwrap();
        assert_eq!(known.addresses(), ["a:1", "b:2"]);
    }

    #[test]
    fn calls_that_fail_together_move_on_once_and_all_endpoints_take_turns() {
        let endpoints = endpoints(&THREE, 0).unwrap();
        let order = endpoints.in_order();
        let first = endpoints.current();
        assert_eq!(first.address(), order[0]);
        endpoints.failed(&first, false);
        endpoints.failed(&first, false);
        assert_eq!(endpoints.current_address(), order[1]);
        assert_eq!([fail(&endpoints), fail(&endpoints)], [&*order[2], &*order[0]]);
    }

    #[test]
    fn clients_of_a_dead_replica_spread_over_the_others() {
        let clients = (0..900).map(|seed| endpoints(&THREE, seed).unwrap());
        let moved: Vec<String> =
            clients.filter(|its| its.current_address() == THREE[0]).map(|its| fail(&its)).collect();
        let to_second = moved.iter().filter(|address| *address == THREE[1]).count();
        assert!((250..350).contains(&moved.len()) && (120..180).contains(&to_second), "{to_second} of {}", moved.len());
    }

    #[test]
    fn connection_that_brought_an_error_stays_until_another_serves_a_call() {
        let endpoints = endpoints(&THREE[..2], 0).unwrap();
        let first = endpoints.current();
        endpoints.failed(&first, true);
        endpoints.failed(&endpoints.current(), true);
        assert_eq!(endpoints.current(), first);
        endpoints.failed(&first, true);
        assert!(!endpoints.is_left_behind(&first), "the other one has served no call");
        endpoints.answered(&endpoints.current());
        assert!(endpoints.is_left_behind(&first));
        assert_eq!(fail(&endpoints), first.address());
        assert_ne!(endpoints.current(), first);
    }

    #[test]
    fn hedge_at_a_silent_endpoint_gets_another_connection() {
        let endpoints = endpoints(&THREE, 0).unwrap();
        let first = endpoints.current();
        assert_eq!(endpoints.beside(first.address(), &[]), first);
        let new = endpoints.beside(first.address(), std::slice::from_ref(&first));
        assert!(new.address() == first.address() && new != first);
        endpoints.move_to(&new);
        assert_eq!(endpoints.current(), new);
    }

    #[test]
    fn failover_and_first_hedge_take_the_standby() {
        for is_hedge in [false, true] {
            let endpoints = endpoints(&THREE, 0).unwrap();
            let (order, first) = (endpoints.in_order(), endpoints.current());
            assert_eq!(endpoints.alternatives(), order[1..]);
            let standby = Link::new(&order[2]);
            let taken = endpoints.offer_standby(&standby);
            endpoints.answered(&first);
            assert!(!taken.is_cancelled());
            if !is_hedge {
                endpoints.failed(&first, false);
            }
            assert_eq!(endpoints.beside(&endpoints.by_preference()[usize::from(is_hedge)], &[]), standby);
            assert!(taken.is_cancelled());
            endpoints.failed(&standby, false);
            assert_ne!(endpoints.current_address(), order[2]);
        }
    }

    #[tokio::test]
    async fn spare_is_reused_unless_its_address_stands_for_several_replicas() {
        for (addresses, is_reused) in [(&THREE[..], true), (&THREE[..1], false)] {
            let endpoints = endpoints(addresses, 0).unwrap();
            let first = endpoints.current();
            drop(endpoints.channel(&first));
            endpoints.failed(&first, false);
            endpoints.park(&first, Parked::Overtaken);
            assert_eq!(endpoints.beside(first.address(), &[]) == first, is_reused);
        }
    }

    #[test]
    fn standby_ends_when_the_client_moves_to_its_replica() {
        let endpoints = endpoints(&THREE, 0).unwrap();
        let other = &endpoints.alternatives()[0];
        let taken = endpoints.offer_standby(&Link::new(other));
        endpoints.move_to(&Link::new(other));
        assert!(taken.is_cancelled());
    }

    #[test]
    fn standby_ends_when_its_endpoint_is_forgotten() {
        let endpoints = endpoints(&["a:1"], 0).unwrap();
        let learn = |live: &[&str]| endpoints.learn(&owned(live), &Random::seeded(1));
        learn(&["b:1", "c:1"]);
        let taken = endpoints.offer_standby(&Link::new("b:1"));
        learn(&["b:1"]);
        assert!(!taken.is_cancelled());
        learn(&["c:1"]);
        assert!(taken.is_cancelled());
    }

    #[test]
    fn learned_endpoints_are_tried_first_and_given_ones_are_never_forgotten() {
        let endpoints = endpoints(&["a:1"], 0).unwrap();
        let learn = |live: &[&str]| endpoints.learn(&owned(live), &Random::seeded(1));
        learn(&["c:1", "d:1", "no address"]);
        assert_eq!(endpoints.addresses(), ["a:1", "c:1", "d:1"]);
        assert_eq!(endpoints.current_address(), "a:1", "it works, so it stays in use");
        let order = endpoints.in_order();
        assert_eq!([fail(&endpoints), fail(&endpoints), fail(&endpoints)], [&*order[0], &*order[1], "a:1"]);
        fail(&endpoints);
        learn(&[]);
        assert_eq!(endpoints.addresses(), ["a:1", &order[0]], "the one in use stays");
        fail(&endpoints);
        learn(&["a:1"]);
        assert_eq!(endpoints.addresses(), ["a:1"]);
    }
}
