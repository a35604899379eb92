//! The documentation names only tests, files and headings that exist. The code in it is compiled with the SDK's
//! documentation tests.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use tenure_tests::binaries::repository;

/// Finds the files below `folder`, except those of tools and the record of a release's docs.
fn files(folder: &Path, extension: &str, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("is a folder") {
        let path = entry.expect("is readable").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && !name.starts_with('.') && !path.ends_with("documented/record") {
            files(&path, extension, found);
        } else if path.extension().is_some_and(|is| is == extension) {
            found.push(path);
        }
    }
}

fn pages() -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    files(&repository().join("docs"), "md", &mut found);
    for name in ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md", "client/README.md"] {
        found.push(repository().join(name));
    }
    found.into_iter().map(|path| (path.clone(), fs::read_to_string(&path).expect("is text"))).collect()
}

/// Returns the anchor that code hosts make of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    kept.chars()
        .filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'))
        .map(|c| if c == ' ' { '-' } else { c })
        .collect()
}

fn anchors(text: &str) -> BTreeSet<String> {
    text.lines().filter_map(|line| line.strip_prefix('#')).map(|line| anchor(line.trim_start_matches('#'))).collect()
}

/// Returns the targets of all links.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link)
}

#[test]
fn every_test_that_a_page_names_exists() {
    let mut sources = Vec::new();
    files(repository(), "rs", &mut sources);
    let sources: String = sources.iter().map(|path| fs::read_to_string(path).expect("is text")).collect();
    let mut named = 0;
    for (page, text) in pages() {
        // Names of tests are long. Four underscores tell them from fields and functions, and the prefix from metrics.
        let claim = |word: &&str| {
            word.matches('_').count() > 3
                && !word.starts_with("tenure_")
                && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        };
        for claim in text.split('`').skip(1).step_by(2).filter(claim) {
            let form = if claim.starts_with("bug_") { format!("bug!(\"{claim}\")") } else { format!("fn {claim}(") };
            assert!(sources.contains(&form), "{} names {claim}, which is nowhere", page.display());
            named += 1;
        }
    }
    assert!(named > 20, "found only {named}: is this looking at the right place?");
}

#[test]
fn every_source_file_that_a_page_names_exists() {
    let mut named = 0;
    for (page, text) in pages() {
        let is_source = |word: &&str| word.contains("/src/") && !word.contains([' ', '*', '\n']);
        for path in text.split('`').skip(1).step_by(2).filter(is_source) {
            assert!(repository().join(path).exists(), "{} names {path}, which does not exist", page.display());
            named += 1;
        }
    }
    assert!(named > 20, "found only {named}: is this looking at the right place?");
}

#[test]
fn every_link_leads_somewhere() {
    let mut followed = 0;
    for (page, text) in pages() {
        for link in links(&text).filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.parent().expect("is in a folder").join(file) };
            assert!(target.exists(), "{}: {link} leads nowhere", page.display());
            if !heading.is_empty() {
                let there = fs::read_to_string(&target).expect("is text");
                assert!(anchors(&there).contains(heading), "{}: {link}: no such heading", page.display());
            }
            followed += 1;
        }
    }
    assert!(followed > 30, "found only {followed}: is this looking at the right place?");
}

#[test]
fn every_block_says_its_language() {
    for (page, text) in pages() {
        let mut open = false;
        for (line, fence) in text.lines().enumerate().filter(|(_, line)| line.trim_start().starts_with("```")) {
            // A block without a language would be compiled as Rust, and would have no colours.
            assert!(open || fence.trim() != "```", "{}:{}: a block without a language", page.display(), line + 1);
            open = !open;
        }
        assert!(!open, "{}: a block that does not end", page.display());
    }
}

/// Returns the comments of a source file, by line number.
fn comments<'a>(text: &'a str, sign: &'a str) -> impl Iterator<Item = (usize, &'a str)> {
    let is_code_before = |code: &str| code.ends_with(|c: char| !c.is_whitespace());
    text.lines().enumerate().filter_map(move |(number, line)| {
        let (code, comment) = line.split_once(sign)?;
        (!is_code_before(code)).then_some((number + 1, comment))
    })
}

#[test]
fn every_file_that_a_comment_names_exists() {
    const SOURCES: [(&str, &str); 6] =
        [("rs", "//"), ("proto", "//"), ("toml", "#"), ("py", "#"), ("sh", "#"), ("yaml", "#")];
    const NAMED: [&str; 8] = ["rs", "md", "proto", "py", "sh", "toml", "yaml", "c"];
    let mut known = Vec::new();
    NAMED.iter().for_each(|extension| files(repository(), extension, &mut known));
    let names: BTreeSet<_> = known.iter().filter_map(|path| path.file_name()?.to_str()).collect();
    let mut named = 0;
    for (extension, sign) in SOURCES {
        let mut sources = Vec::new();
        files(repository(), extension, &mut sources);
        for path in sources {
            let text = fs::read_to_string(&path).expect("is text");
            for (line, comment) in comments(&text, sign) {
                let is_of_path = |c: char| c.is_alphanumeric() || "/._-".contains(c);
                for word in comment.split(|c| !is_of_path(c)).map(|word| word.trim_end_matches('.')) {
                    let word_path = Path::new(word);
                    let is_source = word_path.extension().is_some_and(|is| NAMED.iter().any(|named| is == *named));
                    if !is_source || word.starts_with('/') {
                        continue;
                    }
                    // A bare name may be that of any file. A path starts at a folder above the file that names it.
                    let exists =
                        names.contains(word) || path.ancestors().skip(1).any(|folder| folder.join(word).exists());
                    assert!(exists, "{}:{line} names {word}, which does not exist", path.display());
                    named += 1;
                }
            }
        }
    }
    assert!(named > 50, "found only {named}: is this looking at the right place?");
}
