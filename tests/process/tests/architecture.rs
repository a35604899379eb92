//! The folders of the lease table, the server, the command line and the SDK import only from top to bottom, as
//! ARCHITECTURE.md shows.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use tenure_tests::binaries::repository;

/// A line of a picture: a folder, and its modules in the order in which they may import each other, if it names them.
struct Folder {
    name: String,
    modules: Vec<String>,
}

/// Reads the first fenced block behind a heading. Two spaces or more separate folder, description and modules.
fn picture(heading: &str) -> Vec<Folder> {
    let page = fs::read_to_string(repository().join("ARCHITECTURE.md")).expect("is text");
    let section = page.split_once(heading).expect("ARCHITECTURE.md has the section").1;
    let folder = |line: &str| {
        let columns: Vec<&str> = line.split("  ").map(str::trim).filter(|column| !column.is_empty()).collect();
        assert!(columns.len() >= 2, "the line {line:?} has no description");
        let modules = columns.get(2).into_iter().flat_map(|modules| modules.split(' ')).map(str::to_owned).collect();
        Folder { name: columns[0].trim_end_matches('/').to_owned(), modules }
    };
    section.split("```").nth(1).expect("the section has a picture").lines().skip(1).map(folder).collect()
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).expect("is a folder").map(|entry| entry.expect("is readable").path())
}

fn stem(path: &Path) -> String {
    path.file_stem().expect("has a name").to_string_lossy().into_owned()
}

/// Returns the source files below a folder, without tests.
fn sources(path: &Path) -> Vec<PathBuf> {
    if stem(path) == "tests" {
        return Vec::new();
    }
    assert!(!stem(path).ends_with("_tests"), "{}: tests belong in tests.rs or tests/", path.display());
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    assert!(!path.with_extension("rs").exists(), "{}: the module of a folder is its mod.rs", path.display());
    entries(path).flat_map(|path| sources(&path)).collect()
}

/// Returns the code without comments, and without a module of tests at its end.
fn product_code(text: &str) -> String {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code.lines().map(|line| line.split("//").next().unwrap_or_default()).collect::<Vec<_>>().join("\n")
}

/// Reads a path, which may branch in braces, and adds each whole path to `found`. Returns the text behind it.
fn read_paths<'a>(text: &'a str, mut path: Vec<&'a str>, found: &mut Vec<Vec<&'a str>>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') {
            rest = read_paths(rest, path.clone(), found);
            rest = rest[rest.find([',', '}']).expect("the brace is closed")..].trim_start_matches(',');
        }
        return &rest.trim_start()[1..];
    }
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len()));
    path.push(name);
    if let Some(rest) = rest.strip_prefix("::") {
        return read_paths(rest, path, found);
    }
    found.push(path);
    rest
}

/// Returns every path that the code of a module names by `crate::` or `super::`, from the root of the crate.
fn imports<'a>(code: &'a str, module: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut found = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if !code[..at].ends_with("::") {
            read_paths(&code[at..], Vec::new(), &mut found);
        }
    }
    let from_root = |path: Vec<&'a str>| {
        let up = path.iter().take_while(|name| **name == "super").count();
        if up == 0 { path[1..].to_vec() } else { [&module[..module.len() - up], &path[up..]].concat() }
    };
    found.into_iter().map(from_root).collect()
}

/// Returns the imports of a crate that do not lead down its picture.
fn upward_imports(src: &Path, folders: &[Folder]) -> BTreeSet<String> {
    let on_disk: BTreeSet<String> = entries(src).filter(|path| path.is_dir()).map(|path| stem(&path)).collect();
    assert_eq!(on_disk, folders.iter().map(|folder| folder.name.clone()).collect(), "the picture has other folders");
    // The place of a path is its line in the picture, and its module in that line.
    let place = |path: &[&str]| {
        let line = folders.iter().position(|folder| Some(&folder.name.as_str()) == path.first())?;
        Some((line, folders[line].modules.iter().position(|module| Some(&module.as_str()) == path.get(1))))
    };
    let (mut upward, mut seen) = (BTreeSet::new(), 0);
    // The programs in bin/ are crates of their own, which the library cannot import.
    for folder in folders.iter().filter(|folder| folder.name != "bin") {
        let modules: BTreeSet<String> =
            entries(&src.join(&folder.name)).map(|path| stem(&path)).filter(|name| name != "mod").collect();
        assert!(
            folder.modules.is_empty() || modules == folder.modules.iter().cloned().collect(),
            "{} has {modules:?}",
            folder.name
        );
        for file in sources(&src.join(&folder.name)) {
            let name = file.strip_prefix(src).expect("is below it").with_extension("").to_string_lossy().into_owned();
            let module: Vec<&str> = name.split('/').filter(|part| *part != "mod").collect();
            let code = product_code(&fs::read_to_string(&file).expect("is text"));
            for import in imports(&code, &module) {
                seen += 1;
                let leads_down = match (place(&module), place(&import)) {
                    (Some((from, Some(left))), Some((to, Some(right)))) if from == to => left <= right,
                    (Some((from, _)), Some((to, _))) => from <= to,
                    _ => false,
                };
                if !leads_down {
                    upward.insert(format!("{name} imports {}", import.join("::")));
                }
            }
        }
    }
    assert!(seen > 100, "found only {seen} imports: is this looking at the right place?");
    upward
}

/// Returns the calls of `self.method(…)` whose method only a module further left defines. They need no import.
fn upward_method_calls(src: &Path, folders: &[Folder]) -> BTreeSet<String> {
    let mut upward = BTreeSet::new();
    for folder in folders {
        let read = |module: &String| fs::read_to_string(src.join(&folder.name).join(module).with_extension("rs"));
        let code: Vec<String> =
            folder.modules.iter().map(|module| product_code(&read(module).expect("is text"))).collect();
        for (at, caller) in code.iter().enumerate() {
            let caller: String = caller.split_whitespace().collect();
            for call in caller.split("self.").skip(1) {
                let Some((name, _)) = call.split_once('(') else { continue };
                let defines =
                    |code: &String| code.contains(&format!("fn {name}(")) || code.contains(&format!("fn {name}<"));
                if code[..at].iter().any(defines) && !code[at..].iter().any(defines) {
                    upward.insert(format!("{}/{} calls {name}", folder.name, folder.modules[at]));
                }
            }
        }
    }
    upward
}

/// Returns the lines of the files below a folder for which `is_wanted` is true.
fn lines_where(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for file in sources(folder) {
        let text = fs::read_to_string(&file).expect("is text");
        found.extend(text.lines().filter(|line| is_wanted(line)).map(|line| format!("{}: {line}", stem(&file))));
    }
    found
}

#[test]
fn methods_of_the_lease_table_call_only_those_below_them() {
    let src = repository().join("lease/src");
    let mut folders = picture("## The lease table");
    assert_eq!(upward_method_calls(&src, &folders), BTreeSet::new());
    folders.iter_mut().for_each(|folder| folder.modules.reverse());
    assert!(upward_method_calls(&src, &folders).contains("store/leases calls add_usage"));
}

#[test]
fn core_of_the_lease_table_mentions_no_extension() {
    let mentions_extension = |line: &str| {
        let line = line.to_lowercase().replace("due_timer", "");
        ["job", "shard", "worker", "due_time", "is_run", ".work"].iter().any(|word| line.contains(word))
    };
    assert_eq!(lines_where(&repository().join("lease/src/core"), mentions_extension), [""; 0]);
    assert!(!lines_where(&repository().join("lease/src/extensions"), mentions_extension).is_empty());
}

#[test]
fn only_the_rules_of_the_lease_table_compare_cluster_versions() {
    let compares_version = |line: &str| {
        let code = product_code(line);
        let operators = ["<", "<=", "==", "!=", ">=", ">"];
        let compares = |operator| {
            code.contains(&format!("version {operator} ")) || code.contains(&format!("version() {operator} "))
        };
        operators.into_iter().any(compares) || (code.contains("match ") && code.contains("version {"))
    };
    let found = lines_where(&repository().join("lease/src"), compares_version);
    assert!(!found.is_empty() && found.iter().all(|line| line.starts_with("rules: ")), "{found:#?}");
}

#[test]
fn folders_import_only_from_those_below_them() {
    for (heading, src) in [
        ("## The lease table", "lease/src"),
        ("## Server layers", "server/src"),
        ("## Layers of the `tenure` binary", "cli/src"),
        ("## Rust SDK layers", "client/src"),
    ] {
        assert_eq!(upward_imports(&repository().join(src), &picture(heading)), BTreeSet::new(), "{src}");
    }
}

#[test]
fn picture_in_another_order_is_found_wrong() {
    let (src, mut folders) = (repository().join("server/src"), picture("## Server layers"));
    folders.iter_mut().for_each(|folder| folder.modules.reverse());
    assert!(upward_imports(&src, &folders).iter().any(|line| line.contains("imports replica::applied")));
    folders.reverse();
    assert!(upward_imports(&src, &folders).iter().any(|line| line.contains("imports base::clock")));
}
