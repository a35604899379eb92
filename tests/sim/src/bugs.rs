//! Mistakes that the code under test makes on purpose, one at a time. The simulation must find each of them.
//!
//! The crates that contain them do so only in builds with `--cfg tenure_bugs` (`tenure_lease::bugs`,
//! `tenure_client::bugs`). A run makes the mistake that `--bug` names, or none.

use std::{path::Path, process::Command, sync::OnceLock};

use anyhow::{Context as _, bail, ensure};

use crate::{
    durability::{CANDIDACY, COMMIT, ELECTION, INSTALL, ONE_CLUSTER, PURGE},
    liveness::judge::{
        E2, E3, HEALTH, L3, L4, PAUSE_ELECTION, PAUSE_RENEWAL, PAUSE_UNSERVED, QUICK_FAILOVER, READINESS,
        RESET_ELECTION,
    },
    mode::Mode,
    observer::TOKEN,
    overload::L2,
    plan::Work,
    procedures::{CHANGE, FINISHES, REMOVED},
    replica::DIVERGED,
    reversions::REVERSION,
    run_state::RunState,
};

/// The command that makes a build with the mistakes.
pub(crate) const BUILD_WITH: &str = "`tests/run tenure-sim`";

/// A mistake, and the test that must find it.
pub(crate) struct Bug {
    pub(crate) name: &'static str,
    /// The guarantee of `docs/reference/guarantees.md` that it breaks, or `-`.
    pub(crate) guarantee: &'static str,
    /// A short description. The comment at the place of the mistake says more.
    pub(crate) what: &'static str,
    pub(crate) found_by: FoundBy,
}

/// The test that must find a mistake.
#[derive(Clone, Copy)]
pub(crate) enum FoundBy {
    /// The simulation, within this number of the seeds whose users do this work.
    Seeds(Work, u64),
    /// These rules of the simulation, all in one run, and in at `least` so many `of` so many seeds. No other violation
    /// counts, so that each of the rules is seen to work.
    Rules { rules: &'static [&'static str], least: u64, of: u64 },
    /// This rule of the liveness mode, within this number of seeds.
    Liveness(&'static str, u64),
    /// This rule, or this property of the checker, in the procedures mode, within this number of seeds.
    Procedures(&'static str, u64),
    /// This property of the checker in the deaths mode, within this number of seeds.
    Deaths(&'static str, u64),
    /// This rule of the overload mode, within this number of seeds.
    Overload(&'static str, u64),
    /// A test of the lease table, which must fail. Some mistakes show rarely or never in a whole cluster.
    LeaseTest(&'static str),
}

macro_rules! bugs {
    ($($name:tt $guarantee:literal $what:literal $found_by:expr;)*) => {
        /// All mistakes, in the order of the search.
        pub(crate) const BUGS: &[Bug] = &[$(Bug { name: $name, guarantee: $guarantee, what: $what, found_by: $found_by }),*];
    };
}

use FoundBy::{Deaths, LeaseTest, Liveness, Overload, Procedures, Rules, Seeds};
use Work::{Plain, Shards, Terms};

bugs! {
    "bug_vote_unsynced" "G5" "a vote is answered before it is on disk" Rules { rules: &[CANDIDACY, ELECTION], least: 1, of: 20 };
    "bug_ack_unsynced" "G5" "an entry is acknowledged before it is on disk" Rules { rules: &[COMMIT], least: 10, of: 20 };
    "bug_tail_dropped" "G5" "a replica that starts drops the entries that it does not know to be committed" Rules { rules: &[REVERSION], least: 1, of: 20 };
    "bug_mark_after_failed_write" "G5" "a log is marked as synced after a write to it has failed" Seeds(Plain, 60);
    "bug_snapshot_unsynced" "G5" "a snapshot is renamed before it is on disk" Rules { rules: &[PURGE], least: 1, of: 20 };
    "bug_install_unsynced" "G5" "a received snapshot is installed before it is on disk" Rules { rules: &[INSTALL], least: 1, of: 20 };
    "bug_former_term" "G1" "an entry counts under a raft leader that did not stamp it" LeaseTest("entries::inert_entry_changes_nothing_not_even_the_clock");
    "bug_expiry_without_term" "G3" "a deposed raft leader ends a hold that its successor renewed" Seeds(Plain, 60);
    "bug_leader_clock" "G3" "deadlines are instants of the raft leader's own clock" Seeds(Plain, 60);
    "bug_clock_in_outage" "G4" "the lease clock runs while nothing can be committed" Seeds(Plain, 60);
    "bug_clock_catches_up" "G3" "the lease clock follows a clock that is slewed forward after it has fallen behind" Seeds(Plain, 60);
    "bug_deadlines_reset" "G4" "a new raft leader gives every hold its full time again" Seeds(Plain, 60);
    "bug_expiry_first" "G3" "an entry expires holds before it applies its renewals" Seeds(Plain, 60);
    "bug_expiry_at_deadline" "G3" "a hold ends at its deadline, not after it" Seeds(Plain, 60);
    "bug_renewal_shortens" "G3" "a renewal with a shorter duration shortens the hold" Seeds(Plain, 60);
    "bug_tokens_reset" "G2" "a restored table has forgotten its largest numbers" Seeds(Plain, 60);
    "bug_requests_forgotten" "G9" "snapshots leave out the ended requests" Seeds(Plain, 60);
    "bug_waiters_forgotten" "G8" "snapshots leave out the queues" Seeds(Plain, 60);
    "bug_granted_twice" "G9" "a request whose grant has ended is granted again" Seeds(Plain, 60);
    "bug_no_floor" "G9" "a numbered request whose hold was forgotten early is granted again" Seeds(Plain, 60);
    "bug_valid_since_first_attempt" "G3" "the validity of a grant counts from an earlier attempt than the one that it answers" Seeds(Plain, 60);
    "bug_detach_ends_hold" "G3" "the end of an old stream ends a grant on which its waiter relies" Seeds(Plain, 60);
    "bug_detached_granted" "G8" "a lease is granted to a waiter that is disconnected" Seeds(Plain, 60);
    "bug_last_first" "G8" "the last waiter is granted first" Seeds(Plain, 60);
    "bug_wait_never_ends" "G8" "a lease is granted to a waiter whose wait is over" Seeds(Plain, 60);
    "bug_stale_release" "G1" "an old token releases the present hold" Seeds(Plain, 60);
    "bug_stale_revoke" "G1" "an old token revokes the present hold" LeaseTest("revoke_and_data::revocation_hands_over_and_its_repeat_spares_the_next_holder");
    "bug_revoke_frees_at_once" "G1" "a revocation frees the lease while its holder still works" Seeds(Plain, 20);
    "bug_delete_forgets_deadline" "G1" "a lease that was deleted by force is granted while its holder still works" Seeds(Plain, 20);
    "bug_put_reclaims" "G1" "a put that names the holder replaces its grant" Seeds(Plain, 20);
    "bug_replace_ends_any_hold" "G1" "a replace ends a hold that no replace has granted" Seeds(Plain, 20);
    "bug_write_copy_applied" "G9" "the copy of a write with a request id is applied again" Seeds(Plain, 20);
    "bug_late_data" "-" "holder data that arrives late replaces newer data" LeaseTest("revoke_and_data::late_data_never_replaces_newer_data_of_its_hold");
    "bug_gives_back_renewed" "G3" "a broken stream gives back a hold that was renewed" Seeds(Plain, 60);
    "bug_any_principal" "-" "whoever knows a token may use it" Seeds(Plain, 60);
    "bug_write_retried" "-" "an edit without a request id is sent again when it gets no answer" Seeds(Plain, 150);
    "bug_replaces_changed" "-" "a replace overwrites what its sender has not read" Seeds(Plain, 60);
    "bug_replace_takes_over" "G1" "a replace takes a lease from its holder" Seeds(Plain, 60);
    "bug_read_local" "G6" "a replica answers reads from its own state, however old" Seeds(Plain, 60);
    "bug_read_deposed" "G6" "a raft leader answers reads without asking a quorum" Seeds(Plain, 60);
    "bug_watch_drops" "G7" "events that do not fit into a watcher's queue are left out" Seeds(Plain, 60);
    "bug_watch_misses_snapshot" "G7" "changes that came in a snapshot are not shown to watchers" Seeds(Plain, 60);
    "bug_resume_skips_one" "G7" "a watch resumes one change too late" Seeds(Plain, 60);
    "bug_counts_from_answer" "G3" "the SDK counts from the answer, not from the send" Seeds(Plain, 60);
    "bug_counts_from_newest_attempt" "G3" "the SDK counts a late answer from the sending of the hedged attempt" Seeds(Plain, 60);
    "bug_holds_past_deadline" "G3" "the SDK ignores its deadline and holds until the cluster refuses a renewal" Seeds(Plain, 60);
    "bug_believes_unclaimed" "G3" "the SDK relies on a grant from the queue before it has renewed it" Seeds(Plain, 60);
    "bug_retry_is_another_request" "G9" "the SDK gives each attempt a request id of its own" Seeds(Plain, 60);
    "bug_retries_overwrite" "G9" "the SDK sends writes again without a request id" Seeds(Plain, 60);
    "bug_writer_beside_readers" "G11" "the placeholder ends with the first sublease that ends" Seeds(Terms, 20);
    "bug_own_limit_only" "G11" "the limits of the present holders are ignored" Seeds(Terms, 20);
    "bug_sublease_granted_twice" "G9" "a repeated request gets a second sublease" Seeds(Terms, 20);
    "bug_reader_overtakes" "G8" "a new share that fits passes attached waiters" Seeds(Terms, 20);
    "bug_next_not_woken" "G8" "nothing is settled when a waiter leaves" Seeds(Terms, 20);
    "bug_renews_after_yield" "G12" "a hold is renewed after its yield time" Seeds(Terms, 20);
    "bug_yield_shortens" "G12" "a yield sets the deadline to the yield time" Seeds(Terms, 20);
    "bug_yields_without_consent" "G12" "a waiter preempts a holder that has named no drain time" Seeds(Terms, 20);
    "bug_acquire_all_unsorted" "G13" "the SDK acquires several leases in the order of its caller" Seeds(Terms, 20);
    "bug_acquire_all_keeps_part" "G13" "the SDK keeps a part of several leases when its call fails" Seeds(Terms, 20);
    "bug_uneven_shards" "G14" "a worker that has one shard more than its part never yields" Seeds(Shards, 60);
    "bug_join_moves_all" "G14" "a join makes workers yield shards that they get back" Seeds(Shards, 20);
    "bug_shard_not_yielded_but_taken" "G14" "a shard that must move is revoked" Seeds(Shards, 20);
    "bug_reclaim_shortens" "G3" "a reclaim does not inherit the deadline" Seeds(Shards, 20);
    "bug_reclaim_given_back" "G3" "a reclaim that nobody has received frees the lease" Seeds(Shards, 20);
    "bug_grant_uses_run_up" "G15" "a grant marks its due time as done" Seeds(Shards, 20);
    "bug_done_run_granted" "G15" "standbys stay in the queue when their due time is done" Seeds(Shards, 20);
    "bug_done_until_forgotten" "G15" "snapshots leave out which due time is done" Seeds(Shards, 20);
    "bug_next_of_old_schedule" "G16" "a runner that has missed a change of the schedule writes the next run" LeaseTest("jobs::runner_that_has_missed_a_change_of_the_schedule_writes_nothing");
    "bug_pause_made_up" "G16" "the due times of a pause are granted after it" LeaseTest("jobs::pause_grants_no_due_time_to_any_runner_and_makes_none_up");
    "bug_begun_run_dropped" "G16" "a runner moves past a run that has begun" Seeds(Shards, 20);
    "bug_passed_in_silence" "G16" "the next run passes a due time, and nothing tells of it" Seeds(Shards, 20);
    "bug_failure_not_counted" "G16" "a failure counts as a success" Seeds(Shards, 20);
    "bug_hung_run_is_healthy" "G16" "a job is never overdue while a run holds it" Seeds(Shards, 20);
    "bug_failing_shard_stays" "G17" "a shard that has failed goes to its worker again at once" Seeds(Shards, 20);
    "bug_dead_group_forgotten" "G17" "a group is not missed when its last worker has died" LeaseTest("healing::group_is_missed_unless_its_last_worker_has_left");
    "bug_abandon_by_holder_name" "G3" "an Abandon ends the shards of a living namesake" Deaths("P9", 20);
    "bug_abandon_ends_restarted" "G3" "a late Abandon ends the hold of the restarted process" Deaths("P9", 20);
    "bug_heartbeats_without_quorum" "L3" "a raft leader without a majority keeps its last followers" Liveness(L3, 100);
    "bug_hung_leader_stays" "L3" "a raft leader whose disk hangs keeps its place" Liveness(L3, 100);
    "bug_follows_unreachable_leader" "L3" "a majority follows a raft leader that it cannot call" Liveness(L3, 100);
    "bug_joint_membership_stays" "L4" "a change of the voters that was interrupted is never finished" Liveness(L4, 100);
    "bug_keeps_waiters" "E2" "a replica that cannot serve keeps its waiters" Liveness(E2, 100);
    "bug_keeps_watches" "E3" "a replica that cannot serve keeps its watches, and calls them current" Liveness(E3, 100);
    "bug_ready_by_heartbeats" "L5" "a replica is ready whenever it hears from a raft leader" Liveness(READINESS, 100);
    "bug_health_over_old_connections" "L5" "health tries only connections that are open already" Liveness(HEALTH, 100);
    "bug_one_follower_deposes" "-" "a follower that cannot reach the raft leader campaigns without a quorum of pre-votes" Liveness(RESET_ELECTION, 40);
    "bug_ignores_closed_connection" "-" "a follower waits for a timeout although the raft leader's connection has closed" Liveness(QUICK_FAILOVER, 40);
    "bug_campaigns_after_pause" "-" "a follower takes its own pause for silence of the raft leader" Liveness(PAUSE_ELECTION, 40);
    "bug_pause_counts_as_unserved" "-" "a pause counts as time without serving" Liveness(PAUSE_UNSERVED, 40);
    "bug_pause_uses_up_timeout" "-" "a pause uses up the timeout of a renewal" Liveness(PAUSE_RENEWAL, 40);
    "bug_retry_reconnects" "L2" "an attempt that times out closes its connection" Overload(L2, 20);
    "bug_leads_as_former_member" "G1" "a new replica campaigns in an old membership that has its node id" Procedures(ELECTION, 200);
    "bug_diverges_for_any_sender" "G5" "a replica marks itself as diverged on the word of such a replica" Procedures(DIVERGED, 200);
    "bug_bootstraps_without_init" "G1" "empty replicas bootstrap a cluster that nobody has requested" Procedures(ONE_CLUSTER, 200);
    "bug_newer_backup_starts_lower" "G2" "a restore keeps the exact lead of a counter that is ahead of the clock" Procedures(TOKEN, 200);
    "bug_quarantine_only_held" "G3" "a restored cluster grants at once what its backup does not show as held" Procedures("P24", 200);
    "bug_rejects_replaced_candidate" "L3" "a voter that missed a replacement rejects the new member as candidate" Procedures(L3, 200);
    "bug_trusts_recent_contact" "L4" "a removal counts a voter that has just failed as running" Procedures(CHANGE, 200);
    "bug_removal_reported_early" "L4" "a repeated removal finds no member before the first one is committed" Procedures(REMOVED, 200);
    "bug_survivors_compare_addresses" "L4" "survivors that know different addresses never form a cluster" Procedures(FINISHES, 200);
    "bug_results_before_version" "-" "a table of version 7 takes up the rules of version 8" LeaseTest("healing::table_of_version_7_grants_a_failed_shard_again_at_once_and_keeps_nothing_of_it");
}

/// Tests of the lease table that find in a moment what takes the simulation a whole run, and that depend on no seed.
const SHORTCUTS: [(&str, &str); 7] = [
    ("bug_expiry_first", "entries::renewal_in_the_same_entry_prevents_the_expiry"),
    ("bug_expiry_at_deadline", "holds::lease_expires_once_the_clock_is_past_its_deadline"),
    ("bug_renewal_shortens", "holds::renewal_never_shortens_a_deadline"),
    ("bug_detach_ends_hold", "queues::detach_ends_no_hold_from_version_7_on"),
    ("bug_stale_release", "releases::release_with_a_token_that_does_not_hold_the_lease_changes_nothing"),
    ("bug_replace_takes_over", "replace::unexpired_lease_is_not_taken_from_its_holder"),
    ("bug_reclaim_shortens", "safeguards::no_kind_of_reclaim_shortens_the_deadline"),
];

impl Bug {
    /// Returns the test of the lease table that a quick search runs instead of the simulation.
    pub(crate) fn shortcut(&self) -> Option<&'static str> {
        SHORTCUTS.iter().find(|(name, _)| *name == self.name).map(|(_, test)| *test)
    }
}

static CHOSEN: OnceLock<&'static Bug> = OnceLock::new();

/// Has this process make a mistake from now on.
///
/// # Errors
/// No mistake has this name, or this build contains none.
pub(crate) fn choose(name: &str) -> anyhow::Result<()> {
    let Some(bug) = BUGS.iter().find(|bug| bug.name == name) else {
        bail!("no such bug: {name}; there are {}", BUGS.iter().map(|bug| bug.name).collect::<Vec<_>>().join(", "));
    };
    ensure!(cfg!(tenure_bugs), "this build makes no mistakes on purpose: build it with {BUILD_WITH}");
    #[cfg(tenure_bugs)]
    {
        tenure_lease::bugs::choose(bug.name);
        tenure_client::bugs::choose(bug.name);
    }
    // A second choice is ignored.
    let _ = CHOSEN.set(bug);
    Ok(())
}

/// Tells whether this process makes a mistake, and the run has found it.
pub(crate) fn is_found(run: &RunState) -> bool {
    CHOSEN.get().is_some_and(|bug| match bug.found_by {
        Rules { rules, .. } => rules.iter().all(|rule| run.has_broken(rule)),
        Liveness(rule, _) | Procedures(rule, _) => run.has_broken(rule),
        Seeds(..) | Deaths(..) | Overload(..) | LeaseTest(_) => run.is_violated(),
    })
}

/// Returns the mistakes that have one of these names or break one of these guarantees. No word selects all.
///
/// # Errors
/// A word selects nothing.
pub(crate) fn selected(words: &[String]) -> anyhow::Result<Vec<&'static Bug>> {
    let selects = |word: &String, bug: &Bug| word == bug.name || word == bug.guarantee;
    for word in words {
        ensure!(BUGS.iter().any(|bug| selects(word, bug)), "{word} is neither a bug nor the guarantee of one");
    }
    Ok(BUGS.iter().filter(|bug| words.is_empty() || words.iter().any(|word| selects(word, bug))).collect())
}

/// Passes the chosen mistake on to another run.
pub(crate) fn passed_on(mut command: Command) -> Command {
    if let Some(bug) = CHOSEN.get() {
        command.args(["--bug", bug.name]);
    }
    command
}

/// Returns the shell command that starts this build.
pub(crate) fn command(mode: Mode) -> String {
    let chosen = CHOSEN.get().map(|bug| format!(" --bug {}", bug.name)).unwrap_or_default();
    format!("tests/run tenure-sim --mode {}{chosen}", mode.name())
}

/// Reads the seeds that found a mistake before. Each line has the name of a mistake and a seed; a `#` begins a comment.
///
/// # Errors
/// The file cannot be read, or a line is malformed.
pub(crate) fn known(file: &Path) -> anyhow::Result<Vec<(String, u64)>> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or("").trim()).filter(|line| !line.is_empty());
    let parsed = lines.map(|line| {
        let words = line
            .split_once(char::is_whitespace)
            .and_then(|(name, seed)| Some((name.to_owned(), seed.trim().parse().ok()?)));
        let (name, seed) = words.with_context(|| format!("{line:?} in {} is not a bug and a seed", file.display()))?;
        ensure!(BUGS.iter().any(|bug| bug.name == name), "{name} in {} is no bug", file.display());
        Ok((name, seed))
    });
    parsed.collect()
}
