//! Makes it a violation if a raft leader sees the log of a follower go back. The server repairs such a log and only
//! logs an error, so nothing else would show it.
//!
//! No planned fault excuses it: a wiped disk comes back with another replica id, and answers no call to the old one.

use std::sync::{Arc, OnceLock};

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::{Layer, filter::Targets, layer::Context, registry::LookupSpan};

use crate::{clock::now, run_state::RunState};

/// No follower lacks an entry that it has acknowledged.
pub(crate) const REVERSION: &str = "reversion";

/// The module that logs the error. If it moves, the search for `bug_tail_dropped` fails.
const TARGET: &str = "tenure_server::cluster::consensus::divergence";

static RUN: OnceLock<Arc<RunState>> = OnceLock::new();

/// Reports every reversion that [`layer`] sees from now on.
pub(crate) fn are_violations(run: &Arc<RunState>) {
    RUN.get_or_init(|| Arc::clone(run));
}

/// Returns the layer that listens to the log lines of all replicas.
pub(crate) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>() -> impl Layer<S> {
    Listener.with_filter(Targets::new().with_target(TARGET, Level::ERROR))
}

struct Listener;

impl<S: Subscriber> Layer<S> for Listener {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if event.metadata().fields().field("acknowledged").is_some()
            && let Some(run) = RUN.get()
        {
            let mut fields = Vec::new();
            event.record(&mut |field: &tracing::field::Field, value: &dyn std::fmt::Debug| {
                if field.name() != "message" {
                    fields.push(format!("{field} {value:?}"));
                }
            });
            run.violation(now(), REVERSION, format!("a log has gone back: {}", fields.join(", ")));
        }
    }
}
