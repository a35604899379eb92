//! Formats the rows with their values and verdicts as text, Markdown and JSON.

use serde_json::{Value, json};

use super::{
    Failed, Measured, Setting,
    rows::{Row, Side, Summary, System},
};
use crate::{
    cluster::Target,
    report::{Goal, Spread, columns, with_unit},
};

/// A row with its values.
#[derive(Debug)]
pub(super) struct Line {
    title: String,
    unit: &'static str,
    tenure: Option<f64>,
    /// What Tenure is compared with, and its value.
    beside: Option<(System, f64)>,
    /// The ratios of the pairs of measurements.
    ratio: Option<Spread>,
    goal: Goal,
    verdict: String,
}

impl Line {
    pub(super) fn new(row: &Row, measured: &[Measured], failed: &[Failed], quick: bool) -> Self {
        let values = |side: &Side| -> Vec<(u32, f64)> {
            let of = measured.iter().filter(|one| one.side == *side);
            of.filter_map(|one| Some((one.round?, one.figure.value(row.value)?))).collect()
        };
        let (ours, theirs) = (values(&row.tenure), row.beside.as_ref().map(values).unwrap_or_default());
        let (tenure, ratio) = (summary(&ours, row.summary), ratio(&ours, &theirs, row.summary));
        let beside = row.beside.as_ref().map(|side| side.system).zip(summary(&theirs, row.summary));
        let verdict = match failed.iter().find(|one| row.sides().any(|side| *side == one.side)) {
            Some(failed) => format!("FAILED on {}", failed.side.system.name()),
            None if quick => "not judged".to_owned(),
            None => judge(row, measured, tenure, ratio),
        };
        Self { title: row.title.clone(), unit: row.unit, tenure, beside, ratio, goal: row.goal, verdict }
    }

    /// Returns the row with the unplanned elections of all measurements that did not kill a member or transfer
    /// leadership.
    pub(super) fn elections(measured: &[Measured]) -> Self {
        let sum = |systems: &[System], name| {
            let of = measured
                .iter()
                .filter(|one| systems.contains(&one.side.system) && one.figure.value("elections").is_some());
            let values: Vec<f64> = of.filter_map(|one| one.figure.value(name)).collect();
            (!values.is_empty()).then(|| values.iter().sum::<f64>())
        };
        let ours = [System::Tenure, System::Secured];
        let (tenure, etcd, minutes) = (
            sum(&ours, "elections"),
            sum(&[System::Etcd, System::SecuredEtcd], "elections"),
            sum(&ours, "seconds").unwrap_or(0.0) / 60.0,
        );
        let verdict = match tenure {
            Some(elections) if elections > 0.0 => format!("{elections:.0} too many"),
            Some(_) if minutes >= ENOUGH_MINUTES => "PASS".to_owned(),
            Some(_) => "not measured for long enough: --soak-minutes 30".to_owned(),
            None => "not measured".to_owned(),
        };
        let title = format!("unplanned elections in {minutes:.1} minutes under load");
        let beside = etcd.map(|etcd| (System::Etcd, etcd));
        Self { title, unit: "", tenure, beside, ratio: None, goal: Goal::AtMost(0.0), verdict }
    }

    fn cells(&self) -> [String; 6] {
        let value = |value: Option<f64>| value.map_or_else(|| "–".to_owned(), |value| with_unit(value, self.unit));
        [
            self.title.clone(),
            value(self.tenure),
            value(self.beside.map(|(_, value)| value)),
            self.ratio.map_or_else(|| "–".to_owned(), Spread::as_ratio),
            self.goal.text(self.unit),
            self.verdict.clone(),
        ]
    }
}

/// Returns the verdict of a row. Holders that have lost their leases stop renewing, which invalidates their cost.
fn judge(row: &Row, measured: &[Measured], tenure: Option<f64>, ratio: Option<Spread>) -> String {
    let verdict = row.goal.verdict(tenure, ratio.map(|ratio| ratio.median));
    let mut results = measured.iter().filter(|one| row.sides().any(|side| *side == one.side));
    let Some(early) = results.find(|one| one.figure.value("lost_before_kill") > Some(0.0)) else { return verdict };
    let verdict = if row.value == "lost" { verdict.as_str() } else { "not valid" };
    format!("{verdict} ({} lost leases before the kill)", early.side.system.name())
}

/// The minutes of load that the verdict about elections needs.
const ENOUGH_MINUTES: f64 = 30.0;

/// Makes one value of those of the rounds.
fn summary(rounds: &[(u32, f64)], how: Summary) -> Option<f64> {
    let spread = Spread::of(rounds.iter().map(|(_, value)| *value))?;
    Some(if how == Summary::Max { spread.max } else { spread.median })
}

/// Compares the values of the same rounds. Worst cases are compared as wholes.
fn ratio(ours: &[(u32, f64)], theirs: &[(u32, f64)], how: Summary) -> Option<Spread> {
    let paired = |(round, value): &(u32, f64)| Some((*value, theirs.iter().find(|(other, _)| other == round)?.1));
    match how {
        Summary::Median => Spread::of_ratios(ours.iter().filter_map(paired)),
        Summary::Max => Spread::of_ratios(summary(ours, how).zip(summary(theirs, how))),
    }
}

const HEAD: [&str; 6] = ["what", "Tenure", "etcd, or as named", "ratio", "goal", "verdict"];

pub(super) fn text(lines: &[Line]) -> String {
    let mut rows = vec![HEAD.map(str::to_owned)];
    rows.extend(lines.iter().map(Line::cells));
    columns(&rows)
}

pub(super) fn markdown(lines: &[Line], setting: &Setting) -> String {
    let mut out = format!("{}\n\n| {} |\n|---|--:|--:|--:|--:|---|\n", setting.line(), HEAD.join(" | "));
    for line in lines {
        out.push_str(&format!("| {} |\n", line.cells().join(" | ")));
    }
    out
}

pub(super) fn json(lines: &[Line], measured: &[Measured], setting: &Setting) -> Value {
    let rows: Vec<Value> = lines
        .iter()
        .map(|line| {
            json!({
                "what": line.title,
                "unit": line.unit,
                "tenure": line.tenure,
                "etcd": line.beside.filter(|(system, _)| system.target() == Target::Etcd).map(|(_, value)| value),
                "beside": line.beside.map(|(system, value)| json!({ "system": system.name(), "value": value })),
                "ratio": line.ratio.map(|ratio| ratio.median),
                "ratio_range": line.ratio.map(|ratio| [ratio.min, ratio.max]),
                "goal": line.goal.text(line.unit),
                "verdict": line.verdict,
            })
        })
        .collect();
    let figure = |one: &Measured| {
        let mut figure = one.figure.json();
        (figure["system"], figure["round"]) = (json!(one.side.system.name()), json!(one.round));
        figure
    };
    let figures: Vec<Value> = measured.iter().map(figure).collect();
    json!({
        "machine": setting.machine,
        "file_system": setting.file_system,
        "versions": setting.versions,
        "seconds": setting.seconds,
        "round_trip_ms": setting.round_trip.as_secs_f64() * 1e3,
        "rows": rows,
        "figures": figures,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_compared_with_their_own_partners() {
        // The other side has failed in the second round.
        let (ours, theirs) = ([(1, 30.0), (2, 900.0), (3, 10.0)], [(1, 10.0), (3, 5.0)]);
        assert_eq!(ratio(&ours, &theirs, Summary::Median), Some(Spread { median: 2.5, min: 2.0, max: 3.0 }));
        assert_eq!(ratio(&ours, &theirs, Summary::Max).map(|ratio| ratio.median), Some(90.0));
        assert_eq!(ratio(&ours, &[], Summary::Median), None);
        assert_eq!([Summary::Median, Summary::Max].map(|how| summary(&ours, how)), [Some(30.0), Some(900.0)]);
    }
}
