//! The JSON lines that a process and its guard exchange, and the rule for which requests are registered.

use serde_json::{Value, json};
use tenure_proto::v1::AcquireRequest;

/// The length of the longest line in either direction.
const MAX_LINE_BYTES: usize = 4096;

/// The kind of a request, which tells the guard how to end it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Lease,
    Heartbeat,
    Run,
    Worker,
}

impl Kind {
    /// Returns the kind of a request that has no generated id yet, or `None` if it must not be registered.
    pub(crate) fn of(request: &AcquireRequest, is_heartbeat: bool) -> Option<Self> {
        if !request.request_id.is_empty() {
            // A restarted process may use the caller's id again, and the guard would end its lease.
            None
        } else if request.reclaim && !is_heartbeat {
            // The earlier holder may still be working, and a worker expects its shards to wait for its restart.
            None
        } else if request.shards > 0 {
            Some(Self::Worker)
        } else if request.due_time.is_some() || request.follows_job {
            Some(Self::Run)
        } else {
            Some(if is_heartbeat { Self::Heartbeat } else { Self::Lease })
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Lease => "lease",
            Self::Heartbeat => "heartbeat",
            Self::Run => "run",
            Self::Worker => "worker",
        }
    }
}

pub(super) fn hello_line(process: &str, boot: &str, socket: &str) -> String {
    format!("{}\n", json!({"v": 1, "process": process, "pid": std::process::id(), "boot": boot, "socket": socket}))
}

/// Returns the line that registers a request, or `None` if its names are so long that the cluster rejects it.
pub(super) fn add_line(request: &AcquireRequest, kind: Kind) -> Option<String> {
    let namespace = if request.namespace.is_empty() { "default" } else { &request.namespace };
    let line = format!(
        "{{\"add\":{},\"namespace\":{},\"name\":{},\"holder\":{},\"kind\":\"{}\"}}\n",
        json!(request.request_id),
        json!(namespace),
        json!(request.name),
        json!(request.holder),
        kind.name()
    );
    (line.len() <= MAX_LINE_BYTES).then_some(line)
}

pub(super) fn drop_line(request_id: &str) -> String {
    format!("{{\"drop\":{}}}\n", json!(request_id))
}

/// A status line of the guard.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Guarded,
    Refused(String),
}

/// Splits the guard's output into answers, and skips lines that are too long or do not parse.
#[derive(Debug, Default)]
pub(super) struct AnswerReader {
    line: Vec<u8>,
}

impl AnswerReader {
    /// Returns the answers that these bytes complete.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<Answer> {
        let mut answers = Vec::new();
        for &byte in bytes {
            if byte == b'\n' {
                answers.extend(parse_answer(&std::mem::take(&mut self.line)));
            } else if self.line.len() <= MAX_LINE_BYTES {
                self.line.push(byte);
            }
        }
        answers
    }
}

fn parse_answer(line: &[u8]) -> Option<Answer> {
    if line.len() > MAX_LINE_BYTES {
        return None;
    }
    let answer: Value = serde_json::from_slice(line).ok()?;
    let reason = answer["reason"].as_str().unwrap_or("it gave no reason");
    Some(if answer["guarded"].as_bool()? { Answer::Guarded } else { Answer::Refused(reason.to_owned()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_follows_from_the_request() {
        let plain = AcquireRequest::default;
        for (request, kind) in [
            (plain(), Some(Kind::Lease)),
            (AcquireRequest { reclaim: true, ..plain() }, None),
            (AcquireRequest { due_time: Some(prost_types::Timestamp::default()), ..plain() }, Some(Kind::Run)),
            (AcquireRequest { follows_job: true, ..plain() }, Some(Kind::Run)),
            (AcquireRequest { shards: 4, ..plain() }, Some(Kind::Worker)),
            (AcquireRequest { shards: 4, reclaim: true, ..plain() }, None),
            (AcquireRequest { request_id: "mine".into(), ..plain() }, None),
        ] {
            assert_eq!(Kind::of(&request, false), kind, "{request:?}");
        }
        assert_eq!(Kind::of(&AcquireRequest { reclaim: true, ..plain() }, true), Some(Kind::Heartbeat));
    }

    #[test]
    fn add_line_escapes_names_and_resolves_the_namespace() {
        let request =
            AcquireRequest { request_id: "id".into(), name: "a".into(), holder: "\"\n".into(), ..Default::default() };
        let expected = r#"{"add":"id","namespace":"default","name":"a","holder":"\"\n","kind":"lease"}"#;
        assert_eq!(add_line(&request, Kind::Lease), Some(format!("{expected}\n")));
        assert_eq!(add_line(&AcquireRequest { name: "a".repeat(MAX_LINE_BYTES), ..request }, Kind::Lease), None);
    }

    #[test]
    fn reader_joins_parts_and_skips_bad_lines() {
        let mut reader = AnswerReader::default();
        assert_eq!(reader.push(b"{\"guarded\":tr"), []);
        assert_eq!(reader.push(b"ue,\"new\":1}\n\xff\n[]\n{\"guarded\":1}\n"), [Answer::Guarded]);
        assert_eq!(reader.push(format!("{{\"guarded\":true}}{}\n", " ".repeat(MAX_LINE_BYTES)).as_bytes()), []);
        assert_eq!(reader.push(b"{\"guarded\":false,\"reason\":\"no\"}\n"), [Answer::Refused("no".into())]);
    }
}
