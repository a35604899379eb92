//! Warns of flags that have no effect on this command or lease.
//!
//! **Invariant**: a warning neither delays nor fails the work of its command.

use std::{collections::BTreeMap, time::Duration};

use tenure_client::{
    Client,
    v1::{GetRequest, Lease},
};
use tokio::{sync::oneshot, time::sleep};

use super::Command;
use crate::{
    base::{
        fail::{RETRY_DELAY, may_pass},
        note::note_with,
        text::{duration, short},
    },
    commands::hold::host_name,
};

/// The flags that count only if a command creates its lease.
pub(crate) struct ForNewLeases {
    names: Vec<String>,
    labels: BTreeMap<String, String>,
    retention: Option<Duration>,
}

impl ForNewLeases {
    /// Returns `None` if the command has no such flag, or is to print errors only.
    pub(crate) fn of(command: &Command) -> Option<Self> {
        let (names, labels, retention) = match command {
            Command::Acquire(args) => (vec![args.name.clone()], &args.labels, args.retention),
            Command::Exec(args) if !args.quiet => (args.names.clone(), &args.labels, args.retention),
            Command::Shards(args) if !args.hold.quiet => (vec![args.name.clone()], &args.hold.labels, None),
            Command::Cron(args) if !args.hold.quiet => (vec![args.name.clone()], &args.hold.labels, None),
            Command::Heartbeat(args) => {
                let name = args.name.clone().unwrap_or_else(|| host_name().to_ascii_lowercase());
                (vec![name], &args.labels, args.retention)
            }
            _ => return None,
        };
        (!labels.is_empty() || retention.is_some()).then(|| Self {
            names,
            labels: labels.iter().cloned().collect(),
            retention,
        })
    }

    /// Warns of each lease that exists with other values. It reads them, because the grant of a sublease has none.
    pub(crate) async fn compare(self, client: Client, namespace: String) {
        for name in &self.names {
            let request = GetRequest { namespace: namespace.clone(), name: name.clone(), ..Default::default() };
            let lease = loop {
                match client.raw().get(request.clone()).await {
                    Err(error) if may_pass(&error) => sleep(RETRY_DELAY).await,
                    answer => break answer.ok().and_then(|answer| answer.lease),
                }
            };
            let Some(flags) = lease.map(|lease| self.unmet_by(&lease)).filter(|flags| !flags.is_empty()) else {
                continue;
            };
            let text =
                format!("warning: {namespace}/{name} already exists, so this has no effect: {}", flags.join(" "));
            let (written, wait) = oneshot::channel();
            // A full stderr must not stop the renewals. Without a thread the warning is lost, and the work goes on.
            let _ = std::thread::Builder::new().spawn(move || {
                note_with(&text, &["`tenure apply` changes the labels and the retention of a lease".into()]);
                written.send(())
            });
            let _ = wait.await;
        }
    }

    fn unmet_by(&self, lease: &Lease) -> Vec<String> {
        let labels = self.labels.iter().filter(|(key, value)| lease.labels.get(*key) != Some(value));
        let kept_ms = duration(lease.retention.as_ref()).map(|kept| kept.as_millis());
        let retention = self.retention.filter(|wanted| Some(wanted.as_millis()) != kept_ms);
        let retention = retention.map(|wanted| format!("--retention {}", short(wanted)));
        labels.map(|(key, value)| format!("--label {key}={value}")).chain(retention).collect()
    }
}

/// Tells whether a command prints nothing that `--output` could change.
pub(crate) fn has_no_output(command: &Command) -> bool {
    matches!(
        command,
        Command::Exec(_)
            | Command::Shards(_)
            | Command::Cron(_)
            | Command::Top(_)
            | Command::Mcp(_)
            | Command::Guard(_)
    )
}
