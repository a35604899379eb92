//! Label selectors in the syntax of Kubernetes: `a=b`, `a==b`, `a!=b`, `a in (b,c)`, `a notin (b,c)`, `a>1`, `a<1`, `a`
//! and `!a`, joined by commas.

use std::{cmp::Ordering, collections::BTreeSet, fmt, str::FromStr, sync::Arc};

use super::{
    key::{Labels, check_label_key, check_label_value, quoted, split_sublease},
    work::Kind,
};

/// The greatest length of a selector. Every watch keeps its selector, and applies it to every change.
const MAX_BYTES: usize = 4096;
/// The greatest number of keys, values and words such as `in` in a selector.
const MAX_WORDS: usize = 128;

/// A parsed label selector, of up to 4 KiB and 128 words. The default selector matches every lease, and covers no
/// sublease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Selector {
    /// The conditions that the labels must all meet.
    requirements: Vec<Requirement>,
    /// The lease whose subleases are selected. It is no part of the text of the selector.
    subleases_of: Option<Arc<str>>,
    /// The kind to which a list is limited. It is no part of the text either.
    kind: Option<Kind>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Requirement {
    key: Arc<str>,
    test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Test {
    In(BTreeSet<Arc<str>>),
    /// The label has none of these values. A missing label meets this condition too, as in Kubernetes.
    NotIn(BTreeSet<Arc<str>>),
    /// The label is an integer that compares in this way with the number.
    Compare(Ordering, i64),
    Exists,
    Absent,
}

/// The error for text that is no label selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid label selector at character {at}: {message}")]
pub struct InvalidSelector {
    /// The position of the error in characters, counted from 1.
    pub at: usize,
    /// The description of the error.
    pub message: String,
}

impl Selector {
    /// Tells whether the labels meet every condition of the selector.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.requirements.iter().all(|requirement| {
            let value = labels.get(&requirement.key);
            match &requirement.test {
                Test::In(values) => value.is_some_and(|value| values.contains(value)),
                Test::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
                Test::Compare(order, number) => {
                    value.and_then(|value| value.parse::<i64>().ok()).is_some_and(|value| value.cmp(number) == *order)
                }
                Test::Exists => value.is_some(),
                Test::Absent => value.is_none(),
            }
        })
    }

    /// Returns this selector for the subleases of the lease of this name, and for no other leases.
    #[must_use]
    pub fn with_subleases_of(self, name: &str) -> Self {
        Self { subleases_of: Some(name.into()), ..self }
    }

    /// Returns this selector for the leases of one kind, or with `None` for those of any.
    #[must_use]
    pub fn with_kind(self, kind: Option<Kind>) -> Self {
        Self { kind, ..self }
    }

    /// Returns the kind that [`Self::with_kind`] was given.
    #[must_use]
    pub const fn kind(&self) -> Option<Kind> {
        self.kind
    }

    /// Returns the name that [`Self::with_subleases_of`] was given.
    #[must_use]
    pub fn subleases_of(&self) -> Option<&str> {
        self.subleases_of.as_deref()
    }

    /// Tells whether a lease of this name is selected if its labels match.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        split_sublease(name).map(|(lease, _)| lease) == self.subleases_of()
    }

    /// Tells whether the selector has no condition and thus matches every lease.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.requirements.is_empty()
    }
}

/// Writes the selector in its shortest form, which is parsed to an equal selector.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, Requirement { key, test }) in self.requirements.iter().enumerate() {
            f.write_str(if n == 0 { "" } else { "," })?;
            let among = |values: &BTreeSet<Arc<str>>, sign: &str, word: &str| {
                let text = values.iter().map(|value| &**value).collect::<Vec<_>>().join(",");
                if values.len() == 1 { format!("{sign}{text}") } else { format!(" {word}({text})") }
            };
            match test {
                Test::In(values) => write!(f, "{key}{}", among(values, "=", "in")),
                Test::NotIn(values) => write!(f, "{key}{}", among(values, "!=", "notin")),
                Test::Compare(order, number) => write!(f, "{key}{}{number}", if order.is_lt() { '<' } else { '>' }),
                Test::Exists => write!(f, "{key}"),
                Test::Absent => write!(f, "!{key}"),
            }?;
        }
        Ok(())
    }
}

impl FromStr for Selector {
    type Err = InvalidSelector;

    fn from_str(text: &str) -> Result<Self, InvalidSelector> {
        let mut parser = Parser { text, at: 0 };
        if text.len() > MAX_BYTES || text.split(ends_word).filter(|word| !word.is_empty()).count() > MAX_WORDS {
            return Err(parser.error(0, format!("a selector may have at most {MAX_BYTES} bytes and {MAX_WORDS} words")));
        }
        let mut requirements = Vec::new();
        if parser.peek() == Token::End {
            return Ok(Self::default());
        }
        loop {
            requirements.push(parser.requirement()?);
            match parser.next() {
                (_, Token::End) => return Ok(Self { requirements, ..Self::default() }),
                (_, Token::Comma) => {}
                (at, found) => return Err(parser.expected(at, "',' or the end", found)),
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    Comma,
    Open,
    Close,
    Not,
    Equal,
    NotEqual,
    Less,
    Greater,
    End,
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || ",()=!<>".contains(c)
}

struct Parser<'a> {
    text: &'a str,
    /// The position of the next token in bytes.
    at: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> Token<'a> {
        self.scan().1
    }

    /// Consumes the next token. Returns it behind the position at which it starts.
    fn next(&mut self) -> (usize, Token<'a>) {
        let (start, token, end) = self.scan();
        self.at = end;
        (start, token)
    }

    /// Returns the start, the kind and the end of the next token.
    fn scan(&self) -> (usize, Token<'a>, usize) {
        let rest = self.text[self.at..].trim_start();
        let start = self.text.len() - rest.len();
        let (token, length) = match rest.as_bytes() {
            [] => (Token::End, 0),
            [b',', ..] => (Token::Comma, 1),
            [b'(', ..] => (Token::Open, 1),
            [b')', ..] => (Token::Close, 1),
            [b'=', b'=', ..] => (Token::Equal, 2),
            [b'=', ..] => (Token::Equal, 1),
            [b'!', b'=', ..] => (Token::NotEqual, 2),
            [b'<', ..] => (Token::Less, 1),
            [b'>', ..] => (Token::Greater, 1),
            [b'!', ..] => (Token::Not, 1),
            _ => {
                let length = rest.find(ends_word).unwrap_or(rest.len());
                (Token::Word(&rest[..length]), length)
            }
        };
        (start, token, start + length)
    }

    fn requirement(&mut self) -> Result<Requirement, InvalidSelector> {
        if self.peek() == Token::Not {
            self.next();
            return Ok(Requirement { key: self.key()?, test: Test::Absent });
        }
        let key = self.key()?;
        let test = match self.peek() {
            Token::Comma | Token::End => Test::Exists,
            Token::Equal => {
                self.next();
                Test::In([self.value()?].into())
            }
            Token::NotEqual => {
                self.next();
                Test::NotIn([self.value()?].into())
            }
            sign @ (Token::Less | Token::Greater) => {
                self.next();
                Test::Compare(if sign == Token::Less { Ordering::Less } else { Ordering::Greater }, self.number()?)
            }
            Token::Word("in") => {
                self.next();
                Test::In(self.values()?)
            }
            Token::Word("notin") => {
                self.next();
                Test::NotIn(self.values()?)
            }
            found => {
                let (at, _) = self.next();
                return Err(self.expected(at, "'=', '==', '!=', '<', '>', 'in', 'notin', ',' or the end", found));
            }
        };
        Ok(Requirement { key, test })
    }

    fn key(&mut self) -> Result<Arc<str>, InvalidSelector> {
        match self.next() {
            (at, Token::Word(key)) => {
                check_label_key(key)
                    .map_err(|problem| self.error(at, format!("label key {}: {problem}", quoted(key))))?;
                Ok(key.into())
            }
            (at, found) => Err(self.expected(at, "a label key", found)),
        }
    }

    /// Parses one value. If a comma, a parenthesis or the end follows, it is the empty value: `a=` is valid.
    fn value(&mut self) -> Result<Arc<str>, InvalidSelector> {
        match self.peek() {
            Token::Comma | Token::End | Token::Close => Ok("".into()),
            found => {
                let (at, _) = self.next();
                let Token::Word(value) = found else { return Err(self.expected(at, "a value", found)) };
                check_label_value(value)
                    .map_err(|problem| self.error(at, format!("value {} {problem}", quoted(value))))?;
                Ok(value.into())
            }
        }
    }

    fn number(&mut self) -> Result<i64, InvalidSelector> {
        let (at, found) = self.next();
        let number = if let Token::Word(word) = found { word.parse().ok() } else { None };
        number.ok_or_else(|| self.expected(at, "an integer", found))
    }

    fn values(&mut self) -> Result<BTreeSet<Arc<str>>, InvalidSelector> {
        match self.next() {
            (_, Token::Open) => {}
            (at, found) => return Err(self.expected(at, "'('", found)),
        }
        let mut values = BTreeSet::new();
        loop {
            values.insert(self.value()?);
            match self.next() {
                (_, Token::Close) => return Ok(values),
                (_, Token::Comma) => {}
                (at, found) => return Err(self.expected(at, "',' or ')'", found)),
            }
        }
    }

    fn expected(&self, at: usize, what: &str, found: Token<'_>) -> InvalidSelector {
        let found = match found {
            Token::Word(word) => quoted(word),
            Token::Comma => "','".into(),
            Token::Open => "'('".into(),
            Token::Close => "')'".into(),
            Token::Not => "'!'".into(),
            Token::Equal => "'='".into(),
            Token::NotEqual => "'!='".into(),
            Token::Less => "'<'".into(),
            Token::Greater => "'>'".into(),
            Token::End => "the end".into(),
        };
        self.error(at, format!("expected {what}, found {found}"))
    }

    fn error(&self, at: usize, message: String) -> InvalidSelector {
        InvalidSelector { at: self.text[..at].chars().count() + 1, message }
    }
}

/// The namespaces that a list or a watch covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// All namespaces.
    All,
    /// One namespace.
    Namespace(Arc<str>),
}

impl Scope {
    /// Tells whether the scope includes this namespace.
    #[must_use]
    pub fn contains(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(one) => **one == *namespace,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_selector_is_parsed_to_the_same_and_is_not_longer() {
        for text in ["", "a", "!a, b == c", "a=", "a != b", "a in (b, c),d notin (,e)", "a in ()", "in>-3,a.b/c < 07"] {
            let selector: Selector = text.parse().expect(text);
            assert_eq!(selector.to_string().parse(), Ok(selector.clone()), "{text}");
            assert!(selector.to_string().len() <= text.len(), "{selector}");
        }
    }

    fn matches(selector: &str, pairs: &[(&str, &str)]) -> bool {
        let labels: Labels = pairs.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))).collect();
        selector.parse::<Selector>().expect(selector).matches(&labels)
    }

    #[test]
    fn every_operator_means_what_it_means_in_kubernetes() {
        let web = &[("app", "web"), ("tier", "")];
        for yes in [
            "",
            "  ",
            "app=web",
            "app==web",
            " app = web ",
            "app!=db",
            "other!=db",
            "app in (web,db)",
            "app in ( web , db )",
            "app notin (db)",
            "other notin (db)",
        ] {
            assert!(matches(yes, web), "{yes}");
        }
        for yes in [
            "app",
            "!other",
            "! other",
            "tier=",
            "tier in (,x)",
            "tier in ()",
            "app,tier,!other",
            "app=web,tier!=x,app in (web)",
            "app,tier=",
            "app=web,tier",
        ] {
            assert!(matches(yes, web), "{yes}");
        }
        for no in [
            "app=db",
            "app!=web",
            "app in (db)",
            "app notin (web,db)",
            "other",
            "!app",
            "other=",
            "app=web,tier=x",
            "other in (a)",
            "in",
            "notin=x",
        ] {
            assert!(!matches(no, web), "{no}");
        }
    }

    #[test]
    fn only_integers_are_less_or_greater() {
        let labels = &[("n", "10"), ("app", "web")];
        assert!(matches("n>9, n < 11", labels));
        for no in ["n>10", "n<10", "app>0", "other<1"] {
            assert!(!matches(no, labels), "{no}");
        }
    }

    #[test]
    fn selector_is_bounded_in_bytes_and_words() {
        let absent = |count| vec!["!a"; count].join(",");
        assert!(matches(&absent(MAX_WORDS), &[]));
        for long in [absent(MAX_WORDS + 1), format!("a in ({})", ",".repeat(MAX_BYTES))] {
            assert!(long.parse::<Selector>().is_err_and(|error| error.message.contains("at most")));
        }
    }

    #[test]
    fn keywords_are_labels_where_a_key_stands() {
        assert!(matches("in in (in)", &[("in", "in")]));
        assert!(matches("notin", &[("notin", "")]));
        assert!(matches("example.com/app=web", &[("example.com/app", "web")]));
    }

    #[test]
    fn an_empty_selector_has_no_requirements() {
        assert!("".parse::<Selector>().expect("empty").is_empty());
        assert!(Selector::default().matches(&Labels::new()));
        assert!(!"a".parse::<Selector>().expect("one").is_empty());
    }

    #[test]
    fn errors_say_at_which_character() {
        for (selector, at, message) in [
            ("a b", 3, "expected '='"),
            ("a,", 3, "expected a label key, found the end"),
            (",a", 1, "expected a label key, found ','"),
            ("a,,b", 3, "expected a label key, found ','"),
            ("a in b", 6, "expected '(', found \"b\""),
            ("a in (b", 8, "expected ',' or ')', found the end"),
            ("a=b c", 5, "expected ',' or the end, found \"c\""),
            ("a==!b", 4, "expected a value, found '!'"),
            ("!a=b", 3, "expected ',' or the end, found '='"),
            ("a=-b", 3, "value \"-b\""),
            ("ä=b", 1, "label key"),
            ("a=b,ö", 5, "label key"),
            ("a>b", 3, "expected an integer"),
            ("a=b)", 4, "expected ',' or the end, found ')'"),
        ] {
            let problem = selector.parse::<Selector>().expect_err(selector);
            assert_eq!(problem.at, at, "{selector}: {problem}");
            assert!(problem.message.starts_with(message), "{selector}: {problem}");
        }
    }
}
