//! Patterns for names: a name, or the beginning of one followed by `*`.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
};

/// A pattern: a whole name, or a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pattern {
    Name(String),
    Prefix(String),
}

impl Pattern {
    /// Reads a pattern. Returns `None` if it has a `*` that is not its last character.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let pattern = match text.strip_suffix('*') {
            Some(prefix) => Self::Prefix(prefix.to_owned()),
            None => Self::Name(text.to_owned()),
        };
        let (Self::Name(rest) | Self::Prefix(rest)) = &pattern;
        (!rest.contains('*')).then_some(pattern)
    }

    /// Replaces `{user}` by the name of a user, and `{node}` by that of the Kubernetes node that it is. Returns `None` if
    /// the pattern is about a node and the user is none.
    pub(super) fn for_user(&self, user: &str) -> Option<Self> {
        let node = user.split_once("system:node:").map(|(_, node)| node).filter(|node| !node.is_empty());
        let fill = |text: &str| {
            let parts: Vec<_> = text.split("{node}").map(|part| part.replace("{user}", user)).collect();
            Some(parts.join(if parts.len() > 1 { node? } else { "" }))
        };
        match self {
            Self::Name(name) => fill(name).map(Self::Name),
            Self::Prefix(prefix) => fill(prefix).map(Self::Prefix),
        }
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        match self {
            Self::Name(own) => own == name,
            Self::Prefix(prefix) => name.starts_with(prefix),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Prefix(prefix) => write!(f, "{prefix}*"),
        }
    }
}

/// Values by pattern. A search takes one lookup for each length that a prefix has, however many patterns there are.
#[derive(Clone, Debug)]
pub(super) struct PatternMap<T> {
    names: HashMap<String, T>,
    prefixes: HashMap<String, T>,
    lengths: BTreeSet<usize>,
}

impl<T> Default for PatternMap<T> {
    fn default() -> Self {
        Self { names: HashMap::new(), prefixes: HashMap::new(), lengths: BTreeSet::new() }
    }
}

impl<T> PatternMap<T> {
    /// Returns the value of a pattern, which is the default one if the map did not have it.
    pub(super) fn entry(&mut self, pattern: Pattern) -> &mut T
    where
        T: Default,
    {
        match pattern {
            Pattern::Name(name) => self.names.entry(name).or_default(),
            Pattern::Prefix(prefix) => {
                self.lengths.insert(prefix.len());
                self.prefixes.entry(prefix).or_default()
            }
        }
    }

    /// Returns the values whose patterns match a name, the closest one last. `None` stands for every name, which only
    /// `*` matches.
    pub(super) fn matching<'a>(&'a self, name: Option<&'a str>) -> impl Iterator<Item = &'a T> {
        let whole = name.and_then(|name| self.names.get(name));
        let text = name.unwrap_or_default();
        let prefixes = self.lengths.iter().map_while(|length| text.get(..*length));
        prefixes.filter_map(|prefix| self.prefixes.get(prefix)).chain(whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_prefixes_match_and_every_name_is_more_than_any_prefix() {
        let mut map = PatternMap::<u32>::default();
        for (n, pattern) in ["a", "app-*", "app-1*", "*", "b*"].into_iter().enumerate() {
            *map.entry(Pattern::parse(pattern).expect("a pattern")) = n as u32;
        }
        let matching = |name: Option<&str>| {
            let mut found: Vec<u32> = map.matching(name).copied().collect();
            found.sort_unstable();
            found
        };
        assert_eq!(matching(Some("a")), [0, 3]);
        assert_eq!(matching(Some("app-12")), [1, 2, 3]);
        assert_eq!(matching(Some("ap")), [3]);
        assert_eq!(matching(Some("ä")), [3], "prefixes end at characters");
        assert_eq!(matching(None), [3]);
        assert_eq!(Pattern::parse("a*b"), None);
        assert_eq!(Pattern::parse("*a*"), None);
    }
}
