//! Writes documents as YAML that all readers understand alike. Readers of YAML 1.1, such as kubectl and `apply`, do not
//! take `no`, `1_0` or `1:30` for text. So every text is quoted unless all readers take it for text without quotes.

use serde_json::Value;

use crate::escape::is_hidden;

/// Returns the document in block style, with a line break at the end.
#[must_use]
pub fn write(value: &Value) -> String {
    let mut out = String::new();
    block(value, 0, &mut out);
    out
}

fn block(value: &Value, indent: usize, out: &mut String) {
    let margin = " ".repeat(indent);
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                out.extend([&margin, &text(key), ":"]);
                match value {
                    Value::Object(fields) if !fields.is_empty() => {
                        out.push('\n');
                        block(value, indent + 2, out);
                    }
                    Value::Array(items) if !items.is_empty() => {
                        out.push('\n');
                        block(value, indent, out);
                    }
                    _ => out.extend([" ", &scalar(value), "\n"]),
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let begin = out.len();
                block(item, indent + 2, out);
                // Puts the dash into the indentation of the first line of the item.
                out.replace_range(begin + indent..begin + indent + 1, "-");
            }
        }
        _ => out.extend([&margin, &scalar(value), "\n"]),
    }
}

/// Formats a value that fits on a line: a scalar, or an empty list or mapping.
fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), text)
}

fn text(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            '\n' => quoted.push_str("\\n"),
            c if is_hidden(c) && c > '\u{ffff}' => quoted.push_str(&format!("\\U{:08x}", u32::from(c))),
            c if is_hidden(c) || matches!(c, '\u{fffe}' | '\u{ffff}') => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(c)))
            }
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Tells whether all readers take this for text without quotes. That is so for words, names, and durations such as
/// `15s`.
fn is_plain(text: &str) -> bool {
    const OTHERS: &[&str] = &["y", "yes", "n", "no", "on", "off", "true", "false", "null"];
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/'))
        && !OTHERS.contains(&text.to_ascii_lowercase().as_str());
    let is_duration = text
        .strip_suffix('s')
        .is_some_and(|number| number.starts_with(|c: char| c.is_ascii_digit()) && number.parse::<f64>().is_ok());
    is_word || is_duration
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::{Documents, Rules};

    #[test]
    fn a_text_is_read_as_it_was_written() {
        let odd = "1_0 yes NO on off y n 0o7 017 0x1F 0b1 ~ null True 1:30 190:20:30 1e3 .5 .inf = << 2024-01-01 +1 1,000 - ? !x &a *a %a @a `a {a} [a] | > 15s";
        let spaced = [
            "",
            " lead",
            "trail ",
            "a: b",
            "a #b",
            "- a",
            "two\nlines\n",
            "tab\t",
            "\r",
            "\u{85}x",
            "\u{2028}",
            "\"q\" 'q' \\",
            "é😀",
            "\u{1b}[2K",
            "\u{feff}\u{ffff}\u{7f}\u{e0041}",
        ];
        let all: Value =
            odd.split(' ').chain(spaced).map(|text| (text, serde_json::json!([text, {text: -2.5}]))).collect();
        let written = write(&all);
        let rules = Rules { max_depth: 8, max_values: 1_000, max_bytes: 10_000, ignores_tags: false };
        assert_eq!(Value::from(Documents::new(&written, 1, rules).next().unwrap().unwrap()), all, "{written}");
    }

    #[test]
    fn yaml_looks_like_that_of_kubectl() {
        let value = serde_json::json!({"a": [{"b": 1, "c": {"d": []}}, {"b": true}], "e": {}, "f": [["x"], "15s", "15"], "g": null});
        assert_eq!(
            write(&value),
            "a:\n- b: 1\n  c:\n    d: []\n- b: true\ne: {}\nf:\n- - x\n- 15s\n- \"15\"\ng: null\n"
        );
    }
}
