//! Brings log lines to standard error on a thread of their own, because whoever reads that may stall.
//!
//! **Invariant**: logging never waits. Lines that find no room are lost, and counted.

use std::{
    collections::VecDeque,
    io::{self, Write as _},
    sync::OnceLock,
    thread,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};
use tenure_text::journal::{Priority, with_priority};

/// The greatest number of bytes that wait for the reader.
const MAX_WAITING_BYTES: usize = 1 << 20;
/// The time that the end of the process waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The size of these lines, and of the one that is being written.
    bytes: usize,
    lost: u64,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { lines: VecDeque::new(), bytes: 0, lost: 0 });
static CHANGED: Condvar = Condvar::new();

/// Standard error behind a bounded queue. Each write is kept whole, or lost whole.
#[derive(Clone, Copy, Debug)]
pub struct QueuedStderr;

impl io::Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        static HAS_THREAD: OnceLock<bool> = OnceLock::new();
        if !HAS_THREAD.get_or_init(|| thread::Builder::new().name("stderr".into()).spawn(write_lines).is_ok()) {
            // A process without threads cannot run a replica, and has to say so.
            return io::stderr().write(line);
        }
        let mut queue = QUEUE.lock();
        if queue.bytes < MAX_WAITING_BYTES {
            queue.bytes += line.len();
            queue.lines.push_back(line.to_vec());
            CHANGED.notify_all();
        } else {
            queue.lost += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Adds the text of an error, which may be empty, and waits until everything is written, for a second at most.
pub fn finish_with(text: &str) {
    let _ = QueuedStderr.write_all(with_priority(Priority::Error, text).as_bytes());
    CHANGED.wait_while_for(&mut QUEUE.lock(), |queue| queue.bytes > 0, FLUSH_TIMEOUT);
}

/// Returns the number of lines that had no room, or could not be written.
pub(crate) fn lost_lines() -> u64 {
    QUEUE.lock().lost
}

fn write_lines() {
    let mut reported = 0;
    loop {
        let mut queue = QUEUE.lock();
        CHANGED.wait_while(&mut queue, |queue| queue.lines.is_empty());
        let line = queue.lines.pop_front().unwrap_or_default();
        drop(queue);
        let is_written = io::stderr().write_all(&line).is_ok();
        let mut queue = QUEUE.lock();
        queue.bytes -= line.len();
        queue.lost += u64::from(!is_written);
        CHANGED.notify_all();
        if is_written && queue.lines.is_empty() && queue.lost > reported {
            let lines = queue.lost - std::mem::replace(&mut reported, queue.lost);
            drop(queue);
            tracing::warn!(lines, "log lines were lost: check the program or file that receives standard error");
        }
    }
}
