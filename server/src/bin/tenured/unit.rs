//! Warns of paths that the packaged systemd unit makes read-only. `check-config` runs outside of that unit, where they
//! look writable.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tenure_server::config::Config;

/// The configuration that the unit reads.
const CONFIG: &str = "/etc/tenure/tenured.toml";
/// The directories of units, with the one that takes precedence first.
const UNIT_DIRS: [&str; 4] =
    ["/etc/systemd/system", "/run/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

pub(crate) fn warn_of_protected_paths(file: &Path, config: &Config) {
    if fs::canonicalize(file).ok() != fs::canonicalize(CONFIG).ok() {
        return;
    }
    let unit = unit_with_drop_ins();
    let audit = config.security.client.as_ref().and_then(|client| client.audit.as_ref());
    let paths = [&config.data_dir].into_iter().chain(audit.map(|audit| &audit.file));
    for path in paths.filter(|path| is_protected(&unit, &fs::canonicalize(path).unwrap_or_else(|_| path.into()))) {
        tracing::warn!(
            "tenured.service cannot write {}: run `systemctl edit tenured`, and add its directory to ReadWritePaths= \
             in the section [Service]",
            path.display()
        );
    }
}

fn unit_with_drop_ins() -> String {
    let dirs = || UNIT_DIRS.iter().map(Path::new);
    let unit = dirs().find_map(|dir| fs::read_to_string(dir.join("tenured.service")).ok());
    let drop_ins = dirs().filter_map(|dir| fs::read_dir(dir.join("tenured.service.d")).ok()).flatten().flatten();
    let drop_ins = drop_ins.filter_map(|entry| fs::read_to_string(entry.path()).ok());
    unit.into_iter().chain(drop_ins).collect::<Vec<_>>().join("\n")
}

fn is_protected(unit: &str, path: &Path) -> bool {
    let values = |key: &'static str| {
        let settings = unit.lines().filter_map(|line| line.split_once('='));
        settings.filter(move |(name, _)| name.trim() == key).flat_map(|(_, value)| value.split_whitespace())
    };
    let below =
        |key, root: &'static str| values(key).map(move |dir| Path::new(root).join(dir.trim_start_matches(['-', '+'])));
    let mut writable = below("StateDirectory", "/var/lib")
        .chain(below("LogsDirectory", "/var/log"))
        .chain(below("ReadWritePaths", "/"))
        .chain(["/dev", "/tmp", "/var/tmp"].map(PathBuf::from));
    let contains_path =
        |dir: PathBuf| path.starts_with(&dir) || dir.canonicalize().is_ok_and(|dir| path.starts_with(dir));
    values("ProtectSystem").next_back() == Some("strict") && !writable.any(contains_path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directories_that_a_strict_unit_names_are_writable() {
        let unit = "ProtectSystem=strict\nStateDirectory=tenure\nLogsDirectory=tenure\nReadWritePaths=-/a /srv/b\n";
        for path in ["/var/lib/tenure", "/var/log/tenure/audit.json", "/a/data", "/srv/b"] {
            assert!(!is_protected(unit, Path::new(path)), "{path}");
        }
        for path in ["/var/lib/tenure2", "/var/log/audit.json", "/srv"] {
            assert!(is_protected(unit, Path::new(path)), "{path}");
            assert!(!is_protected(&format!("{unit}ProtectSystem=full"), Path::new(path)), "{path}");
        }
    }
}
