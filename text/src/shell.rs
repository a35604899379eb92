//! Commands that are printed for people to paste into a shell. No word of them may run anything or become two.

use std::{borrow::Cow, fmt::Write as _};

use crate::escape::is_hidden;

/// Quotes a word for a POSIX shell, unless it needs no quotes. The result is one line without hidden characters.
#[must_use]
pub fn quote(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,@%+=".contains(c);
    // zsh expands a word that begins with an equals sign.
    if !word.is_empty() && word.chars().all(is_plain) && !word.starts_with('=') {
        return Cow::Borrowed(word);
    }
    if !word.contains(is_hidden) {
        return Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")));
    }
    // A shell that does not know $'…' reads a dollar sign and plain quotes, so no apostrophe may stand inside.
    let mut quoted = String::from("$'");
    for c in word.chars() {
        if is_hidden(c) || matches!(c, '\'' | '\\') {
            for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(quoted, "\\{byte:03o}");
            }
        } else {
            quoted.push(c);
        }
    }
    Cow::Owned(quoted + "'")
}

/// Joins words to a command.
pub fn command(words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    words.into_iter().map(|word| quote(word.as_ref()).into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_reads_each_word_as_it_was() {
        let words =
            ["a-1", "", "a b", "$(echo x)", "`x`;y", "it's", "\"\\", "~", "*", "#", "!x", "é", "a\n'\\\u{202e}7\n"];
        let line = command(words);
        assert!(line.starts_with("a-1 '' 'a b' ") && !line.contains(is_hidden), "{line}");
        let ran = std::process::Command::new("bash").args(["-c", &format!(r"printf '%s\0' {line}")]).output().unwrap();
        assert_eq!(String::from_utf8(ran.stdout).unwrap().split_terminator('\0').collect::<Vec<_>>(), words);
    }
}
