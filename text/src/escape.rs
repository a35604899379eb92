//! Escapes for the texts of users, on terminals, in logs, in JSON and in pages.

use std::{borrow::Cow, fmt::Write as _};

/// Tells whether a reader would not see this character, or a terminal or browser would obey it: control characters,
/// separators of lines, characters without a width, and those that change the direction of writing.
#[must_use]
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(c, '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Spells out the hidden characters of a text.
#[must_use]
pub fn shown(text: &str) -> Cow<'_, str> {
    if !text.chars().any(is_hidden) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_hidden(c) {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

/// Spells out the hidden characters that a writer of JSON has left in its strings. The document keeps its meaning and
/// its layout: JSON has no control character of ASCII in a string, so those in `json` lie between values.
#[must_use]
pub fn in_json(json: &str) -> Cow<'_, str> {
    let is_left = |c: char| c >= '\u{7f}' && is_hidden(c);
    if json.bytes().all(|byte| byte < 0x7f) || !json.chars().any(is_left) {
        return Cow::Borrowed(json);
    }
    let mut out = String::with_capacity(json.len() + 8);
    for c in json.chars() {
        if is_left(c) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(out, "\\u{unit:04x}");
            }
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_are_spelt_out() {
        assert_eq!(shown("plain é 😀"), "plain é 😀");
        assert_eq!(shown("a\u{1b}[2Kb\r\n\t\u{9b}\u{202e}\u{7}"), r"a\u{1b}[2Kb\r\n\t\u{9b}\u{202e}\u{7}");
        assert_eq!(shown("\u{200b}\u{61c}\u{2060}\u{feff}"), r"\u{200b}\u{61c}\u{2060}\u{feff}");
    }

    #[test]
    fn json_hides_nothing_and_keeps_its_meaning() {
        let value = serde_json::json!({"k\u{202e}": ["é😀\n\u{1b}\u{7f}\u{9b}\\\u{2028}\u{e0041}"]});
        let written = serde_json::to_string_pretty(&value).unwrap();
        let escaped = in_json(&written);
        assert!(escaped.contains("é😀") && escaped.lines().count() == written.lines().count(), "{escaped}");
        assert!(!escaped.replace('\n', "").contains(is_hidden), "{escaped:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
