//! Static tokens: random texts whose digests the operator lists in a file.
//!
//! The file has no secrets. A digest without salt is enough, because a token has 256 random bits and cannot be guessed.

use std::{collections::HashMap, path::Path, str::FromStr as _};

use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use toml::Spanned;

use crate::config::{ConfigError, file::Source};

/// The beginning of every static token, by which it is told from a JSON Web Token.
pub const PREFIX: &str = "tnr_";

/// The static tokens of a file, by digest.
#[derive(Debug, Default)]
pub(super) struct Tokens(HashMap<[u8; 32], Token>);

/// The owner of a static token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) user: String,
    pub(super) groups: Vec<String>,
    /// The end of the token, in seconds since 1970.
    pub(super) expires_at: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    token: Vec<TokenSection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenSection {
    user: Spanned<String>,
    #[serde(default)]
    groups: Vec<String>,
    sha256: Spanned<String>,
    /// A time, with or without quotes.
    expires: Option<Spanned<toml::Value>>,
}

impl Tokens {
    /// Reads the text of a file of tokens. `file` is only named in errors.
    pub(super) fn parse(text: &str, file: &Path) -> Result<Self, ConfigError> {
        let source = Source { text, file };
        let document: Document = source.read()?;
        let mut tokens = HashMap::new();
        for section in document.token {
            if section.user.get_ref().is_empty() {
                return Err(source.error_at(&section.user, "token.user", "must not be empty"));
            }
            let digest = parse_digest(section.sha256.get_ref()).ok_or_else(|| {
                source.error_at(
                    &section.sha256,
                    "token.sha256",
                    "must be the SHA-256 of the token: 64 hexadecimal digits",
                )
            })?;
            let expires_at = match &section.expires {
                None => None,
                Some(text) => Some(parse_time(text.get_ref()).ok_or_else(|| {
                    source.error_at(text, "token.expires", "must be a time such as \"2027-01-31T00:00:00Z\"")
                })?),
            };
            let token = Token { user: section.user.into_inner(), groups: section.groups, expires_at };
            if tokens.insert(digest, token).is_some() {
                return Err(source.error_at(&section.sha256, "token.sha256", "is listed twice"));
            }
        }
        Ok(Self(tokens))
    }

    /// Returns the owner of a token, whether it has expired or not.
    pub(super) fn find(&self, token: &str) -> Option<&Token> {
        // The time of this lookup tells nothing about the tokens, because nobody can choose a digest.
        self.0.get(&<[u8; 32]>::from(Sha256::digest(token)))
    }
}

fn parse_digest(text: &str) -> Option<[u8; 32]> {
    if text.len() != 64 || !text.is_ascii() {
        return None;
    }
    let mut digest = [0; 32];
    for (n, byte) in digest.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * n..2 * n + 2], 16).ok()?;
    }
    Some(digest)
}

fn parse_time(time: &toml::Value) -> Option<u64> {
    let text = time.as_datetime().map(ToString::to_string).or_else(|| time.as_str().map(str::to_owned))?;
    prost_types::Timestamp::from_str(&text).ok().and_then(|time| u64::try_from(time.seconds).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_found_by_its_digest_and_mistakes_are_named() {
        let parse = |text: &str| Tokens::parse(text, Path::new("tokens.toml"));
        // The digest of "tnr_a".
        let digest: String = Sha256::digest("tnr_a").iter().map(|byte| format!("{byte:02x}")).collect();
        let line = format!("[[token]]\nuser = \"ci\"\nsha256 = \"{digest}\"\n");
        let tokens = parse(&format!("{line}expires = \"2027-01-31T00:00:00Z\"")).expect("tokens");
        let token = Token { user: "ci".into(), groups: Vec::new(), expires_at: Some(1_801_353_600) };
        assert_eq!((tokens.find("tnr_a"), tokens.find("tnr_b")), (Some(&token), None));
        let unquoted = parse(&format!("{line}expires = 2027-01-31T00:00:00Z")).expect("tokens");
        assert_eq!(unquoted.find("tnr_a"), Some(&token));
        for (text, expected) in [
            (format!("{line}{line}"), "line 6, `token.sha256`: is listed twice"),
            (format!("{line}expires = \"soon\""), "line 4, `token.expires`: must be a time"),
            (line.replace(&digest, "abc"), "64 hexadecimal digits"),
            (line.replace("sha256", "token"), "unknown key"),
        ] {
            let error = parse(&text).expect_err(&text).to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains(&digest[..8]), "an error must not repeat what may be a secret: {error}");
        }
    }
}
