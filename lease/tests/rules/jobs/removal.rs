//! How jobs are deleted, by an operator or by their retention, in cluster version 10.

use tenure_lease::LeaseTable;

use super::*;
use crate::fixture::delete;

impl Cron {
    fn delete(&mut self, second: u64, name: &str, force: bool) -> bool {
        let deletion = delete(name, force);
        matches!(self.send(second, deletion), Outcome::Deleted { .. })
    }

    fn restart_from_snapshot(&mut self) {
        let mut bytes = Vec::new();
        self.0.table.freeze().write_to(&mut bytes).expect("a vector takes all bytes");
        self.0.table = LeaseTable::restore(&mut &bytes[..]).expect("the snapshot is valid");
    }
}

#[test]
fn deleted_job_stays_paused_only_for_its_own_runners_and_for_three_minutes() {
    for (runner, second, force, is_paused) in
        [("r", 181, false, true), ("r", 182, false, false), ("new", 2, false, false), ("r", 2, true, false)]
    {
        let mut cron = Cron::of_version(10);
        cron.act(1, JobAction::Pause);
        assert!(cron.delete(1, "a", force));
        cron.restart_from_snapshot();
        cron.act(second, JobAction::Attend(Attend { runner: runner.into(), ..cron.attendance(&["first"], None) }));
        assert_eq!(cron.job().is_paused(), is_paused, "{runner} at {second}");
        cron.act(second, JobAction::Resume);
        assert!(cron.attend(second, &["second"], None) && !cron.job().is_paused(), "the pause returns only once");
    }
}

#[test]
fn deletion_is_rejected_while_no_more_pauses_can_be_remembered() {
    let mut cron = Cron(Fixture::of_version(10));
    let attend = Attend { paused: true, ..cron.attendance(&["first"], None) };
    let retire = |number: u32| {
        let name = format!("job-{number}");
        let register = Command::UpdateJob(Box::new((key(&name), JobAction::Attend(attend.clone()))));
        [register, delete(&name, false)]
    };
    cron.0.execute(0, (0..1_024).flat_map(retire).collect());
    assert_eq!(cron.0.table.totals().leases, 0);
    cron.act(100, JobAction::Attend(attend));
    assert_eq!([100, 181].map(|second| cron.delete(second, "a", false)), [false, true]);
}

#[test]
fn unfinished_runs_keep_the_retention() {
    for (version, is_removed) in [(9, false), (10, true)] {
        let mut cron = Cron(Fixture::of_version(version));
        let retention_ms = cron.request(None).0.retention_ms;
        for second in [10, 11] {
            let token = cron.take(second);
            assert_eq!(cron.view().retention_ms, is_removed.then_some(retention_ms));
            cron.send(second, release_with(token, None));
        }
        assert_eq!(cron.view().with_work_bytes(&cron.view().work_bytes()), Some(cron.view()));
        // Finishing the upgrade must not delete a job that version 9 keeps.
        cron.0.table.use_version(10);
        cron.restart_from_snapshot();
        cron.0.execute(11_001 + retention_ms, Vec::new());
        assert_eq!(cron.0.table.get(&key("a")).is_none(), is_removed);
    }
}

#[test]
fn run_that_completes_fails_or_expires_suspends_the_retention() {
    let endings: [fn(&mut Cron, u64); 3] = [
        |cron, token| cron.finish(10, token, false, None),
        |cron, token| drop(cron.send(10, release_with(token, result(true)))),
        |cron, _| drop(cron.0.execute(100_000, Vec::new())),
    ];
    for end in endings {
        let mut cron = Cron(Fixture::of_version(10));
        let token = cron.take(10);
        end(&mut cron, token);
        assert_eq!(cron.view().retention_ms, None);
    }
}
