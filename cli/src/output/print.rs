//! Prints results to stdout in the chosen format. Colours are used only on a terminal.

use std::{
    io::{self, IsTerminal as _, Write as _, stdout},
    sync::mpsc,
    time::Duration,
};

use serde::Serialize;
use tenure_text::escape::in_json;
use tokio::sync::oneshot;

use crate::{
    base::{fail::Failed, text::shown},
    output::table::Table,
};

/// The time that the last lines have to be written when a command ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

// The variants have no doc comments on purpose: with them, clap would print every `--help` in its long form, with an
// empty line between all options.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    Table,
    Wide,
    Json,
    Yaml,
    Name,
}

/// The output format, and the kind of output that stdout is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    /// The value of `--output`. Each command has a default of its own for `None`.
    pub(crate) output: Option<Output>,
    color: bool,
    /// True if stdout is a terminal.
    pub(crate) watched: bool,
}

impl Printer {
    pub(crate) fn new(output: Option<Output>) -> Self {
        let unwanted = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let watched = stdout().is_terminal();
        Self { output, color: watched && !unwanted, watched }
    }

    pub(crate) fn is_wide(self) -> bool {
        self.output == Some(Output::Wide)
    }

    pub(crate) fn table(self, headers: &[&'static str]) -> Table {
        Table::new(headers, self.color)
    }

    /// Returns the number of columns that a table should fit in. Pipes and `-o wide` get every character.
    pub(crate) fn screen(self) -> Option<usize> {
        let size = rustix::termios::tcgetwinsize(stdout()).ok().filter(|_| self.watched && !self.is_wide())?;
        Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
    }

    /// Prints a text as it is, and flushes it, so that the reader of a pipe gets each change at once.
    pub(crate) fn text(self, text: &str) -> Result<(), Failed> {
        let mut out = stdout().lock();
        out.write_all(text.as_bytes())?;
        Ok(out.flush()?)
    }

    /// Prints a text as one line, with its hidden characters escaped.
    pub(crate) fn line(self, text: &str) -> Result<(), Failed> {
        self.text(&format!("{}\n", shown(text)))
    }

    /// Prints one indented document.
    pub(crate) fn document(self, document: &impl Serialize) -> Result<(), Failed> {
        self.text(&if self.output == Some(Output::Yaml) { yaml(document) } else { json(document, true) })
    }

    /// Prints one document of a stream: a line of JSON, or a YAML document after `---`.
    pub(crate) fn one_of_many(self, document: &impl Serialize) -> Result<(), Failed> {
        self.text(&self.one(document))
    }

    /// Returns the text that [`Printer::one_of_many`] prints.
    pub(crate) fn one(self, document: &impl Serialize) -> String {
        if self.output == Some(Output::Yaml) { format!("---\n{}", yaml(document)) } else { json(document, false) }
    }

    pub(crate) fn is_document(self) -> bool {
        matches!(self.output, Some(Output::Json | Output::Yaml))
    }
}

/// A thread that writes lines to stdout. A reader that does not read blocks only this thread, and not the renewals.
#[derive(Debug)]
pub(crate) struct Lines {
    /// The queue of lines; `None` when no more will come.
    lines: Option<mpsc::Sender<String>>,
    failed: oneshot::Receiver<io::Error>,
    /// A channel that disconnects when the thread has written all lines.
    written: mpsc::Receiver<()>,
}

impl Lines {
    pub(crate) fn start(printer: Printer) -> Self {
        let (lines, queue) = mpsc::channel::<String>();
        let (failure, failed) = oneshot::channel();
        let (end, written) = mpsc::channel();
        std::thread::spawn(move || {
            let _end: mpsc::Sender<()> = end;
            for line in queue {
                if let Err(Failed::Output(error)) = printer.text(&line) {
                    let _ = failure.send(error);
                    return;
                }
            }
        });
        Self { lines: Some(lines), failed, written }
    }

    pub(crate) fn text(&self, text: String) {
        // `failed` reports a failure.
        let _ = self.lines.as_ref().map(|lines| lines.send(text));
    }

    /// Waits until a line cannot be written, and returns the error. It waits for ever if all lines can be written.
    pub(crate) async fn failed(&mut self) -> Failed {
        match (&mut self.failed).await {
            Ok(error) => error.into(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits until all lines are written, for a limited time.
    pub(crate) async fn end(mut self) {
        self.lines = None;
        if !self.failed.is_terminated() {
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, &mut self.failed).await;
        }
    }
}

impl Drop for Lines {
    /// Waits for the last lines, however the command ends. This blocks the thread, since the process ends here.
    fn drop(&mut self) {
        if self.lines.take().is_some() {
            let _ = self.written.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// Tells whether stdout is /dev/null. Rust also opens /dev/null in the place of a stdout that was closed at the start.
pub(crate) fn goes_nowhere() -> bool {
    let (Ok(out), Ok(null)) = (rustix::fs::fstat(stdout()), rustix::fs::stat("/dev/null")) else { return false };
    rustix::fs::FileType::from_raw_mode(out.st_mode) == rustix::fs::FileType::CharacterDevice
        && out.st_rdev == null.st_rdev
}

/// Returns a document as YAML.
pub(crate) fn yaml(document: &impl Serialize) -> String {
    tenure_text::yaml::write(&serde_json::to_value(document).expect("views have string keys and no failing Serialize"))
}

fn json(document: &impl Serialize, indented: bool) -> String {
    let text = if indented { serde_json::to_string_pretty(document) } else { serde_json::to_string(document) };
    format!("{}\n", in_json(&text.expect("views have string keys and no failing Serialize")))
}
