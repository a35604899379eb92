//! Reads the TOML of the configuration, the policy and the file of tokens, and finds the places of their errors.

use std::{ops::RangeInclusive, path::Path, time::Duration};

use serde::de::DeserializeOwned;
use tenure_text::look_alike;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{ConfigError, units::DurationText};

/// The text of the file, for the line numbers of errors.
pub(crate) struct Source<'a> {
    pub(crate) text: &'a str,
    pub(crate) file: &'a Path,
}

impl Source<'_> {
    /// Reads the text as TOML.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, ConfigError> {
        toml::from_str(&without_points(self.text)).map_err(|error| {
            let mut error = self.reword(&error);
            error.message.push_str(&look_alike::near_line(self.text, error.line.unwrap_or(1)));
            error
        })
    }

    fn line_of(&self, at: usize) -> usize {
        self.text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count() + 1
    }

    pub(crate) fn error_for_file(&self, key: &str, message: impl Into<String>) -> ConfigError {
        ConfigError { file: self.file.to_owned(), line: None, key: key.into(), message: message.into() }
    }

    pub(crate) fn error_at<T>(&self, value: &Spanned<T>, key: &str, message: impl Into<String>) -> ConfigError {
        let line = self.line_of(value.span().start);
        let message = message.into() + look_alike::in_line(self.text, line).as_str();
        ConfigError { line: Some(line), ..self.error_for_file(key, message) }
    }

    pub(super) fn within(
        &self,
        key: &str,
        value: &Spanned<u64>,
        range: RangeInclusive<u64>,
    ) -> Result<(), ConfigError> {
        if range.contains(value.get_ref()) {
            return Ok(());
        }
        let (low, high) = range.into_inner();
        let message =
            if high == u64::MAX { format!("must be {low} or more") } else { format!("must be from {low} to {high}") };
        Err(self.error_at(value, key, format!("{} is out of range: {message}", value.get_ref())))
    }

    pub(super) fn duration(
        &self,
        key: &str,
        given: Option<&Spanned<DurationText>>,
        default: Duration,
        range: RangeInclusive<Duration>,
    ) -> Result<Duration, ConfigError> {
        let Some(given) = given else { return Ok(default) };
        let value = given.get_ref().0;
        if range.contains(&value) {
            return Ok(value);
        }
        Err(self.error_at(
            given,
            key,
            format!("{value:?} is out of range: must be from {:?} to {:?}", range.start(), range.end()),
        ))
    }

    /// Rewords the parser's own errors, so that they name the key and suggest the right one.
    fn reword(&self, error: &toml::de::Error) -> ConfigError {
        let start = error.span().map(|span| span.start);
        let line = start.map(|at| self.line_of(at));
        let section = start.map(|at| self.section_before(at)).unwrap_or_default();
        let on_line = line.and_then(|line| self.text.lines().nth(line - 1)).unwrap_or_default();
        let named = on_line.split_once('=').map_or(on_line, |(key, _)| key).trim().trim_matches(['[', ']']).to_owned();
        let message = error.message();
        if let Some(missing) = quoted_after(message, "missing field ") {
            // The span of a missing key is its table. For the root table, that is the whole file.
            let line = line.filter(|_| on_line.trim_start().starts_with('['));
            return ConfigError {
                file: self.file.to_owned(),
                line,
                key: missing.into(),
                message: "must be set".into(),
            };
        }
        let (key, message) = match quoted_after(message, "unknown field ") {
            Some(unknown) => {
                let known: Vec<&str> = message.split('`').skip(3).step_by(2).collect();
                let hint = match nearest(unknown, &known) {
                    Some(near) => format!("unknown key; did you mean `{near}`?"),
                    None => format!("unknown key; the keys known here are {}", known.join(", ")),
                };
                (unknown.to_owned(), hint)
            }
            None => (named, message.trim().replace('\n', "; ")),
        };
        let key = if section.is_empty() || key == section || key.is_empty() { key } else { format!("{section}.{key}") };
        ConfigError { file: self.file.to_owned(), line, key, message }
    }

    /// Returns the name of the section that a position in the text belongs to.
    fn section_before(&self, at: usize) -> String {
        let before = self.text.get(..at).unwrap_or(self.text);
        let header = before.lines().rev().map(str::trim).find(|line| line.starts_with('['));
        header
            .map(|line| line.split('#').next().unwrap_or(line).trim().trim_matches(['[', ']']).to_owned())
            .unwrap_or_default()
    }
}

/// Writes numbers such as `3.0`, which templates make of whole ones, without their point. All places stay as they are.
/// `3.000` stays, because it may mean three thousand.
fn without_points(text: &str) -> String {
    let mut tidy = text.to_owned();
    let Ok(table) = DeTable::parse(text) else { return tidy };
    let mut values: Vec<_> = table.get_ref().values().collect();
    while let Some(value) = values.pop() {
        match value.get_ref() {
            DeValue::Table(table) => values.extend(table.values()),
            DeValue::Array(items) => values.extend(items.iter()),
            DeValue::Float(_) => {
                let span = value.span();
                if let Some(point) = [".0", ".00"].iter().find(|point| text[span.clone()].ends_with(**point)) {
                    tidy.replace_range(span.end - point.len()..span.end, &" ".repeat(point.len()));
                }
            }
            _ => {}
        }
    }
    tidy
}

fn quoted_after<'a>(message: &'a str, prefix: &str) -> Option<&'a str> {
    message.strip_prefix(prefix)?.strip_prefix('`')?.split('`').next()
}

/// Returns the known key that an unknown one was probably meant to be, if one is similar.
fn nearest<'a>(unknown: &str, known: &[&'a str]) -> Option<&'a str> {
    let (distance, near) = known.iter().map(|known| (strsim::levenshtein(unknown, known), *known)).min()?;
    (distance <= 1 + unknown.len() / 4).then_some(near)
}
