//! The arithmetic of reports: medians, ratios, verdicts and readable numbers.

/// The median and the range of some values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Returns `None` if there is no value.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_unstable_by(f64::total_cmp);
        let (min, max, n) = (*values.first()?, *values.last()?, values.len());
        Some(Self { median: f64::midpoint(values[(n - 1) / 2], values[n / 2]), min, max })
    }

    /// Divides within each pair. The two of a pair were measured one after the other, so a slow minute of the machine
    /// changes both and leaves their ratio. A pair that would divide by zero is left out.
    pub(crate) fn of_ratios(pairs: impl IntoIterator<Item = (f64, f64)>) -> Option<Self> {
        Self::of(pairs.into_iter().filter(|(_, other)| *other > 0.0).map(|(one, other)| one / other))
    }

    /// Formats ratios, such as `1.10× (0.98 to 1.21)`.
    pub(crate) fn as_ratio(self) -> String {
        let [median, min, max] = [self.median, self.min, self.max].map(number);
        if min == max { format!("{median}×") } else { format!("{median}× ({min} to {max})") }
    }
}

/// The goal for a value, by itself or in relation to the one that it is compared with.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Goal {
    RatioAtLeast(f64),
    RatioAtMost(f64),
    AtLeast(f64),
    AtMost(f64),
    /// There is no goal, and the value is for information.
    None,
}

impl Goal {
    /// Returns `PASS`, or says how much is missing.
    pub(crate) fn verdict(self, value: Option<f64>, ratio: Option<f64>) -> String {
        let Some(value) = value else { return "not measured".to_owned() };
        let at_least = |value: f64, goal: f64| match value >= goal {
            true => "PASS".to_owned(),
            false => format!("short by {:.0} %", (1.0 - value / goal) * 100.0),
        };
        let at_most = |value: f64, goal: f64| match value <= goal {
            true => "PASS".to_owned(),
            false if goal == 0.0 => format!("{value:.0} too many"),
            false => format!("over by {:.0} %", (value / goal - 1.0) * 100.0),
        };
        match (self, ratio) {
            (Self::None, _) => "for information".to_owned(),
            (Self::AtLeast(goal), _) => at_least(value, goal),
            (Self::AtMost(goal), _) => at_most(value, goal),
            (Self::RatioAtLeast(goal), Some(ratio)) => at_least(ratio, goal),
            (Self::RatioAtMost(goal), Some(ratio)) => at_most(ratio, goal),
            (Self::RatioAtLeast(_) | Self::RatioAtMost(_), None) => "not compared".to_owned(),
        }
    }

    /// Formats the goal, such as `≥ 2.00×`.
    pub(crate) fn text(self, unit: &str) -> String {
        match self {
            Self::RatioAtLeast(ratio) => format!("≥ {}×", number(ratio)),
            Self::RatioAtMost(ratio) => format!("≤ {}×", number(ratio)),
            Self::AtLeast(value) => format!("≥ {}", with_unit(value, unit)),
            Self::AtMost(value) => format!("≤ {}", with_unit(value, unit)),
            Self::None => "–".to_owned(),
        }
    }
}

/// Formats a value. One without a unit is a whole number.
pub(crate) fn with_unit(value: f64, unit: &str) -> String {
    match unit {
        "" => format!("{value:.0}"),
        "/s" | "×" => format!("{}{unit}", number(value)),
        _ => format!("{} {unit}", number(value)),
    }
}

/// Formats a number with about three digits, and with commas between thousands.
fn number(value: f64) -> String {
    if value > 0.0 && value < 0.1 {
        return format!("{value:.3}");
    }
    if value < 10.0 {
        return format!("{value:.2}");
    }
    if value < 100.0 {
        return format!("{value:.1}");
    }
    let digits = format!("{value:.0}");
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Aligns rows in columns: the first and the last to the left, and the others to the right.
pub(crate) fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let cell = |(at, text): (usize, &String)| match at == 0 || at == N - 1 {
        true => format!("{text:<width$}", width = widths[at]),
        false => format!("{text:>width$}", width = widths[at]),
    };
    let line = |row: &[String; N]| row.iter().enumerate().map(cell).collect::<Vec<_>>().join("  ");
    rows.iter().map(|row| format!("{}\n", line(row).trim_end())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_say_how_much_is_missing() {
        let of = |goal: Goal| goal.verdict(Some(30.0), Some(3.0));
        assert_eq!(of(Goal::RatioAtLeast(3.0)), "PASS");
        assert_eq!(of(Goal::RatioAtLeast(4.0)), "short by 25 %");
        assert_eq!(of(Goal::RatioAtMost(2.0)), "over by 50 %");
        assert_eq!(of(Goal::AtMost(30.0)), "PASS");
        assert_eq!(of(Goal::AtMost(0.0)), "30 too many");
        assert_eq!(of(Goal::AtLeast(40.0)), "short by 25 %");
        assert_eq!(Goal::RatioAtLeast(1.0).verdict(Some(1.0), None), "not compared");
        assert_eq!(Goal::AtLeast(1.0).verdict(None, None), "not measured");
    }

    #[test]
    fn rounds_become_one_number_and_numbers_are_readable() {
        assert_eq!(Spread::of([3.0, 1.0, 2.0]), Some(Spread { median: 2.0, min: 1.0, max: 3.0 }));
        assert_eq!(Spread::of([4.0, 1.0]), Some(Spread { median: 2.5, min: 1.0, max: 4.0 }));
        assert_eq!(Spread::of([]), None);
        assert_eq!(
            [0.0123, 0.456, 12.34, 123.4, 1_234_567.0].map(number),
            ["0.012", "0.46", "12.3", "123", "1,234,567"]
        );
    }

    #[test]
    fn paired_ratios_show_a_loss_that_the_medians_hide() {
        // The medians of both sides are 80, but the first is slower in two pairs of three.
        let ratios = Spread::of_ratios([(40.0, 50.0), (80.0, 100.0), (100.0, 80.0)]).expect("three ratios");
        assert_eq!(ratios.as_ratio(), "0.80× (0.80 to 1.25)");
        assert_eq!(Spread::of_ratios([(1.0, 0.0)]), None);
    }
}
