//! Reads JSON and remembers which fields are there twice. Of these, the last one counts, as in Kubernetes.

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, map::Entry};

use super::path::{Findings, Path};
use crate::size::Size;

/// A document with the problems that Kubernetes only warns of.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Document {
    /// The content.
    pub value: Value,
    /// The texts for `Warning` headers, for example `duplicate field "spec.holderIdentity"`.
    pub warnings: Vec<String>,
}

/// Reads a JSON text, and adds its values to the size of the document that it belongs to.
///
/// # Errors
/// Returns what is wrong with the text.
pub(crate) fn read(text: &[u8], size: &mut Size) -> Result<Document, serde_json::Error> {
    let mut findings = Findings::default();
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let value = Reader { path: Path::Root, findings: &mut findings, size }.deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(Document { value, warnings: findings.into_texts() })
}

/// Reads one value, and knows where it is.
struct Reader<'a> {
    path: Path<'a>,
    findings: &'a mut Findings,
    size: &'a mut Size,
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.size.grow().map_err(D::Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(Reader {
            path: Path::Item(&self.path, list.len()),
            findings: self.findings,
            size: self.size,
        })? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            let path = Path::Field(&self.path, &name);
            let value = fields.next_value_seed(Reader { path, findings: self.findings, size: self.size })?;
            match map.entry(name) {
                Entry::Vacant(field) => drop(field.insert(value)),
                Entry::Occupied(mut field) => {
                    let path = Path::Field(&self.path, field.key());
                    self.findings.add(|| format!("duplicate field \"{path}\""));
                    field.insert(value);
                }
            }
        }
        Ok(Value::Object(map))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn duplicate_fields_are_named_once_and_the_last_one_counts() {
        let text = br#"{"spec":{"a":1,"a":2,"a":3},"list":[{"b":null},{"c":[],"c":"x"}],"t":1.5,"f":false,"n":-1}"#;
        let document = read(text, &mut Size::default()).expect("it is JSON");
        assert_eq!(
            document.value,
            json!({"spec": {"a": 3}, "list": [{"b": null}, {"c": "x"}], "t": 1.5, "f": false, "n": -1})
        );
        assert_eq!(document.warnings, ["duplicate field \"spec.a\"", "duplicate field \"list[1].c\""]);
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "{", "{} {}", "{a: 1}", "[1,]", "\u{1}", &"[".repeat(100_000)] {
            assert!(read(text.as_bytes(), &mut Size::default()).is_err(), "{:.20}", text);
        }
    }
}
