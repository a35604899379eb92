//! The section `[console]`.

use serde::Deserialize;
use toml::Spanned;

use super::file::{ConfigError, Source};

/// The settings of the web console.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsoleSettings {
    /// The things that viewers can do, as far as their rights allow.
    pub mode: ConsoleMode,
    /// The origins at which browsers reach the consoles of the cluster. Empty: the addresses that the members advertise.
    pub urls: Vec<String>,
}

/// The things that viewers of the console can do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConsoleMode {
    /// There is no console.
    #[default]
    Off,
    /// Viewers can look.
    Read,
    /// Viewers can also release and revoke holds.
    Write,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ConsoleSection {
    /// What the web console allows: "off", "read" or "write". Default: "read".
    mode: Option<Spanned<ConsoleMode>>,
    /// The URLs that browsers use to reach the members' HTTP ports. Default: the advertised addresses.
    #[serde(default)]
    urls: Vec<Spanned<String>>,
}

impl ConsoleSection {
    /// Checks the section. `is_exposed`: other machines reach the HTTP port, nothing authenticates them, and the file
    /// does not say that this is meant. Such a port was opened for probes and metrics, and shows no leases.
    pub(super) fn check(self, source: &Source<'_>, is_exposed: bool) -> Result<ConsoleSettings, ConfigError> {
        let mode = match self.mode {
            Some(mode) if is_exposed && *mode.get_ref() != ConsoleMode::Off => {
                let message = "would show all leases to whoever reaches listen.http: add a section [security] \
                               (docs/security.md), or set insecure = true";
                return Err(source.error_at(&mode, "console.mode", message));
            }
            Some(mode) => mode.into_inner(),
            None if is_exposed => ConsoleMode::Off,
            None => ConsoleMode::Read,
        };
        let origin = |url: &Spanned<String>| {
            let origin = url.get_ref().trim_end_matches('/').to_lowercase();
            let host = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://")).unwrap_or_default();
            let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c));
            let message = "must have URLs without a path, for example \"https://tenure-1.example.net:7402\"";
            is_host.then_some(origin).ok_or_else(|| source.error_at(url, "console.urls", message))
        };
        Ok(ConsoleSettings { mode, urls: self.urls.iter().map(origin).collect::<Result<_, _>>()? })
    }
}
