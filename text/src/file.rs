//! Text files as any editor or shell saves them: in UTF-8, UTF-16 or UTF-32, with byte order marks and any line ends.
//!
//! Other encodings cannot be told apart, so they are never guessed. No error quotes the file, which may hold a secret.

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

/// The first place at which a file is not text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotText {
    /// The line, counted from 1.
    pub line: usize,
    /// A sentence that names the column and the cause, and says what to do.
    pub message: String,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

impl std::error::Error for NotText {}

/// Reads a text file of up to [`MAX_BYTES`], as [`decode`] does.
///
/// # Errors
/// The file cannot be read, is too large, or is not text. In the last case the error wraps a [`NotText`].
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
/// The bytes are not text in an encoding of Unicode.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, fault) = characters(bytes);
    let text = tidy(text);
    let at = |before: &str, cause: &str| {
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        let message = format!("the file is not {cause} in column {column}: save it as UTF-8");
        Err(NotText { line: before.matches('\n').count() + 1, message })
    };
    match (text.find('\0'), fault) {
        (Some(zero), _) => at(&text[..zero], "text, or a part of it has another encoding; it has a zero byte"),
        (None, Some(cause)) => at(&text, &cause),
        (None, None) => Ok(text),
    }
}

/// The text up to the first fault, and the description of that.
type Decoded<'a> = (Cow<'a, str>, Option<String>);

fn characters(bytes: &[u8]) -> Decoded<'_> {
    // Text without a mark gives its encoding away by the zeros of its first character, as long as that is ASCII.
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [1..=0x7f, 0, 0, 0, ..] => utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=0x7f, ..] => utf32(bytes, u32::from_be_bytes),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        _ => bytes.utf8_chunks().next().map_or_else(Default::default, |chunk| {
            let fault = chunk.invalid().first().map(|byte| format!("UTF-8 text; it has the byte 0x{byte:02X}"));
            (chunk.valid().into(), fault)
        }),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Decoded<'static> {
    let (units, rest) = bytes.as_chunks();
    collect(char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok), rest, "UTF-16")
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Decoded<'static> {
    let (units, rest) = bytes.as_chunks();
    collect(units.iter().copied().map(unit).map(char::from_u32), rest, "UTF-32")
}

/// Collects characters up to the first that is none. `rest` has the bytes after the last whole unit.
fn collect(characters: impl Iterator<Item = Option<char>>, rest: &[u8], encoding: &str) -> Decoded<'static> {
    let mut is_whole = rest.is_empty();
    let text = characters.inspect(|c| is_whole &= c.is_some()).map_while(|c| c).collect();
    (text, (!is_whole).then(|| format!("valid {encoding}, despite how it starts; it has an invalid character")))
}

fn tidy(mut text: Cow<'_, str>) -> Cow<'_, str> {
    // `copy a + b` of Windows ends a file with Ctrl-Z.
    if text.ends_with('\u{1a}') {
        text = text.trim_end_matches('\u{1a}').to_owned().into();
    }
    if text.contains('\r') {
        // A file that was converted twice has two returns before each line feed.
        text = text.replace("\r\r\n", "\n").replace("\r\n", "\n").replace('\r', "\n").into();
    }
    if text.contains(MARK) {
        text = text.split_inclusive('\n').map(|line| line.trim_start_matches(MARK)).collect();
    }
    text
}

/// Returns the text of a file without any byte order mark, and with U+FFFD for what is not UTF-8. It is for formats
/// whose content is ASCII, and whose comments nobody reads.
#[must_use]
pub fn text(bytes: &[u8]) -> String {
    let text = match characters(bytes) {
        (_, Some(_)) if !bytes.iter().take(4).any(|byte| *byte == 0) => String::from_utf8_lossy(bytes),
        (text, _) => text,
    };
    tidy(text).replace(MARK, "")
}

/// Returns the text of a PEM file without indentation, and with a line break between files that were joined without one.
///
/// Parsers of PEM skip a section whose first line does not begin with its mark. A bundle would so lose an authority or
/// a revocation list without a word.
#[must_use]
pub fn tidy_pem(bytes: &[u8]) -> String {
    let text = text(bytes);
    let tidy_line = |line: &str| match line.trim() {
        end if end.starts_with("-----END ") => end.replace("-----BEGIN ", "\n-----BEGIN ") + "\n",
        line => format!("{line}\n"),
    };
    text.split(['\n', '\r']).map(tidy_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "kind: Lease\nname: é😀\n";

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for (mark, end) in [("", "\n"), ("", "\r\n"), ("\u{feff}", "\r\n"), ("\u{feff}", "\r"), ("", "\r\r\n")] {
            let saved = format!("{mark}{}", CLEAN.replace('\n', end));
            let files: [Vec<u8>; 6] = [
                saved.clone().into(),
                format!("{saved}\u{1a}").into(),
                saved.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                saved.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                saved.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                saved.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            ];
            for file in files {
                assert_eq!((decode(&file).as_deref(), text(&file).as_str()), (Ok(CLEAN), CLEAN), "{file:?}");
            }
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn joined_files_lose_the_marks_between_them_and_nothing_else() {
        let joined = "\u{feff}a: 1\n---\n\u{feff}b: \"\u{feff}\"\n";
        assert_eq!(decode(joined.as_bytes()).unwrap(), "a: 1\n---\nb: \"\u{feff}\"\n");
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_place() {
        let wrong = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(
            wrong(b"a: 1\r\nb: K\xf6ln\r\n"),
            "line 2: the file is not UTF-8 text; it has the byte 0xF6 in column 5: save it as UTF-8"
        );
        assert!(wrong(b"a = 1\nb\0 \0").starts_with("line 2: the file is not text, or a part of it has another"));
        assert!(wrong(b"\xff\xfea").contains("not valid UTF-16"));
        assert!(wrong(b"\xff\xfe\n\0\x00\xd8").starts_with("line 2: the file is not valid UTF-16"));
        assert_eq!(text(b"# K\xf6ln\r\nrest"), "# K\u{fffd}ln\nrest");
    }

    #[test]
    fn endless_source_is_refused() {
        assert_eq!(at_most(io::repeat(b'a'), 1 << 20).unwrap_err().to_string(), "it has more than 1 MiB");
        assert_eq!(at_most(&b"abc"[..], 3).unwrap(), b"abc");
    }
}
