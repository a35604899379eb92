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
    /// The origins that are tried beside the advertised addresses, such as published container ports.
    pub published_urls: Vec<String>,
}

/// Parses the comma-separated URLs of `TENURE_CONSOLE_URLS`. An invalid one is skipped with a warning, because Compose
/// derives the list from port settings that need not be plain numbers.
pub(crate) fn published_urls(list: &str) -> Vec<String> {
    let parse = |url: &str| {
        let origin = parse_origin(url);
        if origin.is_none() {
            tracing::warn!("ignoring {url:?} in TENURE_CONSOLE_URLS: expected an HTTP or HTTPS URL without a path");
        }
        origin
    };
    list.split(',').map(str::trim).filter(|url| !url.is_empty()).filter_map(parse).collect()
}

/// Normalizes a URL that has only a scheme, a host and an optional port.
fn parse_origin(url: &str) -> Option<String> {
    let origin = url.trim_end_matches('/').to_lowercase();
    let host = origin.strip_prefix("https://").or_else(|| origin.strip_prefix("http://")).unwrap_or_default();
    let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c));
    is_host.then_some(origin)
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
                let message = "would show all leases to anyone who can reach listen.http: add a section [security] \
                               (docs/security.md), or set insecure = true";
                return Err(source.error_at(&mode, "console.mode", message));
            }
            Some(mode) => mode.into_inner(),
            None if is_exposed => ConsoleMode::Off,
            None => ConsoleMode::Read,
        };
        let origin = |url: &Spanned<String>| {
            let message = "must have URLs without a path, for example \"https://tenure-1.example.net:7402\"";
            parse_origin(url.get_ref()).ok_or_else(|| source.error_at(url, "console.urls", message))
        };
        let urls = self.urls.iter().map(origin).collect::<Result<_, _>>()?;
        Ok(ConsoleSettings { mode, urls, published_urls: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::published_urls;

    #[test]
    fn published_urls_are_normalized_and_invalid_ones_are_skipped() {
        let urls = published_urls("http://Localhost:7402/, ,a:1,http://a/ui,http://a; b, https://[::1]:7412");
        assert_eq!(urls, ["http://localhost:7402", "https://[::1]:7412"]);
    }
}
