//! **W1. A watch delivers only what its reader requested.**
//!
//! A reader acts on every change that arrives. It must not have to filter again by namespace, name or kind.
//!
//! A server that compares names by prefix would break it, and so would one that sends renewals to everybody.

use crate::{
    findings::{Findings, Property},
    history::ChangeKind,
    joined_history::{JoinedHistory, WatchMessage},
    text, watch_streams,
};

pub(super) const PROPERTY: Property =
    Property { id: "W1", claim: "A watch delivers only what its reader requested.", check };

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    for watch in &history.watches {
        for (at, message) in &watch.messages {
            let WatchMessage::Change(change) = message else { continue };
            let requested = watch_streams::covers(watch, &change.lease)
                && (change.kind != ChangeKind::Renewed || watch.open.include_renewals);
            findings.check(requested, *at, &change.lease, || {
                format!(
                    "At {} watch {} delivered {}, which its reader had not requested. The request was {:?}.",
                    history.time(*at),
                    watch.open.watch,
                    text::change(change),
                    watch.open
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Change, ChangeKind, HistoryEvent, WatchOpen},
        history_builder::{HistoryBuilder, change},
    };

    #[test]
    fn change_outside_the_request_is_found() {
        let open = |namespace: Option<&str>, name: Option<&str>| {
            let mut history = HistoryBuilder::default();
            history.at(
                0,
                HistoryEvent::WatchOpen(WatchOpen {
                    watch: 1,
                    namespace: namespace.map(str::to_owned),
                    name: name.map(str::to_owned),
                    ..WatchOpen::default()
                }),
            );
            history
        };
        let event = || change(ChangeKind::Acquired, 1, "a", 1);
        open(Some("n"), Some("l")).event(1, 1, event()).passes("W1");
        open(None, None).event(1, 1, event()).passes("W1");
        open(Some("n"), Some("l")).event(1, 1, Change { lease: "n/ll".into(), ..event() }).fails("W1");
        open(Some("nn"), None).event(1, 1, event()).fails("W1");
        open(None, None).event(1, 1, change(ChangeKind::Renewed, 2, "a", 1)).fails("W1");
        open(None, None).event(1, 1, Change { lease: "n/l:0".into(), ..event() }).fails("W1");
        open(Some("n"), Some("l:0")).event(1, 1, Change { lease: "n/l:0".into(), ..event() }).passes("W1");
    }

    #[test]
    fn watch_of_subleases_delivers_nothing_else() {
        let delivers = |lease: &str| {
            let open = WatchOpen { watch: 1, subleases_of: Some("l".into()), ..WatchOpen::default() };
            let event = Change { lease: lease.into(), ..change(ChangeKind::Acquired, 1, "a", 1) };
            let mut history = HistoryBuilder::default();
            history.at(0, HistoryEvent::WatchOpen(open)).event(1, 1, event);
            history
        };
        delivers("n/l:3").passes("W1");
        delivers("n/l").fails("W1");
        delivers("n/ll:3").fails("W1");
    }
}
