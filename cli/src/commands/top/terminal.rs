//! Takes the terminal over, and gives it back as it was, however the command ends.

use std::{
    io::{self, IsTerminal as _, stdin, stdout},
    mem::ManuallyDrop,
};

use ratatui::{
    DefaultTerminal, Frame, Terminal,
    backend::CrosstermBackend,
    crossterm::{
        cursor::Show,
        event::{self, Event},
        execute,
        terminal::{
            EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode, is_raw_mode_enabled,
        },
    },
};
use tokio::sync::mpsc;

use crate::base::fail::Failed;

/// The terminal in raw mode. The library's own clean-up is not run, because it panics after a hang-up.
pub(super) struct Screen(ManuallyDrop<DefaultTerminal>);

impl Screen {
    pub(super) fn open() -> Result<Self, Failed> {
        if !stdin().is_terminal()
            || !stdout().is_terminal()
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb")
        {
            return Err(Failed::Usage(
                "top needs a terminal as stdin and stdout, and a TERM other than dumb\n  \
                 `tenure watch`, `tenure nodes` and `tenure cluster health` print the same as text"
                    .into(),
            ));
        }
        // The message of a panic would vanish with the alternate screen.
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        let screen = Self(ManuallyDrop::new(Terminal::new(CrosstermBackend::new(stdout()))?));
        enable_raw_mode()?;
        execute!(stdout(), EnterAlternateScreen)?;
        Ok(screen)
    }

    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        self.0.draw(draw).map(drop)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal once. A second time would move the cursor back over the message of a panic.
fn restore() {
    if is_raw_mode_enabled().unwrap_or(true) {
        let _ = disable_raw_mode();
        let _ = execute!(stdout(), LeaveAlternateScreen, Show);
    }
}

/// Returns the keys and the changes of size, which a thread of its own waits for.
pub(super) fn input() -> mpsc::Receiver<Event> {
    let (events, input) = mpsc::channel(16);
    std::thread::spawn(move || while event::read().is_ok_and(|event| events.blocking_send(event).is_ok()) {});
    input
}
