//! Asks the members which files they have rejected, whether they could start again, and how their backups went.

use std::time::Duration;

use futures::future::join_all;
use tenure_proto::peer::v1::{CheckFilesRequest, FileReport};

use super::{Members, Survey};

/// The time that a member has to read and check its files, where replicas are near each other.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Members {
    /// Asks all members for their versions and for the state of their files.
    pub(crate) async fn survey_with_files(&self) -> Survey {
        let mut survey = self.survey().await;
        let nodes = self.consensus.leadership().current().nodes.clone();
        let answers = survey.0.iter_mut().filter_map(|(id, answer)| Some((*id, nodes.get(id)?, answer.as_mut().ok()?)));
        let asking = answers.filter(|(.., answer)| answer.checks_files).map(|(id, member, answer)| async move {
            let mut peer = self.peers.dial(id, &member.node);
            let report =
                tokio::time::timeout(self.peers.patience(REPORT_TIMEOUT), peer.check_files(CheckFilesRequest {}));
            answer.files = match report.await {
                Ok(Ok(report)) => report.into_inner(),
                _ => FileReport { restart_problem: "it did not report on its files".into(), ..FileReport::default() },
            };
        });
        join_all(asking).await;
        survey
    }
}

impl Survey {
    /// Returns the age of the newest scheduled backup that any member knows of.
    pub(crate) fn backup_age(&self) -> Option<Duration> {
        self.0.values().flatten().filter_map(|answer| answer.files.backup_age_seconds).min().map(Duration::from_secs)
    }

    /// Returns a sentence for each rejected file, each other reason not to restart a member, and failing backups.
    pub(crate) fn file_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (id, answer) in &self.0 {
            let Ok(FileReport { rejected, restart_problem, backup_failure, .. }) = answer.as_ref().map(|it| &it.files)
            else {
                continue;
            };
            if !backup_failure.is_empty() {
                warnings.push(format!("the last scheduled backup of node {id} failed: {backup_failure}"));
            }
            warnings.extend(
                rejected
                    .iter()
                    .map(|why| format!("node {id} rejected a changed file, and uses the previous one: {why}")),
            );
            if !restart_problem.is_empty() && !rejected.iter().any(|why| restart_problem.contains(why)) {
                warnings.push(format!("node {id} is not safe to restart: {restart_problem}"));
            }
        }
        warnings
    }
}
