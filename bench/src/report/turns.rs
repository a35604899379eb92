//! The results of two sides that were measured in turns, as a table and as JSON.

use serde_json::{Map, Value, json};
use tenure_text::outln;

use super::{Figure, Goal, Spread, columns, with_unit};

/// A value that two sides are compared by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quantity {
    /// The name of the value in a result.
    name: &'static str,
    title: &'static str,
    unit: &'static str,
    goal: Goal,
}

impl Quantity {
    pub(crate) const RATE: Self = Self::new("per_second", "rate", "/s");
    pub(crate) const P50: Self = Self::new("p50_ms", "p50", "ms");
    pub(crate) const P99: Self = Self::new("p99_ms", "p99", "ms");
    pub(crate) const CPU: Self = Self::new("cpu_us", "CPU of all servers for each", "µs");

    pub(crate) const fn new(name: &'static str, title: &'static str, unit: &'static str) -> Self {
        Self { name, title, unit, goal: Goal::None }
    }

    pub(crate) const fn with(self, goal: Goal) -> Self {
        Self { goal, ..self }
    }
}

/// The pairs of results of two sides. Ratios are the first by the second.
#[derive(Debug)]
pub(crate) struct Turns {
    pub(crate) what: String,
    pub(crate) names: [String; 2],
    pub(crate) pairs: Vec<[Figure; 2]>,
}

/// A quantity over all pairs.
struct Compared {
    medians: [Option<f64>; 2],
    ratio: Option<Spread>,
    /// The goal and the verdict, if there is a goal.
    verdict: Option<[String; 2]>,
}

impl Turns {
    /// Prints a table, or one line of JSON that also has every result.
    pub(crate) fn print(&self, quantities: &[Quantity], json: bool) {
        if json { outln!("{}", self.json(quantities)) } else { outln!("{}", self.text(quantities)) }
    }

    fn compare(&self, Quantity { name, unit, goal, .. }: &Quantity) -> Compared {
        let median =
            |side: usize| Some(Spread::of(self.pairs.iter().filter_map(|pair| pair[side].value(name)))?.median);
        let ratio =
            Spread::of_ratios(self.pairs.iter().filter_map(|[one, other]| one.value(name).zip(other.value(name))));
        let verdict = || [goal.text(unit), goal.verdict(median(0), ratio.map(|ratio| ratio.median))];
        Compared { medians: [0, 1].map(median), ratio, verdict: (*goal != Goal::None).then(verdict) }
    }

    fn text(&self, quantities: &[Quantity]) -> String {
        let [one, other] = &self.names;
        let mut rows = vec![["", one, other, "paired ratios", ""].map(str::to_owned)];
        for quantity in quantities {
            let Compared { medians, ratio, verdict } = self.compare(quantity);
            let [one, other] = medians
                .map(|value| value.map_or_else(|| "not counted".to_owned(), |value| with_unit(value, quantity.unit)));
            let ratio = ratio.map_or_else(|| "–".to_owned(), Spread::as_ratio);
            let verdict = verdict.map(|[goal, verdict]| format!("goal {goal}: {verdict}")).unwrap_or_default();
            rows.push([quantity.title.to_owned(), one, other, ratio, verdict]);
        }
        format!("{}; medians, pairs: {}\n{}", self.what, self.pairs.len(), columns(&rows))
    }

    fn json(&self, quantities: &[Quantity]) -> Value {
        let of = |quantity: &Quantity| {
            let Compared { medians, ratio, verdict } = self.compare(quantity);
            let (range, ratio) = (ratio.map(|ratio| [ratio.min, ratio.max]), ratio.map(|ratio| ratio.median));
            let (goal, verdict) = verdict.map(|[goal, verdict]| (goal, verdict)).unzip();
            let value =
                json!({ "medians": medians, "ratio": ratio, "ratio_range": range, "goal": goal, "verdict": verdict });
            (quantity.name.to_owned(), value)
        };
        let pairs: Vec<_> = self.pairs.iter().map(|pair| pair.each_ref().map(Figure::json)).collect();
        let compared: Map<_, _> = quantities.iter().map(of).collect();
        json!({ "what": self.what, "sides": self.names, "compared": compared, "pairs": pairs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Target;

    #[test]
    fn table_has_medians_ratios_and_verdicts_and_says_what_was_not_counted() {
        let figure = |rate| Figure { values: vec![("per_second", rate)], ..Figure::new(String::new(), Target::Tenure) };
        let pairs = [[30.0, 20.0], [10.0, 10.0], [80.0, 40.0]].map(|pair| pair.map(figure)).into();
        let turns = Turns { what: "work".to_owned(), names: ["a", "b"].map(str::to_owned), pairs };
        let quantities = [Quantity::RATE.with(Goal::RatioAtLeast(2.0)), Quantity::CPU];
        let text = turns.text(&quantities).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains("rate 30.0/s 20.0/s 1.50× (1.00 to 2.00) goal ≥ 2.00×: short by 25 %"), "{text}");
        assert!(text.ends_with("not counted not counted –"), "{text}");
        assert_eq!(turns.json(&quantities)["compared"]["per_second"]["ratio"], 1.5);
    }
}
