//! Characters that word processors, chats and web pages put in place of those of ASCII, or that nobody sees.
//!
//! They are right in a comment or a quoted text. So this module refuses nothing; it explains the error of a parser.

use std::fmt;

use crate::escape::is_hidden;

/// The number of lines before and after an error in which a look-alike may be its cause.
const MAX_DISTANCE: usize = 10;

/// A character that is easily taken for another one, or for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookAlike {
    character: char,
    name: &'static str,
    /// The character that was probably meant.
    meant: Option<char>,
}

impl fmt::Display for LookAlike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (U+{:04X})", self.name, u32::from(self.character))
    }
}

impl LookAlike {
    /// Describes a character, if it is a look-alike.
    #[must_use]
    pub fn of(character: char) -> Option<Self> {
        let (name, meant) = match character {
            ' '..='~' | '\t' | '\n' | '\r' => return None,
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", Some(' ')),
            '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("a typographic space", Some(' ')),
            '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' => ("a typographic quotation mark", Some('"')),
            '\u{2018}'..='\u{201b}' | '\u{b4}' | '\u{2032}' => ("a typographic apostrophe", Some('\'')),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", Some('-')),
            '\u{ff01}'..='\u{ff5e}' => ("a full-width character", char::from_u32(u32::from(character) - 0xfee0)),
            '\u{200b}' => ("a zero-width space", None),
            '\u{ad}' => ("a soft hyphen", None),
            '\u{feff}' => ("a byte order mark", None),
            _ if is_hidden(character) => ("an invisible character", None),
            _ => return None,
        };
        Some(Self { character, name, meant })
    }

    /// Returns the character of ASCII that was probably meant. `None` means that this one should not be there.
    #[must_use]
    pub const fn meant(self) -> Option<char> {
        self.meant
    }

    /// Says what to do about the character.
    #[must_use]
    pub fn advice(self) -> String {
        match self.meant {
            None => "delete it".to_owned(),
            Some(' ') => "type a plain space".to_owned(),
            Some(meant) => format!("type {meant} in its place"),
        }
    }
}

/// Returns the first look-alike among the characters of a text that pass a test.
pub fn first(text: &str, counts: impl Fn(char) -> bool) -> Option<LookAlike> {
    text.chars().filter(|c| counts(*c)).find_map(LookAlike::of)
}

/// Returns a clause to append to an error in this line of a file, counted from 1. It names the first look-alike of the
/// line that is not in a comment, and is empty if there is none.
#[must_use]
pub fn in_line(file: &str, line: usize) -> String {
    file.lines().nth(line.saturating_sub(1)).and_then(|text| clause(text, line)).unwrap_or_default()
}

/// Returns a clause as [`in_line`] does, about the nearest of the lines around this one that has a look-alike. Parsers
/// often notice a wrong quotation mark or indentation in another line than its own.
#[must_use]
pub fn near_line(file: &str, line: usize) -> String {
    let around = file.lines().zip(1_usize..).take(line + MAX_DISTANCE).skip(line.saturating_sub(MAX_DISTANCE + 1));
    let clauses = around.filter_map(|(text, other)| Some((other.abs_diff(line), clause(text, other)?)));
    clauses.min_by_key(|(distance, _)| *distance).map(|(_, clause)| clause).unwrap_or_default()
}

fn clause(text: &str, line: usize) -> Option<String> {
    let code = if text.starts_with('#') { "" } else { text.split(" #").next().unwrap_or(text) };
    let (column, found) = code.chars().zip(1_usize..).find_map(|(c, column)| Some((column, LookAlike::of(c)?)))?;
    Some(format!("; line {line} has {found} in column {column}: {}", found.advice()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn look_alike_is_named_with_its_place() {
        let file = "# “fine”\nné:\u{a0}1\nb = “x”\nc\u{ff1a} 1 # –\nd: é😀 # –\n\u{200b}";
        assert_eq!(in_line(file, 2), "; line 2 has a no-break space (U+00A0) in column 4: type a plain space");
        assert!(in_line(file, 3).ends_with("quotation mark (U+201C) in column 5: type \" in its place"));
        assert!(in_line(file, 4).ends_with("type : in its place"));
        assert!(in_line(file, 6).ends_with("a zero-width space (U+200B) in column 1: delete it"));
        assert_eq!([1, 5, 7].map(|line| in_line(file, line)), ["", "", ""]);
        assert_eq!([1, 3, 16].map(|line| near_line(file, line)), [2, 3, 6].map(|line| in_line(file, line)));
        assert_eq!(near_line(file, 17), "");
    }
}
