//! YAML bodies, within the limits of all documents.

use serde_json::Value;
pub(crate) use tenure_text::yaml::write;
use tenure_text::yaml::{Documents, Rules};

use crate::size::{MAX_REQUEST_BYTES, MAX_VALUES};

/// The greatest depth is that of serde_json for JSON.
const RULES: Rules = Rules { max_depth: 128, max_values: MAX_VALUES, max_bytes: MAX_REQUEST_BYTES, ignores_tags: true };

/// The greatest length of a text. The parser may read all of it before it returns the first value.
const MAX_BYTES: usize = 256 << 10;

/// Reads the first document of a text.
///
/// # Errors
/// Returns what is wrong with the text.
pub(crate) fn read(text: &[u8]) -> Result<Value, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("yaml: the document has more than {MAX_BYTES} bytes; send JSON instead"));
    }
    let text = tenure_text::file::decode(text).map_err(|error| format!("yaml: {error}"))?;
    let first = Documents::new(&text, 1, RULES).next().transpose();
    Ok(first.map_err(|error| format!("yaml: line {}: {}", error.line, error.message))?.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn first_document_is_read_as_kubernetes_does() {
        let text = "a: &a {b: y, c: 0X1F}\nd: {<<: *a, 5: !!timestamp 2026-01-01}\n---\n[";
        let expected = json!({"a": {"b": true, "c": 31}, "d": {"5": "2026-01-01", "b": true, "c": 31}});
        assert_eq!(read(text.as_bytes()), Ok(expected));
        assert_eq!(read(b""), Ok(Value::Null));
        assert_eq!(read("\u{feff}a: 1\r\n".as_bytes()), Ok(json!({"a": 1})));
    }

    #[test]
    fn hostile_documents_are_refused() {
        let many = format!("[{}]", "0,".repeat(MAX_VALUES));
        for text in ["a: 1\na: 2", "a: &a [*a]", "[", "a: b: c", "? [x]\n: 1", &"[".repeat(5000), &many] {
            assert!(read(text.as_bytes()).is_err(), "{text:.20}");
        }
        assert!(read(b"\xff").is_err());
    }
}
