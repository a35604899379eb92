//! The record of the certificates that a CA has issued, in DIR/ca.issued.
//!
//! A line has a serial number in hexadecimal, a space and the owner, such as `user alice of prod`. The oldest is first.

use std::{
    fs::OpenOptions,
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use tenure_text::file;

pub(crate) const FILE: &str = "ca.issued";

pub(crate) type Serial = Vec<u8>;

pub(crate) struct Issued {
    path: PathBuf,
    entries: Vec<(Serial, String)>,
}

impl Issued {
    pub(crate) fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(FILE);
        let text = match file::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let entries = lines.map(|(number, line)| {
            parse(line).with_context(|| {
                format!("{}, line {number}: expected a serial number and an owner: repair that line", path.display())
            })
        });
        Ok(Self { entries: entries.collect::<Result<_, _>>()?, path })
    }

    /// Records a certificate, unless it is recorded already.
    pub(crate) fn add(&mut self, serial: Serial, owner: &str) -> anyhow::Result<()> {
        if self.entries.iter().any(|(known, _)| *known == serial) {
            return Ok(());
        }
        let digits: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
        // An editor may have removed the last line break.
        let is_whole = std::fs::read(&self.path).map_or(true, |bytes| bytes.last().is_none_or(|last| *last == b'\n'));
        let line = format!("{}{digits} {owner}\n", if is_whole { "" } else { "\n" });
        let append = |mut file: std::fs::File| file.write_all(line.as_bytes()).and_then(|()| file.sync_all());
        let appended = OpenOptions::new().create(true).append(true).open(&self.path).and_then(append);
        appended.with_context(|| format!("cannot record the certificate in {}", self.path.display()))?;
        self.entries.push((serial, owner.to_owned()));
        Ok(())
    }

    /// Returns the certificates that the owner of this one got before it.
    pub(crate) fn earlier(&self, serial: &Serial) -> Vec<Serial> {
        let Some(place) = self.entries.iter().position(|(known, _)| known == serial) else { return Vec::new() };
        let of_owner = self.entries[..place].iter().filter(|(_, owner)| *owner == self.entries[place].1);
        of_owner.map(|(serial, _)| serial.clone()).collect()
    }

    /// Returns the certificates of a user, for every cluster.
    pub(crate) fn of_user(&self, user: &str) -> Vec<Serial> {
        let beginning = super::cert::owner_of_user("", user);
        self.entries.iter().filter(|(_, owner)| owner.starts_with(&beginning)).map(|(it, _)| it.clone()).collect()
    }
}

fn parse(line: &str) -> Option<(Serial, String)> {
    let (digits, owner) = line.trim().split_once(' ')?;
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok());
    Some((bytes.collect::<Option<_>>()?, owner.to_owned()))
}
