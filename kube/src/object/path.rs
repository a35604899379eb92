//! The place of a value in an object, and what was found there.

use std::fmt::{self, Display, Formatter};

/// The place of a value, as a list of steps that ends at the root of the object. It is only written out when there is
/// something to say.
#[derive(Clone, Copy, Debug)]
pub(super) enum Path<'a> {
    Root,
    Field(&'a Self, &'a str),
    Item(&'a Self, usize),
}

impl Display for Path<'_> {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => write!(formatter, "{name}"),
            Self::Field(parent, name) => write!(formatter, "{parent}.{name}"),
            Self::Item(parent, index) => write!(formatter, "{parent}[{index}]"),
        }
    }
}

/// Remarks for the client, each of them once.
#[derive(Debug, Default)]
pub(super) struct Findings {
    texts: Vec<String>,
    bytes: usize,
}

impl Findings {
    /// The largest number of bytes in all remarks. They become headers, and a client could send a million unknown fields.
    const MAX_BYTES: usize = 4096;

    pub(super) fn add(&mut self, text: impl FnOnce() -> String) {
        if self.bytes >= Self::MAX_BYTES {
            return;
        }
        let mut text = text();
        text.truncate(text.floor_char_boundary(Self::MAX_BYTES - self.bytes));
        if !self.texts.contains(&text) {
            self.bytes += text.len();
            self.texts.push(text);
        }
    }

    pub(super) fn into_texts(self) -> Vec<String> {
        self.texts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remarks_are_bounded() {
        let mut findings = Findings::default();
        for number in 0..100_000 {
            findings.add(|| format!("é unknown field \"{number}\""));
        }
        findings.add(|| "x".repeat(10_000));
        let bytes: usize = findings.into_texts().iter().map(String::len).sum();
        assert!((4090..=4096).contains(&bytes), "{bytes}");
    }
}
