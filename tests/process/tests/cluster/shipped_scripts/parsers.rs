//! The code with which shipped scripts parse what Tenure prints or stores, and a check that the list is complete.
//!
//! **Never edit or remove a parser that a release has shipped.** Helm stores the scripts and runs them again at a
//! rollback, and `image.tag` can pair them with any later release. If a test of one fails, fix the program.

use std::{fs, path::Path};

use anyhow::ensure;
use tenure_tests::binaries;

pub(super) const MISSING_FILE: &str = r#"*"$directory"*"No such file"*"#;
pub(super) const MEMBER_ROWS: &str = "grep '^[0-9][0-9]*  *[VL]'";
pub(super) const STATUS_COLUMNS: &str = "read -r id _ _ _ _ _ peer";
pub(super) const HEALTHY_ROW: &str = r#"grep -q "^$id  *[A-Z]*  *yes""#;
pub(super) const CLUSTER_ID: &str = r#"read -r _ id _ && [ "$id" != -, ] && echo "${id%,}""#;
pub(super) const NOT_SILENT: &str = r#"'' | *"is not ready"* | *"cannot resolve"* | *refused*"#;
pub(super) const REPLACED_VOLUME: &str = r#"*"is a member with another data directory"*"#;
pub(super) const REMOVED_MEMBER: &str = r#"*"is that of a removed member"*"#;
pub(super) const REQUIRES_TLS: &str = "grep 'requires TLS'";
pub(super) const BELONGS_TO: &str = r#"grep -qs "\"cluster_id\": \"$1\"" "$data/identity.json""#;
pub(super) const IS_PREPARED: &str = r#"[ -e "$data/restored.backup" ] || [ -e "$data/restored.pending" ]"#;

/// The parsers that a test runs.
const TESTED: [&str; 11] = [
    MISSING_FILE,
    MEMBER_ROWS,
    STATUS_COLUMNS,
    HEALTHY_ROW,
    CLUSTER_ID,
    NOT_SILENT,
    REPLACED_VOLUME,
    REMOVED_MEMBER,
    REQUIRES_TLS,
    BELONGS_TO,
    IS_PREPARED,
];

/// Code that looks like a parser, but reads nothing that this build prints or stores.
const OTHER_INPUTS: [&str; 22] = [
    // Only 0.1.5 reports a missing tokens file in these words.
    r#"*"$directory"*": it does not exist;"*"#,
    // The system, and the scripts' own arguments and files.
    "read -r uptime _ </proc/uptime",
    r#"[ ! -e "$config" ]"#,
    r#"*" $2 "*) return 0 ;; *) return 1"#,
    r#"changed: $*""#,
    r#"*) reject "pod "#,
    r#"[ -e "$removed_marker" ]"#,
    "[ -d /run/systemd/system ]",
    r#"[ ! -d "$dir" ]"#,
    "[ -e /var/backups/tenure ]",
    r#"[ -e "$tenure_credentials/admin.token" ]"#,
    "[ ! -e tokens.toml ]",
    "env | grep -Eq '^TENURE_",
    "echo '*' >.gitignore",
    r#"*) echo "the profile must be"#,
    r#"[0-9a-fA-F:.]*)$" $listen"#,
    // This is an argument of `BELONGS_TO`.
    "belongs_to '..*'",
    // Configuration files.
    r#"[ -e "/etc/tenure/old-config/"#,
    "grep -qx 'bootstrap = true'",
    r#"[ -e "${XDG_CONFIG_HOME:-${HOME:-}/.config}/tenure/config.toml" ]"#,
    r#"grep -qs '^ca = "/certificates/ca.pem"'"#,
    "grep -Eq '^[^#]*(insecure *= *true|mode *= *.accept)'",
];

/// Code that depends on the names of certificate files, which `compose.rs` tests.
const CERTIFICATE_FILES: [&str; 2] = ["[ -e ca.pem ]", "[ -r /certificates/user-admin.key ]"];

/// The files and directories with code that runs on the machines of users.
const SHIPPED: [&str; 8] = [
    "packaging/helm/tenure/files",
    "packaging/helm/tenure/templates",
    "packaging/deb/scripts",
    "packaging/systemd",
    "cluster-configs/compose",
    "examples/service/credentials.sh",
    "docker-compose.yml",
    "Dockerfile",
];

/// Tells whether a line searches or splits text, matches a pattern, or tests for a file.
fn parses(line: &str) -> bool {
    const TOOLS: [&str; 9] = ["grep", "egrep", "sed", "awk", "cut", "jq", "head", "tail", "expr"];
    const SYNTAX: [&str; 11] =
        ["read -", "| read ", "while read ", "*\"", "*'", "*)", "* |", "[ -e", "[ -f", "[ -d", "[ -r"];
    let line = line.replace("[ ! -", "[ -");
    line.split([' ', '(', '|', '"', '\'']).any(|word| TOOLS.contains(&word))
        || SYNTAX.iter().any(|it| line.contains(it))
}

/// Returns the lines of a script that still parse something when all known code is left out.
fn unknown_parsers(script: &str) -> Vec<&str> {
    let is_unknown = |line: &&str| {
        let known = TESTED.iter().chain(&OTHER_INPUTS).chain(&CERTIFICATE_FILES);
        parses(&known.fold((*line).to_owned(), |rest, code| rest.replace(code, "")))
    };
    script.lines().map(str::trim).filter(|line| !line.starts_with('#')).filter(is_unknown).collect()
}

fn collect_unknown_parsers(path: &Path, found: &mut Vec<String>) -> anyhow::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| collect_unknown_parsers(&entry?.path(), found));
    }
    // Alerts read metrics, which `tests/released/programs.sh` guards.
    if path.ends_with("alerts.yaml") {
        return Ok(());
    }
    let script = fs::read_to_string(path)?;
    found.extend(unknown_parsers(&script).iter().map(|line| format!("{}: {line}", path.display())));
    Ok(())
}

#[test]
fn every_parser_of_a_shipped_script_is_known() -> anyhow::Result<()> {
    let mut found = Vec::new();
    for path in SHIPPED {
        collect_unknown_parsers(&binaries::repository().join(path), &mut found)?;
    }
    ensure!(
        found.is_empty(),
        "add this code to {}, with a test if it reads what Tenure prints or stores:\n{}",
        file!(),
        found.join("\n")
    );
    Ok(())
}

#[test]
fn new_and_changed_parsers_are_noticed() {
    for line in [
        "tenure cluster health | grep -q bootstrap",
        r#"*"is already a member"*) return ;;"#,
        "*timeout*) ;;",
        "tenure cluster status | while read -r id role _; do",
        r#"[ ! -e "$data/restored.done" ] || exit"#,
        "version=$(tenured version | cut -d ' ' -f 2)",
        &format!("{MEMBER_ROWS} | head -n 1"),
    ] {
        assert_eq!(unknown_parsers(line), [line]);
    }
}
