//! Explores the protocol within bounds that take seconds. `cargo run --release -p tenure-model` has wider bounds.

use stateright::{Checker as _, DiscoveryClassification::Counterexample, HasDiscoveries, Model as _};
use tenure_model::{Bounds, Bug, Protocol};

const CLOCKS: Bounds = Bounds { horizon: 4, ..Bounds::CLOCKS };
const ANSWERS: Bounds = Bounds { horizon: 3, ..Bounds::ANSWERS };

#[test]
fn two_holders_never_believe_to_hold_the_lease_at_once_whatever_clocks_and_raft_leaders_do() {
    let checker = Protocol { bounds: CLOCKS, bug: None }.checker().threads(2).spawn_bfs().join();
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}

#[test]
fn renewals_releases_and_repeated_requests_end_no_other_hold() {
    let checker = Protocol { bounds: ANSWERS, bug: None }.checker().threads(2).spawn_bfs().join();
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}

#[test]
fn holder_that_replaces_what_it_has_read_takes_the_lease_from_nobody() {
    let bounds = Bounds { horizon: 3, ..Bounds::REPLACES };
    let checker = Protocol { bounds, bug: None }.checker().threads(2).spawn_bfs().join();
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}

#[test]
fn each_deliberate_mistake_is_noticed() {
    for bug in Bug::ALL {
        let checker = Protocol { bounds: CLOCKS, bug: Some(bug) }
            .checker()
            .threads(2)
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        let found = checker
            .discoveries()
            .into_keys()
            .any(|name| matches!(checker.discovery_classification(name), Counterexample));
        assert!(found, "{bug:?} goes unnoticed within {} states", checker.unique_state_count());
    }
}
