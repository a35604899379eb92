//! Escapes what clients have chosen, such as the name of a holder, before it gets into the log.
//!
//! **Invariant**: an event is one line, and has no character that a terminal obeys or a reader cannot see.

use std::{fmt, io};

use tenure_server::log_queue::QueuedStderr;
use tenure_text::{
    escape::{in_json, shown},
    journal::{Priority, with_priority},
};
use tracing::{Level, Metadata};
use tracing_subscriber::{
    field::RecordFields,
    fmt::{
        FormatFields, MakeWriter,
        format::{DefaultFields, Writer},
    },
};

/// The format of the message and the fields in lines of text.
pub(crate) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&shown(&text))
    }
}

/// A destination of lines of JSON. Each line is written with one call.
pub(crate) struct EscapedJson<W>(pub(crate) W);

impl<W: io::Write> io::Write for EscapedJson<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.write_all(in_json(&String::from_utf8_lossy(line)).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Standard error, with the journal's priority for the level of each event.
#[derive(Clone, Copy)]
pub(crate) struct Stderr(Priority);

impl io::Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QueuedStderr.write_all(with_priority(self.0, &String::from_utf8_lossy(line)).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes the writer of an event from the [`Stderr`] for its level.
pub(crate) struct ByLevel<W>(pub(crate) fn(Stderr) -> W);

impl<W: io::Write> MakeWriter<'_> for ByLevel<W> {
    type Writer = W;

    fn make_writer(&self) -> W {
        self.0(Stderr(Priority::Info))
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> W {
        self.0(Stderr(match *event.level() {
            Level::ERROR => Priority::Error,
            Level::WARN => Priority::Warning,
            Level::INFO => Priority::Info,
            _ => Priority::Debug,
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tenure_text::escape::is_hidden;
    use tracing::subscriber::with_default;

    use super::*;

    #[test]
    fn event_is_one_line_without_hidden_characters() {
        let (file, holder) = (tempfile::NamedTempFile::new().expect("a file"), "a\nb\u{202e}\u{9b}");
        let opened = || file.as_file().try_clone().expect("a descriptor");
        let log = || tracing::warn!(%holder, "held by {holder}");
        let text = tracing_subscriber::fmt().with_ansi(false).fmt_fields(EscapedFields);
        with_default(text.with_writer(Mutex::new(opened())).finish(), log);
        with_default(tracing_subscriber::fmt().json().with_writer(Mutex::new(EscapedJson(opened()))).finish(), log);
        let written = std::fs::read_to_string(file.path()).expect("written");
        let [text, json] = written.lines().collect::<Vec<_>>()[..] else { panic!("{written}") };
        assert!(text.contains(r"holder=a\nb\u{202e}") && !text.contains(is_hidden), "{text}");
        assert!(json.contains(r"a\nb\u202e\u009b") && !json.contains(is_hidden), "{json}");
    }
}
