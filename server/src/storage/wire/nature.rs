//! What the write path must know of a command, in one function that does not compile until it covers every kind.
#![deny(clippy::wildcard_enum_match_arm)]

use tenure_proto::{
    peer::v1::{Command, Complete, Key, Release, UpdateJob, command::Kind, replace::Hold},
    v1::update_job_request::Action,
};

use super::format::{
    FIRST_VERSION, VERSION, WITH_ABANDON, WITH_ACCOUNTS, WITH_PUT_HOLD, WITH_REPLACE, WITH_REPORTS, WITH_RESULTS,
    WITH_REVOKE, WITH_SENDER, WITH_SET_LIMITS, WITH_TERMS, WITH_VALID_FOR,
};

/// The facts about a command that do not depend on the lease table.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Nature<'a> {
    /// The oldest format that has everything that the command says. A new field raises it only when it is set.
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
        let as_edit = || if tenure_lease::bug!("bug_write_retried") { Safe } else { Never };
        let (format, key, class, weight, quota, repeat) = match &command.kind {
            Some(Kind::Renew(it)) => (FIRST_VERSION, None, Priority, it.tokens.len() / 100 + 1, Exempt, Safe),
            Some(Kind::KeepSession(_)) => (FIRST_VERSION, None, Priority, 1, Exempt, Safe),
            Some(Kind::Release(it)) => {
                // A release by request id may name a request that never existed, so a client can make any number.
                let class = if it.token == 0 { Ordinary } else { Priority };
                (format_of_release(it), it.key.as_ref(), class, 1, Exempt, Safe)
            }
            Some(Kind::Abandon(it)) => (WITH_ABANDON, None, Ordinary, it.items.len() / 4 + 1, Exempt, Safe),
            Some(Kind::Acquire(it)) => {
                let repeat = if it.request_id.is_empty() { Never } else { Safe };
                let format =
                    it.terms.map_or(FIRST_VERSION, |it| if it.follows_job { WITH_RESULTS } else { WITH_TERMS });
                (format, it.key.as_ref(), Ordinary, 1, Counts, repeat)
            }
            Some(Kind::Detach(it)) => (FIRST_VERSION, it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            Some(Kind::Put(it)) => {
                let format = if it.hold.is_some() { WITH_PUT_HOLD } else { FIRST_VERSION };
                (format, it.key.as_ref(), Ordinary, 1, Counts, as_edit())
            }
            Some(Kind::Replace(it)) => {
                // A replace that releases has no priority, because it is also a way to edit a free lease.
                let class = if matches!(it.hold, Some(Hold::Renew(_))) { Priority } else { Ordinary };
                (WITH_REPLACE, it.key.as_ref(), class, 1, Counts, as_edit())
            }
            Some(Kind::Delete(it)) => {
                let format = if it.if_renew_revision == 0 { FIRST_VERSION } else { WITH_REPLACE };
                (format, it.key.as_ref(), Ordinary, 1, Exempt, as_edit())
            }
            Some(Kind::SetLimits(it)) if it.finish_upgrade => {
                (it.version.max(WITH_VALID_FOR), None, Ordinary, 1, Exempt, Never)
            }
            Some(Kind::SetLimits(_)) => (WITH_SET_LIMITS, None, Ordinary, 1, Exempt, Never),
            Some(Kind::Revoke(it)) => (WITH_REVOKE, it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            Some(Kind::Yield(it)) => (WITH_TERMS, it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            Some(Kind::Complete(it)) => (format_of_completion(it), it.key.as_ref(), Priority, 1, Exempt, Safe),
            Some(Kind::UpdateJob(it)) => (
                format_of_job(it),
                it.key.as_ref(),
                Ordinary,
                1,
                Counts,
                if is_of_runner(it.action()) { Safe } else { Never },
            ),
            Some(Kind::SetData(it)) => (WITH_REVOKE, it.key.as_ref(), Ordinary, 1, Counts, Never),
            Some(Kind::Report(it)) => (WITH_REPORTS, it.key.as_ref(), Ordinary, 1, Exempt, Safe),
            // A new cluster has no earlier version to go back to.
            Some(Kind::Bootstrap(_)) => (VERSION, None, Ordinary, 1, Exempt, Never),
            // A command of an unknown kind is refused before it gets into the log.
            None => (FIRST_VERSION, None, Ordinary, 1, Exempt, Never),
        };
        let format = if has_sender(command) { format.max(WITH_SENDER) } else { format };
        let format = if command.client_address.is_empty() { format } else { format.max(WITH_REPORTS) };
        Self { format, key, class, weight, quota, repeat }
    }
}

const fn format_of_release(it: &Release) -> u32 {
    if it.report.is_some() {
        WITH_REPORTS
    } else if it.result.is_some() {
        WITH_RESULTS
    } else if it.successor.is_empty() {
        FIRST_VERSION
    } else {
        WITH_TERMS
    }
}

const fn format_of_completion(it: &Complete) -> u32 {
    if it.result.is_some() || it.next.is_some() { WITH_RESULTS } else { WITH_TERMS }
}

fn format_of_job(it: &UpdateJob) -> u32 {
    let has_new_field =
        it.left_out.is_some() || it.schedule_digest != 0 || it.paused || it.request != 0 || it.due_ms != 0;
    if has_new_field || needs_accounts(it.action()) { WITH_ACCOUNTS } else { WITH_RESULTS }
}

/// Tells whether an action came with cluster version 9.
pub(crate) const fn needs_accounts(action: Action) -> bool {
    matches!(action, Action::Skip | Action::Acknowledge | Action::Repeat | Action::CancelRun)
}

/// Tells whether runners send this action, and not operators.
pub(crate) const fn is_of_runner(action: Action) -> bool {
    matches!(action, Action::Attend | Action::Leave)
}

/// Tells whether the command has a principal or quotas.
pub(super) const fn has_sender(command: &Command) -> bool {
    !command.principal.is_empty() || command.principal_quota.is_some() || command.namespace_quota.is_some()
}

#[cfg(test)]
mod tests {
    use tenure_proto::peer::v1 as peer;

    use super::{Class::*, Quota::*, Repeat::*, *};

    /// The formats are numbers here, because members of earlier releases rely on them whatever `VERSION` is.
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
        let with_terms = peer::Acquire { key: key(), terms: Some(Default::default()), ..Default::default() };
        let with_successor = peer::Release { key: key(), token: 7, successor: "b".into(), ..Default::default() };
        let with_report = peer::Release { key: key(), token: 7, report: Some(Box::default()), ..Default::default() };
        let finish = |version| Kind::SetLimits(peer::SetLimits { finish_upgrade: true, version, ..Default::default() });
        let complete = |result| Kind::Complete(peer::Complete { key: key(), result, ..Default::default() });
        let job = |action: Action| {
            Kind::UpdateJob(peer::UpdateJob { key: key(), action: action.into(), ..Default::default() })
        };
        let with_digest =
            peer::UpdateJob { key: key(), action: Action::Attend.into(), schedule_digest: 1, ..Default::default() };
        let renew = Kind::Renew(peer::Renew { tokens: vec![1; 250], ..Default::default() });
        for (kind, format, has_key, class, weight, quota, repeat) in [
            (renew, 1, false, Priority, 3, Exempt, Safe),
            (Kind::KeepSession(Default::default()), 1, false, Priority, 1, Exempt, Safe),
            (release(7), 1, true, Priority, 1, Exempt, Safe),
            (release(0), 1, true, Ordinary, 1, Exempt, Safe),
            (acquire("r"), 1, true, Ordinary, 1, Counts, Safe),
            (acquire(""), 1, true, Ordinary, 1, Counts, Never),
            (Kind::Detach(peer::Detach { key: key(), ..Default::default() }), 1, true, Ordinary, 1, Exempt, Safe),
            (put(None), 1, true, Ordinary, 1, Counts, Never),
            (put(Some(Default::default())), 2, true, Ordinary, 1, Counts, Never),
            (replace(Hold::Renew(Default::default())), 4, true, Priority, 1, Counts, Never),
            (replace(Hold::Release(Default::default())), 4, true, Ordinary, 1, Counts, Never),
            (replace(Hold::Keep(Default::default())), 4, true, Ordinary, 1, Counts, Never),
            (delete(0), 1, true, Ordinary, 1, Exempt, Never),
            (delete(9), 4, true, Ordinary, 1, Exempt, Never),
            (Kind::SetLimits(Default::default()), 5, false, Ordinary, 1, Exempt, Never),
            (Kind::Revoke(peer::Revoke { key: key(), token: 7 }), 6, true, Ordinary, 1, Exempt, Safe),
            (Kind::SetData(peer::SetData { key: key(), ..Default::default() }), 6, true, Ordinary, 1, Counts, Never),
            (Kind::Yield(peer::Yield { key: key(), ..Default::default() }), 7, true, Ordinary, 1, Exempt, Safe),
            (complete(None), 7, true, Priority, 1, Exempt, Safe),
            (complete(Some(Default::default())), 8, true, Priority, 1, Exempt, Safe),
            (job(Action::Attend), 8, true, Ordinary, 1, Counts, Safe),
            (job(Action::Skip), 9, true, Ordinary, 1, Counts, Never),
            (Kind::UpdateJob(with_digest), 9, true, Ordinary, 1, Counts, Safe),
            (job(Action::Run), 8, true, Ordinary, 1, Counts, Never),
            (Kind::Acquire(with_terms), 7, true, Ordinary, 1, Counts, Never),
            (Kind::Release(with_successor), 7, true, Priority, 1, Exempt, Safe),
            (Kind::Release(with_report), 11, true, Priority, 1, Exempt, Safe),
            (Kind::Report(peer::Report { key: key(), ..Default::default() }), 11, true, Ordinary, 1, Exempt, Safe),
            (Kind::Abandon(peer::Abandon { items: vec![Default::default(); 8] }), 11, false, Ordinary, 3, Exempt, Safe),
            (finish(0), 7, false, Ordinary, 1, Exempt, Never),
            (finish(8), 8, false, Ordinary, 1, Exempt, Never),
            (Kind::Bootstrap(Default::default()), VERSION, false, Ordinary, 1, Exempt, Never),
        ] {
            let (mut command, key) = (Command::from(kind), key().filter(|_| has_key));
            let nature = Nature { format, key: key.as_ref(), class, weight, quota, repeat };
            assert_eq!(Nature::of(&command), nature, "{command:?}");
            command.principal = "user:alice".into();
            assert_eq!(Nature::of(&command), Nature { format: format.max(3), ..nature }, "{command:?}");
            command.client_address = "10.0.0.9".into();
            assert_eq!(Nature::of(&command).format, format.max(11), "{command:?}");
        }
    }
}
