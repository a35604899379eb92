//! Lease names for strings that are no lease names. All SDKs make the same ones.

use sha2::{Digest as _, Sha256};

/// The beginning of every name that differs from its input.
const PREFIX: &str = "x--";
const MAX_NAME_BYTES: usize = 253;

/// Converts any text or bytes, such as a path, to a valid lease name. Different inputs produce different names.
///
/// A valid name is returned unchanged, unless it starts with `x--`. Any other input gets the prefix `x--`, and each
/// byte other than `a`-`z` and `0`-`9` is encoded as a dash and two hex digits. If the input is empty, or the result
/// would exceed 253 characters, the name is derived from the input's SHA-256 hash.
///
/// ```
/// assert_eq!(tenure_client::safe_name("nightly"), "nightly");
/// assert_eq!(tenure_client::safe_name("src/main"), "x--src-2fmain");
/// ```
#[must_use]
pub fn safe_name(input: impl AsRef<[u8]>) -> String {
    let bytes = input.as_ref();
    if is_name(bytes) && !bytes.starts_with(PREFIX.as_bytes()) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let escape = |byte: &u8| if is_plain(byte) { char::from(*byte).to_string() } else { format!("-{byte:02x}") };
    let escaped: String = bytes.iter().take(MAX_NAME_BYTES).map(escape).collect();
    if bytes.is_empty() || PREFIX.len() + escaped.len() > MAX_NAME_BYTES {
        let digest: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        return format!("{PREFIX}sha256.{digest}");
    }
    format!("{PREFIX}{escaped}")
}

fn is_plain(byte: &u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

fn is_name(bytes: &[u8]) -> bool {
    let is_part = |part: &[u8]| {
        part.first().is_some_and(is_plain)
            && part.last().is_some_and(is_plain)
            && part.iter().all(|byte| is_plain(byte) || *byte == b'-')
    };
    bytes.len() <= MAX_NAME_BYTES && bytes.split(|byte| *byte == b'.').all(is_part)
}
