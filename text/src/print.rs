//! Prints to stdout and stderr. The macros of the standard library panic if a write fails, which would end a program in
//! the middle of its work just because it was piped into `head`.

use std::{
    fmt::Arguments,
    io::{self, Write as _},
    process::ExitCode,
    sync::OnceLock,
};

/// The first failure of a write to stdout, other than that its reader has left.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Prints to stdout as `print!` does. A failure is left to `print::exit_code`.
#[macro_export]
macro_rules! out {
    ($($words:tt)+) => { $crate::print::to_stdout(format_args!($($words)+), "") };
}

/// Prints a line to stdout as `println!` does. A failure is left to `print::exit_code`.
#[macro_export]
macro_rules! outln {
    ($($words:tt)+) => { $crate::print::to_stdout(format_args!($($words)+), "\n") };
}

/// Prints a line to stderr as `eprintln!` does. A failure is ignored, because nobody could be told.
#[macro_export]
macro_rules! errln {
    ($($words:tt)+) => { $crate::print::to_stderr(format_args!($($words)+)) };
}

#[doc(hidden)]
pub fn to_stdout(text: Arguments<'_>, end: &str) {
    let mut out = io::stdout().lock();
    if let Err(error) = write!(out, "{text}{end}").and_then(|()| out.flush())
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        FAILURE.get_or_init(|| error);
    }
}

#[doc(hidden)]
pub fn to_stderr(text: Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Returns the exit code of a program whose work has ended with `code`. If output was lost, as on a full disk, this says
/// so and turns a success into a failure.
pub fn exit_code(program: &str, code: ExitCode) -> ExitCode {
    let Some(error) = FAILURE.get() else { return code };
    errln!("{program}: the command has run, but its output could not be written: {error}");
    if code == ExitCode::SUCCESS { ExitCode::FAILURE } else { code }
}
