//! Reads and writes the file of contexts. A change keeps the comments and the layout of all that it does not touch.

use std::{
    fmt,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process,
};

use tenure_text::look_alike;
use toml_edit::{DocumentMut, Item, Table, TableLike};

use super::Contexts;
use crate::base::fail::Failed;

impl Contexts {
    pub(super) fn read(file: &Path) -> Result<Self, Failed> {
        let text = text(file)?;
        toml::from_str(&text).map_err(|error| Failed::Usage(mistake(file, &text, &error)))
    }

    pub(super) fn write(&self, file: &Path) -> Result<(), Failed> {
        let failed = |error: &dyn fmt::Display| Failed::Usage(format!("cannot write {}: {error}", file.display()));
        let wanted = toml::to_string(self).map_err(|error| failed(&error))?;
        let parse = |text: &str| text.parse::<DocumentMut>().map_err(|error| failed(&error.message()));
        let (before, wanted) = (text(file)?, parse(&wanted)?);
        let mut document = parse(&before)?;
        update(document.as_table_mut(), wanted.as_table());
        replace_file(file, &with_heading_of(&before, document.to_string())).map_err(|error| failed(&error))
    }
}

fn text(file: &Path) -> Result<String, Failed> {
    // A folder that this user may not enter is as good as none: `sudo -u` may leave the HOME of somebody else.
    if !file.exists() {
        return Ok(String::new());
    }
    tenure_text::file::read(file).map_err(|error| Failed::Usage(format!("cannot read {}: {error}", file.display())))
}

/// Gives a table the keys and values of another one, and keeps the comments of those keys that stay.
fn update(table: &mut dyn TableLike, wanted: &Table) {
    let gone: Vec<_> = table.iter().map(|(key, _)| key.to_owned()).filter(|key| !wanted.contains_key(key)).collect();
    for key in gone {
        table.remove(&key);
    }
    for (key, new) in wanted {
        match (table.get_mut(key), new) {
            (Some(old), Item::Table(new)) if old.is_table_like() => {
                old.as_table_like_mut().into_iter().for_each(|old| update(old, new));
            }
            (Some(Item::Value(old)), Item::Value(new)) => {
                if texts(old) != texts(new) {
                    let comments = old.decor().clone();
                    *old = new.clone();
                    *old.decor_mut() = comments;
                }
            }
            (_, Item::Table(new)) => {
                // A copy would have the position of its table in the other document.
                let mut fresh = Table::new();
                fresh.set_implicit(new.is_implicit());
                update(&mut fresh, new);
                table.insert(key, fresh.into());
            }
            _ => drop(table.insert(key, new.clone())),
        }
    }
}

/// Returns the texts of a value, which is one text or a list of them.
fn texts(value: &toml_edit::Value) -> Vec<Option<&str>> {
    value.as_array().map_or_else(|| vec![value.as_str()], |list| list.iter().map(toml_edit::Value::as_str).collect())
}

/// Keeps the comment at the top of a file there. The editor takes it for that of the first key, which may go or move.
fn with_heading_of(before: &str, after: String) -> String {
    let heading: String = before.split_inclusive('\n').take_while(|line| line.starts_with('#')).collect();
    let is_of_the_file = !before[heading.len()..].starts_with('[');
    if is_of_the_file && heading.ends_with('\n') {
        format!("{heading}{}", after.replacen(&heading, "", 1))
    } else {
        after
    }
}

/// Names the place of a mistake in the file.
fn mistake(file: &Path, text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let line = before.matches('\n').count();
    let key = text.lines().nth(line).and_then(|line| line.split('=').next()).unwrap_or_default().trim();
    let message = error.message().trim().replace('\n', "; ");
    format!("{}, line {}, `{key}`: {message}{}", file.display(), line + 1, look_alike::near_line(text, line + 1))
}

/// Replaces a file in one step by one that only this user may read.
fn replace_file(file: &Path, text: &str) -> io::Result<()> {
    // A link stays a link.
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    fs::create_dir_all(file.parent().unwrap_or(&file))?;
    let new = file.with_extension(format!("{}.new", process::id()));
    let mut opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    let replaced =
        opened.write_all(text.as_bytes()).and_then(|()| opened.sync_all()).and_then(|()| fs::rename(&new, &file));
    if replaced.is_err() {
        let _ = fs::remove_file(&new);
    }
    replaced
}
