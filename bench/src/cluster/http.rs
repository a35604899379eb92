//! Reads the metrics page of a member with a single GET request.

use std::{collections::HashMap, time::Duration};

use anyhow::{Context as _, ensure};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The metrics of a member by name. Samples that differ only in their labels are added up.
#[derive(Debug, Default)]
pub(crate) struct Metrics(HashMap<String, f64>);

impl Metrics {
    pub(crate) fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    pub(crate) async fn read(address: &str) -> anyhow::Result<Self> {
        let (status, page) = tokio::time::timeout(TIMEOUT, tenure_launch::page(address, "/metrics"))
            .await
            .with_context(|| format!("no metrics from {address} for {TIMEOUT:?}"))??;
        ensure!(status.is_success(), "{address}/metrics returned {status}");
        Ok(Self::parse(&page))
    }

    fn parse(page: &str) -> Self {
        let mut samples = HashMap::new();
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            if let Ok(value) = value.parse::<f64>() {
                *samples.entry(name.split('{').next().unwrap_or(name).to_owned()).or_insert(0.0) += value;
            }
        }
        Self(samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_one_name_are_added_up_and_comments_skipped() {
        let page = "# HELP a A.\na 3\nb{x=\"1\"} 2\nb{x=\"2\"} 2.5\nc NaN_or_other\n";
        let metrics = Metrics::parse(page);
        assert_eq!([metrics.get("a"), metrics.get("b"), metrics.get("c")], [Some(3.0), Some(4.5), None]);
    }
}
