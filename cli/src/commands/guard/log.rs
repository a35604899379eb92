//! The guard's messages on stderr.
//!
//! **Invariant**: a blocked stderr delays no handover. Messages are dropped instead.

use std::{
    io,
    sync::mpsc::{SyncSender, sync_channel},
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};

use crate::base::{clock, note::note};

const MAX_QUEUED: usize = 1024;
/// The time for which a message that equals the previous one is left out.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

enum Item {
    Text(String),
    Flush(oneshot::Sender<()>),
}

#[derive(Clone)]
pub(super) struct Log(SyncSender<Item>);

impl Log {
    pub(super) fn start() -> io::Result<Self> {
        let (sender, items) = sync_channel(MAX_QUEUED);
        std::thread::Builder::new().name("guard-log".into()).spawn(move || {
            let mut previous = (String::new(), clock::readings());
            for item in items {
                match item {
                    Item::Text(text) if text == previous.0 && clock::since(previous.1) < REPEAT_INTERVAL => {}
                    Item::Text(text) => {
                        note(&text);
                        previous = (text, clock::readings());
                    }
                    Item::Flush(done) => drop(done),
                }
            }
        })?;
        Ok(Self(sender))
    }

    pub(super) fn write(&self, text: String) {
        let _ = self.0.try_send(Item::Text(text));
    }

    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        let _ = self.0.try_send(Item::Flush(done));
        let _ = timeout(FLUSH_TIMEOUT, flushed).await;
    }
}
