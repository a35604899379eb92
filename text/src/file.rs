//! Text files: UTF-8 with or without a byte order mark, or UTF-16 with one, and with any line ends.
//!
//! No encoding is guessed. No error quotes the file, which may hold a secret.

use std::{
    borrow::Cow,
    fmt,
    fs::File,
    io::{self, Read},
    path::Path,
};

/// The greatest size of a file of settings or credentials. It ends the reading of a device or of the wrong file.
pub const MAX_BYTES: u64 = 64 << 20;

const MARK: char = '\u{feff}';

/// The first place at which a file cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// The line, counted from 1.
    pub line: usize,
    /// A sentence that names the cause, and says what to do.
    pub message: String,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

impl std::error::Error for Malformed {}

/// Reads a text file of up to [`MAX_BYTES`], as [`decode`] does.
///
/// # Errors
/// The file cannot be read, is too large, or is not text. In the last case the error wraps a [`Malformed`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&bytes(path)?).map(Cow::into_owned).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads the bytes of a file of up to [`MAX_BYTES`].
///
/// # Errors
/// The file cannot be read, or is too large.
pub fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    at_most(File::open(path)?, MAX_BYTES)
}

/// Reads a source to its end.
///
/// # Errors
/// The source cannot be read, or has more than `max_bytes` ([`io::ErrorKind::FileTooLarge`]).
pub fn at_most(source: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(max_bytes.saturating_add(1)).read_to_end(&mut bytes)? as u64 > max_bytes {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {} MiB", max_bytes >> 20)));
    }
    Ok(bytes)
}

/// Returns the text of a file, with `\n` for each line end. A byte order mark is dropped at the beginning of every
/// line, because files that are joined keep theirs.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16 with a byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Malformed> {
    let (mut text, encoding, is_invalid) = encoding_rs::UTF_8.decode(bytes);
    if text.contains('\r') || text.contains(MARK) {
        // A file that was converted twice has two returns before each line feed.
        let lines = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n");
        text = lines.split_inclusive('\n').map(|line| line.trim_start_matches(MARK)).collect();
    }
    // UTF-32, and UTF-16 without a mark, decode without an error, but to text with zeros.
    let invalid = || is_invalid.then(|| text.find(char::REPLACEMENT_CHARACTER)).flatten();
    let zero = text.find('\0').map(|at| (at, "a zero byte"));
    let Some((at, cause)) = zero.or_else(|| Some((invalid()?, "an invalid byte"))) else { return Ok(text) };
    let column = text[..at].chars().rev().take_while(|c| *c != '\n').count() + 1;
    let message =
        format!("the file is not {} text; it has {cause} in column {column}: save it as UTF-8", encoding.name());
    Err(Malformed { line: text[..at].matches('\n').count() + 1, message })
}

/// Returns the text of a PEM file without indentation, and with a line break between files that were joined.
///
/// PEM parsers take a section with a damaged first line for a comment, so a bundle would silently lose a CA or a
/// revocation list. They find every section of the text that this returns.
///
/// # Errors
/// The bytes are not text, or the BEGIN and END lines are not in pairs.
pub fn tidy_pem(bytes: &[u8]) -> Result<String, Malformed> {
    let text = decode(bytes)?;
    let wrong = |line, message: &str| Err(Malformed { line, message: message.to_owned() });
    let unended = |line| wrong(line, "a BEGIN line has no matching END line");
    // The number and the label of the BEGIN line of the present section.
    let (mut tidy, mut section) = (String::new(), None);
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        // A file in another encoding that is appended to UTF-16 decodes without an error. Its dashes become these.
        if line.contains(['\u{2d2d}', '\u{2d00}']) {
            return wrong(
                number,
                "the file continues in another encoding: save its parts as UTF-8, and join them again",
            );
        }
        let joint = line.find("-----BEGIN ").filter(|_| line.starts_with("-----END "));
        let (first, second) = line.split_at(joint.unwrap_or(0));
        for part in [first, second].into_iter().filter(|part| !part.is_empty()) {
            section = match (section, part.strip_prefix("-----BEGIN "), part.strip_prefix("-----END ")) {
                (None, Some(label), _) => Some((number, label)),
                (Some((_, label)), _, Some(end)) if end.starts_with(label) => None,
                (Some((begin, _)), ..) if resembles_boundary(part) => return unended(begin),
                (None, ..) if resembles_boundary(part) => {
                    return wrong(number, "a BEGIN line is damaged or missing: repair it, or start comments with #");
                }
                _ => section,
            };
            tidy.extend([part, "\n"]);
        }
    }
    section.map_or(Ok(tidy), |(begin, _)| unended(begin))
}

/// Tells whether a line is a BEGIN or END line, even if it is quoted or its dashes were changed.
fn resembles_boundary(line: &str) -> bool {
    let words = line.trim_start_matches(|c: char| !c.is_alphanumeric());
    let first = words.split_once(char::is_whitespace).filter(|_| words.len() < line.len());
    !line.starts_with('#')
        && (line.contains("-----BEGIN") || line.contains("-----END") || matches!(first, Some(("BEGIN" | "END", _))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "kind: Lease\nname: é😀\u{fffd}\n";
    const PEM: &str = "-----BEGIN X509 CRL-----\n+END\n-----END X509 CRL-----\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    fn utf32(text: &str, unit: fn(u32) -> [u8; 4]) -> Vec<u8> {
        text.chars().map(u32::from).flat_map(unit).collect()
    }

    #[test]
    fn utf_8_and_marked_utf_16_give_the_same_text_with_any_line_end() {
        for end in ["\n", "\r\n", "\r", "\r\r\n"] {
            let plain = CLEAN.replace('\n', end);
            let marked = format!("{MARK}{plain}");
            for file in
                [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into(), plain.into()]
            {
                assert_eq!(decode(&file).as_deref(), Ok(CLEAN), "{file:?}");
            }
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn utf_32_and_unmarked_utf_16_are_rejected() {
        let marked = format!("{MARK}a: 1\n");
        for file in [
            utf16("a: 1\n", u16::to_le_bytes),
            utf16("a: 1\n", u16::to_be_bytes),
            utf32("a: 1\n", u32::to_le_bytes),
            utf32("a: 1\n", u32::to_be_bytes),
            utf32(&marked, u32::to_le_bytes),
            utf32(&marked, u32::to_be_bytes),
        ] {
            let error = decode(&file).unwrap_err().to_string();
            assert!(error.starts_with("line 1: ") && error.ends_with("save it as UTF-8"), "{file:?}: {error}");
        }
    }

    #[test]
    fn joined_files_lose_the_marks_between_them_and_nothing_else() {
        let joined = "\u{feff}a: 1\n---\n\u{feff}b: \"\u{feff}\"\n";
        assert_eq!(decode(joined.as_bytes()).unwrap(), "a: 1\n---\nb: \"\u{feff}\"\n");
    }

    #[test]
    fn invalid_byte_is_rejected_with_its_place() {
        let wrong = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(
            wrong(b"a: 1\r\nb: K\xf6ln\r\n"),
            "line 2: the file is not UTF-8 text; it has an invalid byte in column 5: save it as UTF-8"
        );
        assert!(wrong(b"a = 1\nb\0 \0").starts_with("line 2: the file is not UTF-8 text; it has a zero byte"));
        assert!(wrong(b"\xff\xfea").contains("not UTF-16LE text"));
        assert!(wrong(b"\xff\xfe\n\0\x00\xd8").starts_with("line 2: the file is not UTF-16LE text"));
    }

    #[test]
    fn joined_pem_files_keep_all_sections() {
        for joint in
            ["", "\u{feff}", "\r\n\u{feff}", "\n  ", "\nSubject: CN=FRONT-END CA\n", "\n# -----END X509 CRL-----\n"]
        {
            let tidy = tidy_pem(format!("{}{joint}{PEM}", PEM.trim_end()).as_bytes()).unwrap();
            assert_eq!(tidy.lines().filter(|line| *line == "-----BEGIN X509 CRL-----").count(), 2, "{joint:?}");
        }
    }

    #[test]
    fn damaged_pem_section_is_rejected_with_its_line() {
        for (second, line) in [
            (PEM.replace("-----BEGIN X509 CRL-----\n", ""), 5),
            (PEM.replace("-----END X509 CRL-----\n", ""), 4),
            (PEM.replace("END X509 CRL", "END CERTIFICATE"), 4),
            (PEM.replace("-----BEGIN", "----BEGIN"), 4),
            (PEM.replace("-----", "\u{2014}\u{2013}"), 4),
            (PEM.replace(' ', "\u{a0}"), 4),
            (PEM.replace('\n', " ") + "\n", 4),
            (format!("crl: {PEM}"), 4),
            (format!("# no line break{PEM}"), 6),
        ] {
            for after in ["", PEM] {
                assert_eq!(tidy_pem(format!("{PEM}{second}{after}").as_bytes()).unwrap_err().line, line, "{second}");
            }
        }
    }

    #[test]
    fn pem_files_that_are_joined_in_different_encodings_are_rejected() {
        let marked = format!("{MARK}{PEM}");
        let files =
            [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), format!("{PEM}\n").into(), PEM.into()];
        for (first, second) in [(0, 1), (1, 0), (0, 2), (0, 3), (1, 2), (1, 3), (2, 0), (3, 1)] {
            assert!(tidy_pem(&[&files[first][..], &files[second]].concat()).is_err(), "{first} and {second}");
        }
    }

    #[test]
    fn endless_source_is_refused() {
        assert_eq!(at_most(io::repeat(b'a'), 1 << 20).unwrap_err().to_string(), "it has more than 1 MiB");
        assert_eq!(at_most(&b"abc"[..], 3).unwrap(), b"abc");
    }
}
