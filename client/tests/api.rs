//! The public API of the crate is the one that `api.txt` lists, so that every change of it shows in a diff.
//!
//! The listing is made of the sources, which rustfmt keeps in a regular form: items begin at the left edge, and their
//! members four columns further.

use std::{collections::BTreeMap, env, fs, path::Path};

/// The variable that makes this test write the listing.
const RENEW: &str = "RENEW_API";

#[test]
fn public_api_is_the_one_that_is_listed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |file: &Path| fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let exports = exports(&read(&folder.join("src/lib.rs")));
    let mut files: Vec<_> = fs::read_dir(folder.join("src")).unwrap().map(|entry| entry.unwrap().path()).collect();
    // The modules in folders have no public items.
    files.retain(|file| file.is_file());
    files.sort();
    let mut listing = String::new();
    for file in files {
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if !["lib", "bugs", "first_release", "fuzzing"].contains(&name.as_str()) {
            // The module `clock` is public, and so are all public items in it.
            let source = read(&file);
            let is_of_clock = |item: &str| name == "clock" && !source.contains(&format!("pub(crate) struct {item} "));
            let gate = |item: &str| if is_of_clock(item) { Some("") } else { exports.get(item).map(String::as_str) };
            listing.push_str(&public_items(&source, gate));
        }
    }
    if env::var_os(RENEW).is_some() {
        fs::write(folder.join("api.txt"), &listing).unwrap();
    }
    let listed = read(&folder.join("api.txt"));
    let changed = listing.lines().zip(listed.lines()).find(|(now, before)| now != before);
    assert!(
        listing == listed,
        "the public API has changed, first here: {changed:?}\nif that is meant: {RENEW}=1 cargo test -p tenure-client --test api"
    );
}

/// Returns the exported names, each with the `#[cfg]` of its export.
fn exports(lib: &str) -> BTreeMap<String, String> {
    let parts: Vec<&str> = lib.split("\npub use ").collect();
    let mut exports = BTreeMap::new();
    for pair in parts.windows(2) {
        let gate = pair[0].lines().last().filter(|line| line.starts_with("#[cfg")).unwrap_or_default();
        let list = pair[1].split(';').next().unwrap_or_default();
        for name in list.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|name| !name.is_empty()) {
            exports.insert(name.to_owned(), gate.to_owned());
        }
    }
    exports
}

/// Lists the items of a file that are public, with their public members. `gate` returns the `#[cfg]` of an exported
/// name, and nothing for another name.
fn public_items<'a>(source: &str, gate: impl Fn(&str) -> Option<&'a str>) -> String {
    let source = source.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let mut lines = source.lines().filter(|line| !line.trim().is_empty() && !line.trim().starts_with("//"));
    let (mut listing, mut attributes, mut item) = (String::new(), String::new(), None::<String>);
    while let Some(line) = lines.next() {
        let indent = line.len() - line.trim_start().len();
        let mut text = line.trim().to_owned();
        if text.starts_with("#[") {
            if ["#[cfg(feature", "#[cfg_attr(not(feature", "#[derive", "#[doc(hidden)]", "#[non_exhaustive"]
                .iter()
                .any(|kept| text.starts_with(kept))
            {
                attributes.push_str(&format!("{}{text}\n", " ".repeat(indent)));
            }
            continue;
        }
        let in_enum = item.as_ref().is_some_and(|item| item.starts_with("pub enum")) && indent > 0;
        let is_field = item.as_ref().is_some_and(|item| item.starts_with("pub struct")) && indent > 0;
        while !in_enum && !is_field && !text.ends_with(['{', ';', '}']) {
            let Some(next) = lines.next() else { break };
            text.push(' ');
            text.push_str(next.trim());
        }
        let text = text.replace("( ", "(").replace(", )", ")");
        let attributes = std::mem::take(&mut attributes);
        let shown = text.trim_end_matches(['{', ';', ',', ' ']);
        if indent == 0 {
            item = None;
            let Some(gate) = name_of(shown).and_then(&gate) else { continue };
            let gate = if gate.is_empty() { String::new() } else { format!("{gate}\n") };
            // The fields of a tuple struct are private.
            let shown = if shown.starts_with("pub struct") { shown.split('(').next().unwrap_or(shown) } else { shown };
            listing.push_str(&format!("{gate}{attributes}{shown}\n"));
            item = Some(shown.to_owned());
        } else if let Some(item) = &item {
            let is_public = match item.split(' ').next() {
                Some("impl") if item.contains(" for ") => indent == 4 && shown.starts_with("type "),
                _ if item.starts_with("pub trait") => indent == 4 && shown.starts_with("fn "),
                _ => in_enum || (indent == 4 && shown.starts_with("pub ")),
            };
            if is_public && shown != "}" && !attributes.contains("#[doc(hidden)]") {
                listing.push_str(&format!("{attributes}{}{shown}\n", " ".repeat(indent)));
            }
        }
    }
    listing
}

/// Returns the name that a declaration is about, if it is a public item or an implementation.
fn name_of(declaration: &str) -> Option<&str> {
    let rest = match declaration.strip_prefix("impl") {
        Some(implementation) => implementation.rsplit(" for ").next()?.trim_start(),
        None => declaration.strip_prefix("pub ")?.split_once(' ')?.1,
    };
    rest.split(|c: char| !c.is_alphanumeric() && c != '_').find(|word| !word.is_empty())
}
