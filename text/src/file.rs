//! Text files as any editor or shell saves them.

/// Returns the text of a file without byte order marks. Windows PowerShell writes UTF-16.
#[must_use]
pub fn text(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    text.replace('\u{feff}', "")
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
