//! Escapes for the texts of users, on terminals and in pages.

use std::borrow::Cow;

/// Tells whether a reader would not see this character, or a terminal or browser would obey it: control characters,
/// separators of lines, characters without a width, and those that change the direction of writing.
#[must_use]
pub fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_are_spelt_out() {
        assert_eq!(shown("plain é 😀"), "plain é 😀");
        assert_eq!(shown("a\u{1b}[2Kb\r\n\t\u{9b}\u{202e}\u{7}"), r"a\u{1b}[2Kb\r\n\t\u{9b}\u{202e}\u{7}");
        assert_eq!(shown("\u{200b}\u{61c}\u{2060}\u{feff}"), r"\u{200b}\u{61c}\u{2060}\u{feff}");
    }
}
