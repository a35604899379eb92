//! What the write path must know of a command, in one function that does not compile until it covers every kind.
#![deny(clippy::wildcard_enum_match_arm)]

use tenure_proto::{
    peer::v1::{Command, Key, command::Kind, replace::Hold},
    v1::update_job_request::Action,
};

use super::format::{OLDEST_SERVED, VERSION, WITH_WAITING};

/// The facts about a command that do not depend on the lease table.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Nature<'a> {
    /// The oldest served format that has everything that the command says. A new field raises it only when it is set.
    pub(crate) format: u32,
    /// The lease that the command names.
    pub(crate) key: Option<&'a Key>,
    pub(crate) class: Class,
    /// The room that the command takes in a queue.
    pub(crate) weight: usize,
    pub(crate) quota: Quota,
    pub(crate) repeat: Repeat,
}

/// The class of a command, which decides how soon it leaves a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// The command keeps something held, or gives it up.
    Priority,
    Ordinary,
}

/// The part that quotas play for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quota {
    /// The command can add leases, bytes or waiters, so it carries the quotas of its sender and its namespace.
    Counts,
    Exempt,
}

/// The way to treat a command whose outcome is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Applying it twice is as good as once, and applying it late is harmless.
    Safe,
    Never,
}

impl<'a> Nature<'a> {
    /// Describes a command.
    #[inline]
    pub(crate) fn of(command: &'a Command) -> Self {
        use Class::{Ordinary, Priority};
        use Quota::{Counts, Exempt};
        use Repeat::{Never, Safe};

        // bug_write_retried: every command without an answer is sent again, edits and deletes too (Jepsen's
        // indeterminate operations; etcd's client retries).
        let has_id = !command.request_id.is_empty();
        let as_edit = || if has_id || tenure_lease::bug!("bug_write_retried") { Safe } else { Never };
        let (key, class, weight, quota, repeat) = match &command.kind {
            Some(Kind::Renew(it)) => (None, Priority, it.tokens.len() / 100 + 1, Exempt, Safe),
            Some(Kind::KeepSession(_)) => (None, Priority, 1, Exempt, Safe),
            Some(Kind::Release(it)) => {
                // A release by request id may name a request that never existed, so a client can make any number.
                let class = if it.token == 0 { Ordinary } else { Priority };
                (it.key.as_ref(), class, 1, Exempt, Safe)
            }
            Some(Kind::Abandon(it)) => (None, Ordinary, it.items.len() / 4 + 1, Exempt, Safe),
            Some(Kind::Acquire(it)) => {
                let repeat = if it.request_id.is_empty() { Never } else { Safe };
                (it.key.as_ref(), Ordinary, 1, Counts, repeat)
            }
            Some(Kind::Detach(it)) => (it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            Some(Kind::Put(it)) => (it.key.as_ref(), Ordinary, 1, Counts, as_edit()),
            Some(Kind::Replace(it)) => {
                // A replace that releases has no priority, because it is also a way to edit a free lease.
                let class = if matches!(it.hold, Some(Hold::Renew(_))) { Priority } else { Ordinary };
                (it.key.as_ref(), class, 1, Counts, as_edit())
            }
            Some(Kind::Delete(it)) => (it.key.as_ref(), Ordinary, 1, Exempt, as_edit()),
            Some(Kind::Revoke(it)) => (it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            Some(Kind::Yield(it)) => (it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            Some(Kind::Complete(it)) => (it.key.as_ref(), Priority, 1, Exempt, Safe),
            Some(Kind::UpdateJob(it)) => {
                let repeat = if has_id || is_of_runner(it.action()) { Safe } else { Never };
                (it.key.as_ref(), Ordinary, 1, Counts, repeat)
            }
            Some(Kind::SetData(it)) => (it.key.as_ref(), Ordinary, 1, Counts, Never),
            Some(Kind::Report(it)) => (it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            // A command of an unknown kind is refused before it gets into the log.
            Some(Kind::SetLimits(_) | Kind::Bootstrap(_)) | None => (None, Ordinary, 1, Exempt, Never),
        };
        Self { format: format_of(command), key, class, weight, quota, repeat }
    }
}

fn format_of(command: &Command) -> u32 {
    match &command.kind {
        Some(Kind::SetLimits(it)) if it.finish_upgrade => it.version.max(OLDEST_SERVED),
        // A new cluster has no earlier version to go back to.
        Some(Kind::Bootstrap(_)) => VERSION,
        Some(Kind::Revoke(it)) if it.waits => WITH_WAITING,
        Some(Kind::Report(it)) if it.result.is_some() => WITH_WAITING,
        _ if !command.request_id.is_empty() => WITH_WAITING,
        _ => OLDEST_SERVED,
    }
}

/// Tells whether runners send this action, and not operators.
pub(crate) const fn is_of_runner(action: Action) -> bool {
    matches!(action, Action::Attend | Action::Leave)
}

/// Tells whether the command has a principal, quotas or a request id.
pub(super) const fn has_sender(command: &Command) -> bool {
    !command.principal.is_empty()
        || !command.request_id.is_empty()
        || command.principal_quota.is_some()
        || command.namespace_quota.is_some()
}

#[cfg(test)]
mod tests {
    use tenure_proto::peer::v1 as peer;

    use super::{Class::*, Quota::*, Repeat::*, *};

    /// The formats are numbers here, because members of the previous release rely on them whatever `VERSION` is.
    #[test]
    fn every_command_keeps_its_format_class_weight_quota_and_repeat() {
        let key = || Some(Key { namespace: "a".into(), name: "b".into() });
        let acquire =
            |id: &str| Kind::Acquire(peer::Acquire { key: key(), request_id: id.into(), ..Default::default() });
        let release = |token| Kind::Release(peer::Release { key: key(), token, ..Default::default() });
        let put = |hold| Kind::Put(peer::Put { key: key(), hold, ..Default::default() });
        let replace = |hold| Kind::Replace(peer::Replace { key: key(), hold: Some(hold), ..Default::default() });
        let delete =
            |if_renew_revision| Kind::Delete(peer::Delete { key: key(), if_renew_revision, ..Default::default() });
        let finish = |version| Kind::SetLimits(peer::SetLimits { finish_upgrade: true, version, ..Default::default() });
        let job = |action: Action| {
            Kind::UpdateJob(peer::UpdateJob { key: key(), action: action.into(), ..Default::default() })
        };
        let renew = Kind::Renew(peer::Renew { tokens: vec![1; 250], ..Default::default() });
        for (kind, format, has_key, class, weight, quota, repeat) in [
            (renew, 11, false, Priority, 3, Exempt, Safe),
            (Kind::KeepSession(Default::default()), 11, false, Priority, 1, Exempt, Safe),
            (release(7), 11, true, Priority, 1, Exempt, Safe),
            (release(0), 11, true, Ordinary, 1, Exempt, Safe),
            (acquire("r"), 11, true, Ordinary, 1, Counts, Safe),
            (acquire(""), 11, true, Ordinary, 1, Counts, Never),
            (Kind::Detach(peer::Detach { key: key(), ..Default::default() }), 11, true, Ordinary, 1, Exempt, Safe),
            (put(None), 11, true, Ordinary, 1, Counts, Never),
            (replace(Hold::Renew(Default::default())), 11, true, Priority, 1, Counts, Never),
            (replace(Hold::Release(Default::default())), 11, true, Ordinary, 1, Counts, Never),
            (replace(Hold::Keep(Default::default())), 11, true, Ordinary, 1, Counts, Never),
            (delete(0), 11, true, Ordinary, 1, Exempt, Never),
            (Kind::SetLimits(Default::default()), 11, false, Ordinary, 1, Exempt, Never),
            (Kind::Revoke(peer::Revoke { key: key(), token: 7, waits: false }), 11, true, Ordinary, 1, Exempt, Safe),
            (Kind::Revoke(peer::Revoke { key: key(), token: 7, waits: true }), 12, true, Ordinary, 1, Exempt, Safe),
            (Kind::SetData(peer::SetData { key: key(), ..Default::default() }), 11, true, Ordinary, 1, Counts, Never),
            (Kind::Yield(peer::Yield { key: key(), ..Default::default() }), 11, true, Ordinary, 1, Exempt, Safe),
            (Kind::Complete(peer::Complete { key: key(), ..Default::default() }), 11, true, Priority, 1, Exempt, Safe),
            (job(Action::Attend), 11, true, Ordinary, 1, Counts, Safe),
            (job(Action::Run), 11, true, Ordinary, 1, Counts, Never),
            (Kind::Report(peer::Report { key: key(), ..Default::default() }), 11, true, Ordinary, 1, Exempt, Safe),
            (Kind::Abandon(peer::Abandon { items: vec![Default::default(); 8] }), 11, false, Ordinary, 3, Exempt, Safe),
            (finish(11), 11, false, Ordinary, 1, Exempt, Never),
            (finish(12), 12, false, Ordinary, 1, Exempt, Never),
            (Kind::Bootstrap(Default::default()), VERSION, false, Ordinary, 1, Exempt, Never),
        ] {
            let (command, key) = (Command::from(kind), key().filter(|_| has_key));
            let nature = Nature { format, key: key.as_ref(), class, weight, quota, repeat };
            assert_eq!(Nature::of(&command), nature, "{command:?}");
        }
        for kind in [put(None), delete(0), job(Action::Run)] {
            let command = Command { request_id: "r".into(), ..kind.into() };
            let Nature { format, repeat, .. } = Nature::of(&command);
            assert_eq!((format, repeat), (12, Safe), "{command:?}");
        }
    }
}
