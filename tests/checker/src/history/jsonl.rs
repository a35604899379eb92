//! Histories as files, with one record a line.

use std::io::{self, BufRead, Write};

use super::{History, Record};

/// An error that keeps a file from being read as a history.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be read.
    #[error("cannot read the history: {0}")]
    Io(#[from] io::Error),
    /// A complete line is not a record. An incomplete last line is no error: its writer was killed, and the line is
    /// left out.
    #[error("line {line} of the history is not a valid record: {error}")]
    Line {
        /// The number of the line, counted from 1.
        line: usize,
        /// The error of the parser.
        error: serde_json::Error,
    },
}

impl History {
    /// Reads records and sorts them.
    ///
    /// # Errors
    /// Fails if the input cannot be read, or if one of its complete lines is not a record.
    pub fn read(mut from: impl BufRead) -> Result<Self, ReadError> {
        let mut records = Vec::new();
        let mut text = String::new();
        for line in 1.. {
            text.clear();
            if from.read_line(&mut text)? == 0 {
                break;
            }
            if text.trim().is_empty() {
                continue;
            }
            match serde_json::from_str(&text) {
                Ok(record) => records.push(record),
                Err(_) if !text.ends_with('\n') => break,
                Err(error) => return Err(ReadError::Line { line, error }),
            }
        }
        Ok(Self::sorted(records))
    }

    /// Writes the records, one a line.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        for record in &self.records {
            to.write_all(json_line(record).as_bytes())?;
        }
        to.flush()
    }
}

/// Formats a record as one line, with its line end. A recorder that must survive a crash writes each line at once.
#[must_use]
pub fn json_line(record: &Record) -> String {
    let mut line = serde_json::to_string(record).expect("records are plain data with string keys");
    line.push('\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Call, Change, HistoryEvent, Invoke, LeaseView, Meta, Outcome, Return};

    fn sample_history() -> History {
        let call = Call::Acquire {
            lease: "a/b".into(),
            holder: "me".into(),
            request_id: "r".into(),
            duration_ms: 3000,
            wait_ms: None,
            reclaim: false,
        };
        let outcome = Outcome::Granted {
            lease: LeaseView { lease: "a/b".into(), token: 1 << 52, ..LeaseView::default() },
            must_renew: false,
            valid_for_ms: 0,
            revision: 1 << 52,
        };
        History::sorted(vec![
            Record { at: 3, event: HistoryEvent::Return(Return { op: 1, outcome }) },
            Record { at: 2, event: HistoryEvent::Invoke(Invoke { op: 1, client: "me".into(), node: None, call }) },
            Record { at: 1, event: HistoryEvent::Meta(Meta::default()) },
            Record {
                at: 4,
                event: HistoryEvent::WatchEvent {
                    watch: 1,
                    change: Change { revision: 7, lease: "a/b".into(), ..Change::default() },
                },
            },
            Record { at: 5, event: HistoryEvent::Calm },
        ])
    }

    #[test]
    fn written_history_is_read_back_unchanged() {
        let mut bytes = Vec::new();
        sample_history().write(&mut bytes).unwrap();
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(History::read(text.as_bytes()).unwrap(), sample_history(), "{text}");
        assert!(
            text.lines()
                .nth(1)
                .unwrap()
                .starts_with(r#"{"at":2,"invoke":{"op":1,"client":"me","call":{"acquire":{"lease":"a/b""#),
            "{text}"
        );
    }

    #[test]
    fn incomplete_last_line_is_ignored_and_an_earlier_one_is_an_error() {
        let mut bytes = Vec::new();
        sample_history().write(&mut bytes).unwrap();
        let torn = &bytes[..bytes.len() - 4];
        assert_eq!(History::read(torn).unwrap().records.len(), 4);
        let mut worse = torn.to_vec();
        worse.extend_from_slice(b"\n{}\n");
        assert!(matches!(History::read(&worse[..]), Err(ReadError::Line { line: 5, .. })));
    }
}
