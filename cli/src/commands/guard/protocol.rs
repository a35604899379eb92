//! The JSON lines between a process and the guard (docs/reference/guard.md).

use std::io;

use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};

use super::policy::Request;

const VERSION: u64 = 1;
const MAX_LINE_BYTES: usize = 4096;
const MAX_PROCESS_BYTES: usize = 64;

/// What a process must see in the same way as the guard, or else it is not connected to the guard directly.
pub(super) struct Identity {
    pub(super) boot: String,
    /// The device and the inode of the socket file.
    pub(super) socket: String,
}

#[derive(Deserialize)]
pub(super) struct Hello {
    v: u64,
    #[serde(default)]
    pub(super) process: String,
    /// The pid in the process's own namespace.
    #[serde(default)]
    pub(super) pid: u32,
    #[serde(default)]
    boot: String,
    #[serde(default)]
    socket: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    Add(Request),
    Drop(String),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    add: Option<String>,
    drop: Option<String>,
    namespace: String,
    name: String,
    holder: String,
    kind: String,
}

/// Parses the first line of a connection, or returns the reason to reject the connection.
pub(super) fn accept_hello(line: &[u8], own: &Identity) -> Result<Hello, String> {
    if line.is_empty() {
        return Err(format!("the first line is longer than {MAX_LINE_BYTES} bytes"));
    }
    let hello: Hello = serde_json::from_slice(line).map_err(|error| format!("the first line is invalid: {error}"))?;
    if hello.v != VERSION {
        return Err(format!("the guard does not support protocol version {}: upgrade it", hello.v));
    }
    if !(1..=MAX_PROCESS_BYTES).contains(&hello.process.len()) {
        return Err(format!("the process id must have 1 to {MAX_PROCESS_BYTES} bytes"));
    }
    // The kernel would report the exit of a relay, while the process behind it lives on.
    if hello.boot != own.boot {
        return Err("the process runs on another kernel: run the guard on the same host, without a relay".into());
    }
    if hello.socket != own.socket {
        return Err("the process uses another socket file: share the guard's directory, without a relay".into());
    }
    Ok(hello)
}

/// Parses a later line. It ignores a request that is too large for the cluster to accept.
pub(super) fn parse(line: &[u8]) -> Option<Message> {
    let Fields { add, drop, namespace, name, holder, kind } = serde_json::from_slice(line).ok()?;
    let Some(id) = add else { return drop.map(Message::Drop) };
    let sizes = [(&id, 128), (&namespace, 63), (&name, 253), (&holder, 256)];
    let is_valid = sizes.iter().all(|(text, max)| (1..=*max).contains(&text.len()));
    is_valid.then_some(Message::Add(Request { id, namespace, name, holder, protects_work: kind != "heartbeat" }))
}

/// Returns the line that tells a process whether it is guarded.
pub(super) fn status(rejection: Option<&str>) -> String {
    let status = rejection.map_or_else(|| json!({"guarded": true}), |it| json!({"guarded": false, "reason": it}));
    format!("{status}\n")
}

/// Reads the next complete line, and leaves `line` empty if it is too long. Returns false at the end of the stream.
pub(super) async fn read_line(reader: &mut (impl AsyncBufRead + Unpin), line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    let mut length = 0_usize;
    loop {
        let bytes = match reader.fill_buf().await {
            Ok([]) => return Ok(false),
            // The peer has closed its end without reading the status.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(false),
            other => other?,
        };
        let newline = bytes.iter().position(|byte| *byte == b'\n');
        let part = &bytes[..newline.map_or(bytes.len(), |at| at + 1)];
        length = length.saturating_add(part.len());
        if length <= MAX_LINE_BYTES {
            line.extend_from_slice(part);
        } else {
            line.clear();
        }
        let consumed = part.len();
        reader.consume(consumed);
        if newline.is_some() {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;

    use super::*;

    #[test]
    fn hello_must_come_from_this_kernel_and_this_socket() {
        let own = Identity { boot: "b".into(), socket: "1:2".into() };
        let hello = |line: &str| accept_hello(line.as_bytes(), &own).map(|hello| hello.process);
        assert_eq!(hello(r#"{"v":1,"process":"p","boot":"b","socket":"1:2","new":[]}"#), Ok("p".into()));
        for (line, reason) in [
            (r#"{"v":1,"process":"p","boot":"c","socket":"1:2"}"#, "another kernel"),
            (r#"{"v":1,"process":"p","boot":"b","socket":"1:3"}"#, "another socket file"),
            (r#"{"v":1,"process":"p"}"#, "another kernel"),
            (r#"{"v":1,"boot":"b","socket":"1:2"}"#, "process id"),
            (r#"{"v":2}"#, "version 2"),
            ("", "longer than 4096"),
            ("GET / HTTP/1.1", "first line is invalid"),
        ] {
            assert!(hello(line).unwrap_err().contains(reason), "{line}");
        }
    }

    #[test]
    fn request_may_have_unknown_fields_but_no_invalid_ones() {
        let add = |holder: &str| {
            let line = json!({"add": "r", "namespace": "n", "name": "l", "holder": holder, "kind": "lease", "new": 1});
            parse(line.to_string().as_bytes())
        };
        assert!(matches!(add("h"), Some(Message::Add(it)) if it.holder == "h"));
        assert_eq!([add(""), add(&"h".repeat(257)), parse(b"{}"), parse(b"\xff")], [None, None, None, None]);
        assert_eq!(parse(br#"{"drop":"r"}"#), Some(Message::Drop("r".into())));
    }

    #[tokio::test]
    async fn long_and_unfinished_lines_are_ignored() {
        let input = format!("first\n{}\nthird\nunfinished", "x".repeat(3 * MAX_LINE_BYTES));
        let mut reader = BufReader::with_capacity(7, input.as_bytes());
        let mut line = Vec::new();
        for expected in ["first\n", "", "third\n"] {
            assert!(read_line(&mut reader, &mut line).await.unwrap());
            assert_eq!(line, expected.as_bytes());
        }
        assert!(!read_line(&mut reader, &mut line).await.unwrap());
    }
}
