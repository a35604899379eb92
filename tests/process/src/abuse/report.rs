//! The figures of a run, the yardstick, and the table.

use std::time::Duration;

use serde::Serialize;

use super::{Expect, Scenario, newcomers::SERVED_WITHIN};

/// The longest time of the bystander's slowest renewal.
pub(super) const MAX_RENEWAL_TIME: Duration = Duration::from_millis(250);
/// The largest growth of a replica's memory since before the attack.
pub(super) const MAX_MEMORY_MIB: u64 = 512;
/// The longest time between the end of the attack and the moment at which every replica serves new clients.
pub(super) const BACK_WITHIN: Duration = Duration::from_secs(2);
/// The same time where replicas must be started again first.
pub(super) const RESTARTED_WITHIN: Duration = Duration::from_secs(10);
/// The largest growth of a data directory, in runs in which peers send files.
pub(super) const MAX_DISK_MIB: u64 = 512;

/// The measurements of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Figures {
    /// The bystander's slowest renewal before the attack in milliseconds, which shows how fast the machine is.
    pub quiet_worst_ms: u64,
    /// The bystander's median renewal during the attack and shortly after it, in milliseconds.
    pub median_ms: u64,
    /// The time that 99 of 100 of the bystander's calls did not exceed, in milliseconds.
    pub p99_ms: u64,
    /// The bystander's slowest call in the same time in milliseconds, failed calls included.
    pub worst_ms: u64,
    /// The number of the bystander's calls in the same time.
    pub calls: usize,
    /// The number of those calls that had no good answer within their deadline.
    pub failed: usize,
    /// The number of leases that the bystander lost.
    pub lost: u64,
    /// The memory of each replica before the attack, in MiB.
    pub quiet_mib: Vec<u64>,
    /// The largest growth of a replica's memory, in MiB.
    pub above_mib: u64,
    /// The largest growth of a data directory, in MiB.
    pub disk_mib: u64,
    /// The seconds from the end of the attack until new clients could acquire and renew through every replica. `None`:
    /// the run gave up waiting.
    pub back_s: Option<f64>,
    /// The number of processes that ended by themselves.
    pub ended: usize,
    /// The number of clients that came during the attack, in attacks on TLS.
    pub newcomers: usize,
    /// The number of those clients that got no lease in time.
    pub newcomers_failed: usize,
}

/// The result of one run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Row {
    /// The name of the scenario.
    pub name: String,
    /// Tells whether the cluster was secured.
    pub secured: bool,
    /// The measurements.
    pub figures: Figures,
    /// The numbers of the attacking process.
    pub counts: String,
    /// The number of connections that ended with their handshake, because the port is not for users. `None`: there were
    /// none.
    pub refused: Option<u64>,
    /// Further remarks.
    pub remarks: Vec<String>,
    /// The broken claims.
    pub wrong: Vec<String>,
    /// The reason why the scenario was skipped.
    pub skipped: Option<String>,
}

impl Row {
    pub(super) fn of(scenario: &Scenario, secured: bool) -> Self {
        Self { name: scenario.name.into(), secured, ..Self::default() }
    }

    /// Tells whether every claim holds.
    #[must_use]
    pub const fn passed(&self) -> bool {
        self.wrong.is_empty()
    }

    /// Returns the verdict in one word.
    #[must_use]
    pub const fn verdict(&self) -> &'static str {
        match (self.skipped.is_some(), self.passed()) {
            (true, _) => "SKIP",
            (false, true) => "PASS",
            (false, false) => "FAIL",
        }
    }

    /// Compares the figures with the claim of the scenario.
    pub(super) fn judge(&mut self, scenario: &Scenario) {
        self.hold_against(scenario.expect);
        let disk_mib = self.figures.disk_mib;
        if scenario.setup.disk_is_bounded && disk_mib > MAX_DISK_MIB {
            self.wrong.push(format!("a data directory grew by {disk_mib} MiB, allowed {MAX_DISK_MIB} MiB"));
        }
    }

    fn hold_against(&mut self, expect: Expect) {
        let Figures { worst_ms, p99_ms, failed, lost, above_mib, back_s, ended, calls, .. } = self.figures;
        let Figures { newcomers, newcomers_failed, .. } = self.figures;
        let mut demand = |holds: bool, what: String| {
            if !holds {
                self.wrong.push(what);
            }
        };
        let majority = expect != Expect::NoMajority;
        if majority {
            demand(calls > 0, "the bystander made no call".into());
            let most = expect == Expect::YardstickForMost;
            let (which, took) = if most { ("99 % of renewals within", p99_ms) } else { ("slowest renewal", worst_ms) };
            demand(
                u128::from(took) <= MAX_RENEWAL_TIME.as_millis(),
                format!("{which} {took} ms, allowed {} ms", MAX_RENEWAL_TIME.as_millis()),
            );
            demand(most || failed == 0, format!("{failed} of {calls} renewals failed"));
            demand(lost == 0, format!("{lost} leases lost"));
        }
        if expect == Expect::YardstickForNewcomersToo {
            demand(newcomers > 0, "no client came during the attack".into());
            demand(
                newcomers_failed == 0,
                format!("{newcomers_failed} of {newcomers} new clients got no lease within {SERVED_WITHIN:?}"),
            );
        }
        demand(
            above_mib <= MAX_MEMORY_MIB,
            format!("a replica took {above_mib} MiB above quiet, allowed {MAX_MEMORY_MIB} MiB"),
        );
        if !matches!(expect, Expect::VictimsMayStop | Expect::NoMajority) {
            demand(ended == 0, format!("{ended} processes ended"));
        }
        let within =
            if matches!(expect, Expect::VictimsMayStop | Expect::NoMajority) { RESTARTED_WITHIN } else { BACK_WITHIN };
        match back_s {
            Some(seconds) => demand(
                seconds <= within.as_secs_f64(),
                format!("service back after {seconds:.1} s, allowed {within:?}"),
            ),
            None => demand(false, "service did not come back".into()),
        }
    }

    fn line(&self) -> String {
        let Figures { worst_ms, failed, lost, above_mib, back_s, ended, .. } = self.figures;
        let back = back_s.map_or_else(|| "never".to_owned(), |seconds| format!("{seconds:.1}"));
        let name = &self.name;
        let refused = self.refused.map(|refused| format!(": {refused} connections refused at the handshake"));
        format!(
            "{name:<26} {worst_ms:>9} {failed:>7} {lost:>5} {above_mib:>8} {back:>7} {ended:>6}  {}{}",
            self.verdict(),
            refused.unwrap_or_default()
        )
    }
}

/// Returns the table of all results.
#[must_use]
pub fn table(rows: &[Row]) -> String {
    let mut text = format!(
        "\n{:<26} {:>9} {:>7} {:>5} {:>8} {:>7} {:>6}\n{:<26} {:>9} {:>7} {:>5} {:>8} {:>7} {:>6}\n",
        "attack", "worst", "failed", "lost", "RSS", "back", "ended", "", "ms", "calls", "", "+MiB", "s", ""
    );
    for row in rows {
        text.push_str(&row.line());
        text.push('\n');
        for wrong in &row.wrong {
            text.push_str(&format!("       {wrong}\n"));
        }
        if let Some(why) = &row.skipped {
            text.push_str(&format!("       {why}\n"));
        }
    }
    let count = |verdict| rows.iter().filter(|row| row.verdict() == verdict).count();
    text.push_str(&format!(
        "abuse: {} attacks: {} passed, {} failed, {} skipped\n",
        rows.len(),
        count("PASS"),
        count("FAIL"),
        count("SKIP")
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good() -> Figures {
        Figures { worst_ms: 20, calls: 100, above_mib: 10, back_s: Some(0.1), ..Figures::default() }
    }

    fn wrong(expect: Expect, figures: Figures) -> Vec<String> {
        let mut row = Row { figures, ..Row::default() };
        row.hold_against(expect);
        row.wrong
    }

    #[test]
    fn each_figure_beyond_the_yardstick_fails_the_row() {
        assert!(wrong(Expect::Yardstick, good()).is_empty());
        for bad in [
            Figures { worst_ms: 251, ..good() },
            Figures { failed: 1, ..good() },
            Figures { lost: 1, ..good() },
            Figures { above_mib: 513, ..good() },
            Figures { back_s: Some(2.1), ..good() },
            Figures { back_s: None, ..good() },
            Figures { ended: 1, ..good() },
            Figures { calls: 0, ..good() },
        ] {
            assert_eq!(wrong(Expect::Yardstick, bad.clone()).len(), 1, "{bad:?}");
        }
    }

    #[test]
    fn one_slow_renewal_in_a_hundred_and_no_lost_lease_is_allowed_where_most_count() {
        let slow = Figures { worst_ms: 900, p99_ms: 250, failed: 1, ..good() };
        assert!(wrong(Expect::YardstickForMost, slow.clone()).is_empty());
        assert_eq!(wrong(Expect::YardstickForMost, Figures { p99_ms: 251, ..slow.clone() }).len(), 1);
        assert_eq!(wrong(Expect::YardstickForMost, Figures { lost: 1, ..slow }).len(), 1);
    }

    #[test]
    fn every_client_that_comes_during_an_attack_must_be_served() {
        let served = Figures { newcomers: 9, ..good() };
        assert!(wrong(Expect::YardstickForNewcomersToo, served.clone()).is_empty());
        assert_eq!(wrong(Expect::YardstickForNewcomersToo, Figures { newcomers_failed: 1, ..served }).len(), 1);
        assert_eq!(wrong(Expect::YardstickForNewcomersToo, good()).len(), 1);
    }

    #[test]
    fn replicas_that_were_hurt_may_stop_and_must_come_back() {
        assert!(wrong(Expect::VictimsMayStop, Figures { ended: 1, back_s: Some(5.0), ..good() }).is_empty());
        assert_eq!(wrong(Expect::VictimsMayStop, Figures { failed: 1, ..good() }).len(), 1);
        assert!(
            wrong(Expect::NoMajority, Figures { failed: 9, lost: 3, ended: 2, back_s: Some(5.0), ..good() }).is_empty()
        );
        assert_eq!(wrong(Expect::NoMajority, Figures { back_s: None, ..good() }).len(), 1);
    }
}
