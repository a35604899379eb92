//! Finds out why a command cannot start. The kernel says "No such file or directory" for most causes.

use std::{
    ffi::OsStr,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use rustix::fs::{Access, access};

use crate::base::fail::{Failed, exec_code};

/// The number of bytes in which the kernel looks for the interpreter of a script.
const MAX_FIRST_LINE: u64 = 256;

/// The reason why a command cannot start.
#[derive(Debug)]
pub(crate) struct Obstacle {
    /// The exit code that shells have for it.
    pub(crate) code: u8,
    pub(crate) why: String,
    hint: &'static str,
}

/// Checks that the command exists, so that a misspelled one is reported before the wait for the lease.
pub(crate) fn find(program: &OsStr) -> Result<(), Failed> {
    obstacle(program).map_or(Ok(()), |Obstacle { code, why, hint }| Err(Failed::Usage(why).hint(hint).with_code(code)))
}

pub(crate) fn obstacle(program: &OsStr) -> Option<Obstacle> {
    let (shown, candidates) = (program.display(), candidates(program));
    let runnable = candidates.iter().filter(|path| path.is_file() && access(*path, Access::EXEC_OK).is_ok());
    let missing: Vec<_> = runnable.map(|path| missing_interpreter(path)).collect::<Option<_>>()?;
    let (code, why, hint) = match missing.first() {
        Some(name) if name.ends_with('\r') => (
            exec_code::NOT_FOUND,
            format!("the first line of {shown} ends in a carriage return"),
            "save the script with Unix line endings (LF, not CRLF)",
        ),
        Some(name) => (
            exec_code::NOT_FOUND,
            format!("the interpreter {name} of {shown} is missing"),
            "install it, or change the first line of the script",
        ),
        None if candidates.iter().any(|path| path.exists()) => {
            (exec_code::NOT_EXECUTABLE, format!("{shown} cannot be executed"), "change CMD, or its permissions")
        }
        None if needs_shell(program) => (
            exec_code::NOT_FOUND,
            format!("{shown}: no such command"),
            "CMD is started without a shell: for shell syntax, use `sh -c 'cd DIR && COMMAND'`",
        ),
        None => (exec_code::NOT_FOUND, format!("{shown}: no such command"), "change CMD, or PATH"),
    };
    Some(Obstacle { code, why, hint })
}

/// Tells whether the first word of a command is a built-in of the shell, an assignment, or a whole line in quotes.
fn needs_shell(program: &OsStr) -> bool {
    let word = program.to_string_lossy();
    matches!(&*word, "cd" | "source" | "export" | "exec" | "umask" | "ulimit") || word.contains([' ', '=', ';', '|'])
}

fn candidates(program: &OsStr) -> Vec<PathBuf> {
    if program.as_encoded_bytes().contains(&b'/') {
        return vec![program.into()];
    }
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&path).map(|folder| folder.join(program)).collect()
}

/// Returns the interpreter that a script names, if there is surely no such program.
fn missing_interpreter(script: &Path) -> Option<String> {
    let mut head = Vec::new();
    File::open(script).ok()?.take(MAX_FIRST_LINE).read_to_end(&mut head).ok()?;
    let line = head[..head.iter().position(|byte| *byte == b'\n')?].strip_prefix(b"#!")?;
    let words: Vec<_> = std::str::from_utf8(line).ok()?.split([' ', '\t']).filter(|word| !word.is_empty()).collect();
    match words[..] {
        [first, ..] if !Path::new(first).exists() => Some(first.to_owned()),
        [first, name] if first.ends_with("/env") && !name.starts_with('-') && !name.contains('=') => {
            (!candidates(name.as_ref()).iter().any(|path| path.exists())).then(|| name.to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_cannot_run_is_told_apart_from_one_that_is_not_there() {
        let codes = ["sh", "/bin/sh", "no-such-command-here", "/etc/passwd", "/"]
            .map(|program| obstacle(program.as_ref()).map(|obstacle| obstacle.code));
        assert_eq!(codes, [None, None, Some(127), Some(126), Some(126)]);
    }

    #[test]
    fn only_an_interpreter_that_is_surely_missing_is_named() {
        let script = tempfile::NamedTempFile::new().unwrap();
        for (text, missing) in [
            ("#!/bin/sh\r\n", Some("/bin/sh\r")),
            ("#! /usr/bin/env sh\r\n", Some("sh\r")),
            ("#!/no/python -u\n", Some("/no/python")),
            ("#!/usr/bin/env sh\n", None),
            ("#!/bin/sh -w\r\n", None),
            ("echo\r\n", None),
        ] {
            std::fs::write(&script, text).unwrap();
            assert_eq!(missing_interpreter(script.path()).as_deref(), missing, "{text:?}");
        }
    }
}
