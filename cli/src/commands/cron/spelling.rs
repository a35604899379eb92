//! Schedules as people write them: spellings that croner and jiff read differently or not at all, and those that
//! seldom mean what was meant.

use std::time::Duration;

use crate::base::text::parse_duration;

const DAYS: &[&str] = &["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const MONTHS: &[&str] = &[
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// One field of a schedule.
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) values: &'static str,
    first: usize,
    count: usize,
    names: &'static [&'static str],
    /// The unit of `@every` for one step; empty if there is none.
    unit: &'static str,
}

/// The fields of a schedule. The first may be left out.
pub(super) const FIELDS: [Field; 6] = [
    Field { name: "second", values: "0-59", first: 0, count: 60, names: &[], unit: "s" },
    Field { name: "minute", values: "0-59", first: 0, count: 60, names: &[], unit: "m" },
    Field { name: "hour", values: "0-23", first: 0, count: 24, names: &[], unit: "h" },
    Field { name: "day of month", values: "1-31", first: 1, count: 31, names: &[], unit: "d" },
    Field { name: "month", values: "1-12 or jan-dec", first: 1, count: 12, names: MONTHS, unit: "" },
    Field { name: "day of week", values: "0-7 or sun-sat", first: 0, count: 7, names: DAYS, unit: "d" },
];

impl Field {
    /// Spells out the days of the week that stored schedules may have, and that croner would read differently.
    pub(super) fn explicit(&self, word: &str) -> String {
        let items = word.split(',').map(|item| if self.names == DAYS { explicit_weekdays(item) } else { item.into() });
        items.collect::<Vec<_>>().join(",")
    }

    /// Writes names as numbers, and ranges that wrap as lists. What is not understood stays as it is.
    pub(super) fn respell(&self, word: &str) -> String {
        let items = word.split(',').map(|item| self.respell_item(item).unwrap_or_else(|| item.to_owned()));
        items.collect::<Vec<_>>().join(",")
    }

    fn respell_item(&self, item: &str) -> Option<String> {
        let (range, rest) = item.split_at(item.find(['/', '#']).unwrap_or(item.len()));
        let Some((from, to)) = range.split_once('-') else { return Some(format!("{}{rest}", self.value(range)?)) };
        let (from, to) = (self.value(from)?, self.value(to)?);
        if from <= to {
            return Some(format!("{from}-{to}{rest}"));
        }
        let step = if rest.is_empty() { 1 } else { rest.strip_prefix('/')?.parse().ok().filter(|step| *step > 0)? };
        let values = (from..self.first + self.count).chain(self.first..=to).step_by(step);
        Some(values.map(|value| value.to_string()).collect::<Vec<_>>().join(","))
    }

    fn value(&self, text: &str) -> Option<usize> {
        let named = self.names.iter().position(|name| text.len() >= 3 && name.starts_with(&text.to_lowercase()));
        let end = self.first + self.count + usize::from(self.names == DAYS);
        named.map(|at| self.first + at).or_else(|| text.parse().ok().filter(|value| (self.first..end).contains(value)))
    }

    /// Warns of a step that is not the time between two runs, because steps begin anew with their field.
    fn uneven_step(&self, item: &str) -> Option<String> {
        let (range, step) = item.split_once('/')?;
        let (Self { name, values, unit, .. }, step) = (self, step.parse::<usize>().ok()?);
        let is_uneven = range == "*" && matches!(*unit, "s" | "m" | "h") && self.count.checked_rem(step)? != 0;
        let instead =
            if unit.is_empty() { "list the months".to_owned() } else { format!("write '@every {step}{unit}'") };
        (step > self.count || is_uneven).then(|| {
            format!(
                "{item:?} does not keep runs {step} apart, because the step restarts with the range of the {name} \
                 field ({values}): {instead}"
            )
        })
    }
}

fn explicit_weekdays(item: &str) -> String {
    let (days, mut which) = item.split_at(item.find(['#', 'L', 'l']).unwrap_or(item.len()));
    // `5#2L` and `5LL` mean the last Friday.
    if !days.is_empty() && which.ends_with(['L', 'l']) && which.chars().all(|c| "#Ll0123456789".contains(c)) {
        which = "#L";
    }
    match days.split_once('/') {
        // A step from one day runs up to 7, so `5/2` includes Sunday.
        Some((from, step)) if from.ends_with(char::is_alphanumeric) && !from.contains('-') => {
            format!("{from}-7/{step}{which}")
        }
        _ => format!("{days}{which}"),
    }
}

/// Reads the intervals that stored schedules may have, and that jiff rejects: `1.5d`, `.5h`, `30s 1m`.
pub(super) fn sum_of_terms(mut text: &str) -> Option<Duration> {
    let mut ms = 0.0;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && !matches!(c, '.' | ','))?);
        let (unit, rest) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_alphabetic() && c != ' ').unwrap_or(rest.len()));
        if number.contains(',') {
            parse_duration(&format!("{number}s")).ok()?;
        }
        let unit = parse_duration(&format!("1{unit}")).ok().filter(|unit| !unit.is_zero())?;
        ms += number.replace(',', ".").parse::<f64>().ok()? * unit.as_secs_f64() * 1e3;
        text = rest;
    }
    Duration::try_from_secs_f64(ms.round() / 1e3).ok()
}

/// Returns the warnings about the five or six fields of a valid schedule.
pub(super) fn warnings(words: &[&str]) -> Vec<String> {
    let fields = FIELDS.iter().rev().zip(words.iter().rev());
    let steps = fields.filter_map(|(field, word)| word.split(',').find_map(|item| field.uneven_step(item)));
    steps.chain(weekdays_of_quartz(words)).collect()
}

fn weekdays_of_quartz(words: &[&str]) -> Option<String> {
    let [.., "?", _, weekday] = words else { return None };
    let named = |sunday: usize| {
        let before = std::iter::once(',').chain(weekday.chars());
        let name = |(before, symbol): (char, char)| match symbol.to_digit(8).filter(|_| matches!(before, ',' | '-')) {
            Some(digit) => DAYS[(digit as usize + 7 - sunday) % 7][..3].to_owned(),
            None => symbol.to_string(),
        };
        before.zip(weekday.chars()).map(name).collect::<String>()
    };
    let (here, there) = (named(0), named(1));
    (here != there)
        .then(|| format!("the day of week {weekday:?} means {here} here, but {there} in Quartz: write one of these"))
}
