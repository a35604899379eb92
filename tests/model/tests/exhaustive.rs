//! Explores the protocol within bounds that take seconds. `cargo run --release -p tenure-model` has wider bounds.

use stateright::{Checker as _, DiscoveryClassification::Counterexample, HasDiscoveries, Model as _};
use tenure_model::{Bounds, Bug, Protocol, Several, SeveralBug, Sharing};

const CLOCKS: Bounds = Bounds { horizon: 4, ..Bounds::CLOCKS };
const ANSWERS: Bounds = Bounds { horizon: 3, ..Bounds::ANSWERS };
const SHARES: Sharing = Sharing { requests: 4, ..Sharing::SHARES };
const RANKS: Sharing = Sharing { requests: 3, ..Sharing::RANKS };
const MIXED: Sharing = Sharing { requests: 2, ..Sharing::MIXED };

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

#[test]
fn subleases_keep_their_limits_and_their_order_and_exclude_writers() {
    let checker = SHARES.checker().threads(2).spawn_bfs().join();
    checker.assert_properties();
    println!("{} states", checker.unique_state_count());
}

#[test]
fn yields_and_priorities_take_no_promised_time_from_a_holder() {
    for model in [RANKS, MIXED] {
        let checker = model.checker().threads(2).spawn_bfs().join();
        checker.assert_properties();
        println!("{} states", checker.unique_state_count());
    }
}

#[test]
fn callers_of_several_leases_never_deadlock_and_leave_nothing_behind() {
    for model in [Several::CIRCLE, Several::SHARED, Several::AGAIN] {
        let checker = model.checker().threads(2).spawn_bfs().join();
        checker.assert_properties();
        println!("{} states", checker.unique_state_count());
    }
}

#[test]
fn each_deliberate_mistake_with_several_leases_is_noticed() {
    for (bug, claim) in [
        (SeveralBug::Unsorted, "callers never wait for each other in a circle"),
        (SeveralBug::ForgetsOpenRequest, "a call that has ended leaves no hold and no waiter"),
    ] {
        let model = Several { bug: Some(bug), ..Several::CIRCLE };
        let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        checker.assert_any_discovery(claim);
    }
}

/// A process can make only one mistake of the table, so the test starts itself again for each.
#[cfg(tenure_bugs)]
#[test]
fn each_deliberate_mistake_of_the_table_breaks_its_rule() {
    use tenure_model::Rule;

    const MISTAKES: [(&str, Sharing, Rule); 8] = [
        ("bug_writer_beside_readers", SHARES, Rule::Exclusion),
        ("bug_own_limit_only", SHARES, Rule::Limits),
        ("bug_sublease_granted_twice", SHARES, Rule::GrantedOnce),
        ("bug_reader_overtakes", SHARES, Rule::Order),
        ("bug_next_not_woken", SHARES, Rule::Settled),
        ("bug_renews_after_yield", RANKS, Rule::Renewals),
        ("bug_yield_shortens", RANKS, Rule::Deadlines),
        ("bug_yields_without_consent", RANKS, Rule::Consent),
    ];
    if let Ok(chosen) = std::env::var("TENURE_BUG") {
        let (bug, model, rule) = MISTAKES.into_iter().find(|(bug, ..)| *bug == chosen).expect("the mistake is known");
        tenure_lease::bugs::choose(bug);
        let checker = model.checker().finish_when(HasDiscoveries::AnyOf([rule.claim()].into())).spawn_bfs().join();
        println!("noticed after {:?}", checker.assert_any_discovery(rule.claim()).into_actions());
        return;
    }
    for (bug, ..) in MISTAKES {
        let output = std::process::Command::new(std::env::current_exe().expect("the test knows its program"))
            .args(["--exact", "each_deliberate_mistake_of_the_table_breaks_its_rule", "--nocapture"])
            .env("TENURE_BUG", bug)
            .output()
            .expect("the test can start itself");
        let (said, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let path = said.lines().find_map(|line| Some(line.split_once("noticed after ")?.1));
        println!("{bug}: {}", path.unwrap_or_else(|| panic!("{bug} goes unnoticed:\n{said}{errors}")));
    }
}
