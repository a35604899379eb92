//! A table of figures, each with its goal.

use std::time::Duration;

use anyhow::ensure;
use hdrhistogram::Histogram;
use serde_json::json;
use tenure_text::{out, outln};

use super::numbers::{Goal, columns, with_unit};

/// A figure with its goal.
#[derive(Debug)]
pub(crate) struct Row {
    what: String,
    value: f64,
    unit: &'static str,
    goal: Goal,
}

impl Row {
    pub(crate) fn new(what: impl Into<String>, value: f64, unit: &'static str, goal: Goal) -> Self {
        Self { what: what.into(), value, unit, goal }
    }
}

pub(crate) fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns a quantile of times in nanoseconds as milliseconds. Fails if nothing was measured.
pub(crate) fn quantile_ms(times: &Histogram<u64>, quantile: f64) -> anyhow::Result<f64> {
    ensure!(!times.is_empty(), "nothing was granted during a measurement");
    Ok(times.value_at_quantile(quantile) as f64 / 1e6)
}

/// Prints rows as a table, or as lines of JSON. The figures of a quick run get no verdict.
pub(crate) fn print_rows(rows: &[Row], quick: bool, json: bool) {
    let mut table = vec![["what", "figure", "goal", "verdict"].map(str::to_owned)];
    for Row { what, value, unit, goal } in rows {
        let verdict = if quick { "not judged".to_owned() } else { goal.verdict(Some(*value), None) };
        if json {
            let goal = goal.text(unit);
            outln!("{}", json!({ "what": what, "value": value, "unit": unit, "goal": goal, "verdict": verdict }));
        } else {
            table.push([what.clone(), with_unit(*value, unit), goal.text(unit), verdict]);
        }
    }
    if !json {
        out!("{}", columns(&table));
    }
}
