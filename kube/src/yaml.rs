//! YAML bodies, read by the rules of YAML 1.1 as Kubernetes does: `yes`, `no`, `on`, `off`, `y` and `n` are booleans, and
//! numbers may begin with `0x`, `0o` or `0b`. There are no merge keys (`<<`).

use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::{Map, Value};

use crate::size::Size;

/// The greatest depth of a document, which is that of serde_json for JSON.
const MAX_DEPTH: usize = 128;

/// The greatest length of a text. The parser may read all of it before it returns the first value.
const MAX_BYTES: usize = 256 << 10;

/// Reads the first document of a text.
///
/// # Errors
/// Returns what is wrong with the text.
pub(crate) fn read(text: &[u8]) -> Result<Value, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("yaml: the text has more than {MAX_BYTES} bytes; send JSON instead"));
    }
    let text = std::str::from_utf8(text).map_err(|error| format!("yaml: {error}"))?;
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: HashMap::new(), size: Size::default() };
    loop {
        match reader.event()? {
            Event::StreamEnd => return Ok(Value::Null),
            Event::DocumentStart(_) => {
                let event = reader.event()?;
                return reader.value(event, 0);
            }
            _ => {}
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The values that aliases can repeat, with their sizes.
    anchors: HashMap<usize, (Value, Size)>,
    size: Size,
}

impl<'a> Reader<'a> {
    fn event(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next_event() {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(format!("yaml: line {}: {}", error.marker().line(), error.info())),
            None => Ok(Event::StreamEnd),
        }
    }

    fn count(&mut self, part: Size) -> Result<(), String> {
        self.size.grow(part).map_err(|limit| format!("yaml: {limit}"))
    }

    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Value, String> {
        if depth > MAX_DEPTH {
            return Err(format!("yaml: the document has more than {MAX_DEPTH} levels"));
        }
        let before = self.size;
        self.count(Size { values: 1, bytes: if let Event::Scalar(text, ..) = &event { text.len() } else { 0 } })?;
        let (anchor, value) = match event {
            Event::Scalar(text, ScalarStyle::Plain, anchor, None) => (anchor, plain(&text)),
            Event::Scalar(text, _, anchor, _) => (anchor, text.into()),
            Event::Alias(anchor) => {
                let (value, size) = self.anchors.get(&anchor).cloned().ok_or("yaml: an alias names nothing")?;
                self.count(size)?;
                return Ok(value);
            }
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                loop {
                    match self.event()? {
                        Event::SequenceEnd => break (anchor, Value::Array(items)),
                        event => items.push(self.value(event, depth + 1)?),
                    }
                }
            }
            Event::MappingStart(anchor, _) => (anchor, Value::Object(self.mapping(depth)?)),
            _ => return Err("yaml: a value is missing".to_owned()),
        };
        if anchor > 0 {
            let size = Size { values: self.size.values - before.values, bytes: self.size.bytes - before.bytes };
            self.count(size)?;
            self.anchors.insert(anchor, (value.clone(), size));
        }
        Ok(value)
    }

    fn mapping(&mut self, depth: usize) -> Result<Map<String, Value>, String> {
        let mut fields = Map::new();
        loop {
            let key = match self.event()? {
                Event::MappingEnd => return Ok(fields),
                Event::Scalar(text, ScalarStyle::Plain, ..) => match plain(&text) {
                    Value::String(text) => text,
                    other => other.to_string(),
                },
                Event::Scalar(text, ..) => text.into_owned(),
                _ => return Err("yaml: a key is not a text".to_owned()),
            };
            self.count(Size { values: 0, bytes: key.len() })?;
            let event = self.event()?;
            let value = self.value(event, depth + 1)?;
            if fields.contains_key(&key) {
                return Err(format!("yaml: key {} is already set in its map", tenure_lease::quoted(&key)));
            }
            fields.insert(key, value);
        }
    }
}

/// Returns the value of a text without quotes.
fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => return true.into(),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => return false.into(),
        _ => {}
    }
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return text.into();
    }
    let digits = text.replace('_', "");
    match integer(&digits) {
        Some(number) => number.into(),
        // Rust would also take `inf` and `nan`.
        None if digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-')) => {
            digits.parse::<f64>().ok().and_then(serde_json::Number::from_f64).map_or_else(|| text.into(), Value::Number)
        }
        None => text.into(),
    }
}

fn integer(text: &str) -> Option<i64> {
    let (sign, digits) =
        text.strip_prefix('-').map_or(("", text.strip_prefix('+').unwrap_or(text)), |rest| ("-", rest));
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x', ..] => (16, &digits[2..]),
        [b'0', b'o', ..] => (8, &digits[2..]),
        [b'0', b'b', ..] => (2, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    // The parser below would take a second sign.
    if !digits.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return None;
    }
    i64::from_str_radix(&format!("{sign}{digits}"), radix).ok()
}

/// Returns a value as YAML in block style.
pub(crate) fn write(value: &Value) -> String {
    let mut out = String::new();
    write_block(value, 0, &mut out);
    out
}

fn write_block(value: &Value, indent: usize, out: &mut String) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                out.extend([&" ".repeat(indent), &scalar(&key.as_str().into()), ":"]);
                match value {
                    Value::Object(fields) if !fields.is_empty() => {
                        out.push('\n');
                        write_block(value, indent + 2, out);
                    }
                    Value::Array(items) if !items.is_empty() => {
                        out.push('\n');
                        write_block(value, indent, out);
                    }
                    _ => out.extend([" ", &scalar(value), "\n"]),
                }
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                let begin = out.len();
                write_block(item, indent + 2, out);
                // Puts the dash into the indentation of the item.
                out.replace_range(begin + indent..=begin + indent, "-");
            }
        }
        _ => out.extend([&" ".repeat(indent), &scalar(value), "\n"]),
    }
}

/// Formats a value that fits on a line. Texts are quoted as in JSON, which YAML understands, unless every reader takes
/// them for text without quotes.
fn scalar(value: &Value) -> String {
    match value.as_str() {
        Some(text)
            if text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
                && plain(text).is_string() =>
        {
            text.to_owned()
        }
        _ => value.to_string().chars().fold(String::new(), |mut text, c| {
            match c {
                // JSON leaves these as they are, and YAML takes them for line breaks or does not allow them.
                '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                    text.push_str(&format!("\\u{:04x}", u32::from(c)));
                }
                c => text.push(c),
            }
            text
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(text: &str) -> Value {
        read(text.as_bytes()).expect(text)
    }

    #[test]
    fn unquoted_texts_have_the_types_of_yaml_1_1() {
        let text =
            "a: y\nb: 'y'\nc: 010\nd: 0x1F\ne: 1_000\nf: 1.5\ng: ~\nh: 2026-01-01T00:00:00Z\ni: -5\nj: .inf\n5: on";
        assert_eq!(
            parsed(text),
            json!({"a": true, "b": "y", "c": 8, "d": 31, "e": 1000, "f": 1.5, "g": null, "h": "2026-01-01T00:00:00Z",
                "i": -5, "j": ".inf", "5": true})
        );
        assert_eq!(parsed(r#"{"a": [{"b": 1}, *x, ]}"#.replace("*x", "&x {}").as_str()), json!({"a": [{"b": 1}, {}]}));
        assert_eq!(parsed("---\na: &x [1]\nb: *x\n---\nnext"), json!({"a": [1], "b": [1]}));
        assert_eq!(parsed(""), Value::Null);
    }

    #[test]
    fn hostile_documents_are_refused() {
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..12 {
            let alias = format!("*a{}", level - 1);
            bomb.push_str(&format!("a{level}: &a{level} [{}]\n", [alias.as_str(); 10].join(", ")));
        }
        assert_eq!(read(bomb.as_bytes()), Err("yaml: the document has more than 16384 values".to_owned()));
        for text in ["a: 1\na: 2", "a: &a [*a]", "[", "a: b: c", "? [x]\n: 1", &"[".repeat(5000)] {
            assert!(read(text.as_bytes()).is_err(), "{:.20}", text);
        }
        assert!(read(b"\xff").is_err());
    }

    #[test]
    fn values_are_read_as_they_were_written() {
        let value = json!({
            "kind": "Lease", "list": [{"a": "yes", "b": {}}, "x: y", [1, [-2.5]], []], "none": null, "5": "5",
            "": "two\nlines", "é": "é\u{85}\u{1b}😀", "time": "2026-01-01T00:00:00Z", "v:\"x\"": {".": {}},
        });
        let text = write(&value);
        assert_eq!(parsed(&text), value, "{text}");
        assert!(
            text.starts_with("kind: Lease\nlist:\n- a: \"yes\"\n  b: {}\n- \"x: y\"\n- - 1\n  - - -2.5\n- []\n"),
            "{text}"
        );
    }
}
