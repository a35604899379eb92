//! Prints a note if no replica has answered after a second: the endpoints that were tried, and how long the command
//! will keep trying. Without it a waiting command would look broken.

use std::sync::atomic::{AtomicBool, Ordering};

use tenure_client::Silence;

use crate::{
    args::{Cluster, Command},
    base::{fail::by_message, note::note_with, text::short},
};

/// Set once the note was printed, or must not be printed any more.
static IS_OVER: AtomicBool = AtomicBool::new(false);

/// Suppresses the note for the background releases of a command that has ended, which are not retried for long.
pub(crate) fn suppress() {
    IS_OVER.store(true, Ordering::Relaxed);
}

/// Returns the function that prints the note, once in a run. It is `None` with `--quiet`, and for commands that report
/// their progress themselves.
pub(crate) fn notice(command: &Command) -> Option<impl Fn(&Silence) + Send + Sync + use<>> {
    let quiet = match command {
        Command::Exec(exec) => exec.quiet,
        Command::Shards(shards) => shards.hold.quiet,
        Command::Cron(cron) => cron.hold.quiet,
        Command::Cluster(Cluster::AddMember { .. } | Cluster::Init) | Command::Top(_) | Command::Guard(_) => true,
        _ => false,
    };
    let for_ever = match command {
        Command::Exec(exec) => !exec.no_wait,
        Command::Shards(_) | Command::Cron(_) | Command::Elect(_) | Command::Heartbeat(_) => true,
        _ => false,
    };
    (!quiet).then_some(move |silence: &Silence| {
        if !IS_OVER.swap(true, Ordering::Relaxed) {
            note_with(&text(silence, for_ever), &by_message(&silence.tried));
        }
    })
}

fn text(silence: &Silence, for_ever: bool) -> String {
    let until = if for_ever {
        "until a replica responds".to_owned()
    } else {
        format!("for another {} (--timeout)", short(silence.left))
    };
    format!("no response yet; trying {until}")
}
