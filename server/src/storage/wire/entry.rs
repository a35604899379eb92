//! The entries of the log: from the commands of callers to bytes, and from bytes to the commands of the lease table.
//!
//! Decoding never skips a command that it does not know: a replica that skipped one would silently differ from the
//! others. Every change of an entry's meaning takes a new format version, because protobuf drops fields that it does
//! not know. Encoding takes all times from its caller.

use std::{collections::HashMap, sync::Arc};

use bytes::{Bytes, BytesMut};
use prost::Message;
use tenure_lease::{
    AbandonedRequest, Acquire, Attachment, COUNTER_END, Command, Complete, Delete, Detach, Entry, HoldChange, Labels,
    LeaseKey, LeaseTime, Limits, Put, PutHold, Quota, Quotas, RaftLeaderId, Release, ReleaseBy, Renew, RenewItem,
    Replace, Revoke, Sender, SessionId, SetData, Share, Terms, UnixMillis, WaiterId, Yield,
};
use tenure_proto::peer::v1 as peer;

use super::{
    format::{FIRST_VERSION, OLDEST_SERVED, VERSION},
    nature::{Nature, has_sender},
    remarks::Remark,
    work::{action_from_wire, next_from_wire, result_from_wire},
};

/// The field number of `commands` in [`peer::Entry`].
const COMMANDS_TAG: u32 = 6;

/// An error in the bytes of an entry. A replica that cannot read a committed entry must stop and may not skip it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("the log entry is damaged: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("log entry format {0} is not known to this build (it knows {VERSION}): use a newer tenured")]
    Version(u32),
    #[error("command {0} of the log entry is of a kind that this build does not know: use a newer tenured")]
    UnknownCommand(usize),
    #[error("the log entry is damaged: {0}")]
    Damaged(&'static str),
}

/// Encodes one entry in the oldest served format that its commands allow. `capacity` is a hint: the encoded size of the
/// commands.
pub(crate) fn encode_entry<'a>(
    proposer: RaftLeaderId,
    stamp: LeaseTime,
    wall: UnixMillis,
    commands: impl Iterator<Item = &'a peer::Command> + Clone,
    capacity: usize,
) -> Bytes {
    let head = peer::Entry {
        version: commands.clone().map(|command| Nature::of(command).format).fold(OLDEST_SERVED, u32::max),
        proposer_term: proposer.term,
        proposer_node: proposer.node,
        stamp_ms: stamp.0,
        wall_unix_ms: wall.0,
        commands: Vec::new(),
    };
    let mut bytes = BytesMut::with_capacity(capacity + 64);
    head.encode_raw(&mut bytes);
    // The commands are encoded one by one, so that they need not be moved or copied: their senders keep them for
    // another attempt.
    for command in commands {
        prost::encoding::message::encode(COMMANDS_TAG, command, &mut bytes);
    }
    bytes.freeze()
}

/// Decodes one entry, and returns it with its format.
pub(crate) fn decode_entry(bytes: &[u8]) -> Result<(Entry, u32), DecodeError> {
    decode_with_remarks(bytes, &mut Vec::new())
}

/// Decodes one entry like [`decode_entry`], and collects the parts of it that only the history reads.
pub(crate) fn decode_with_remarks(bytes: &[u8], remarks: &mut Vec<Remark>) -> Result<(Entry, u32), DecodeError> {
    let entry = peer::Entry::decode(bytes)?;
    if !(FIRST_VERSION..=VERSION).contains(&entry.version) {
        return Err(DecodeError::Version(entry.version));
    }
    let (mut commands, mut senders) = (Vec::with_capacity(entry.commands.len()), Vec::new());
    for (n, mut command) in entry.commands.into_iter().enumerate() {
        remarks.extend(Remark::take(&mut command));
        if has_sender(&command) {
            senders.resize_with(n, Sender::default);
            let sender = sender_of(&mut command, senders.last())?;
            senders.push(sender);
        }
        commands.push(command_from_wire(n, command)?);
    }
    let decoded = Entry {
        proposer: RaftLeaderId { term: entry.proposer_term, node: entry.proposer_node },
        stamp: LeaseTime(entry.stamp_ms),
        wall: UnixMillis(entry.wall_unix_ms),
        commands,
        senders,
    };
    Ok((decoded, entry.version))
}

fn acquire_from_wire(acquire: peer::Acquire) -> Result<Command, DecodeError> {
    let given = acquire.terms.unwrap_or_default();
    let request = Acquire {
        key: key(acquire.key)?,
        holder: acquire.holder.into(),
        duration_ms: acquire.duration_ms,
        request_id: acquire.request_id.into(),
        wait_ms: acquire.wait_ms,
        reclaim: acquire.reclaim,
        holder_data: Arc::from(&acquire.holder_data[..]),
        session: SessionId(acquire.session),
        retention_ms: acquire.retention_ms,
        labels: labels(acquire.labels),
        annotations: labels(acquire.annotations),
    };
    let command = if given.follows_job { Command::AcquireRun } else { Command::Acquire };
    Ok(command(Box::new((request, terms(given)))))
}

fn terms(given: peer::Terms) -> Terms {
    Terms {
        share: given.share.map(|share| Share { limit: share.limit, weight: share.weight.max(1) }),
        priority: given.priority,
        preempt_after_ms: given.preempt_after_ms.map(short_ms),
        drain_ms: given.drain_ms.map(short_ms),
        shards: given.shards,
        due_time: nonzero(given.due_time_ms).map(UnixMillis),
    }
}

fn short_ms(ms: u64) -> u32 {
    u32::try_from(ms).unwrap_or(u32::MAX)
}

fn nonempty(text: String) -> Option<Arc<str>> {
    (!text.is_empty()).then(|| text.into())
}

/// Returns the sender of a command. Neighbours often have the same sender, and then share its name.
fn sender_of(command: &mut peer::Command, before: Option<&Sender>) -> Result<Sender, DecodeError> {
    let quota = |quota: Option<peer::Quota>| {
        let peer::Quota { leases, bytes, waiters } = quota.unwrap_or_default();
        Quota { leases, bytes, waiters }
    };
    let (principal, namespace) = (command.principal_quota.take(), command.namespace_quota.take());
    let has_quotas = principal.is_some() || namespace.is_some();
    let name =
        std::str::from_utf8(&command.principal).map_err(|_| DecodeError::Damaged("a user name is not valid UTF-8"))?;
    let same = before.and_then(|before| before.principal.as_ref()).filter(|before| ***before == *name).cloned();
    Ok(Sender {
        principal: same.or_else(|| (!name.is_empty()).then(|| Arc::from(name))),
        quotas: has_quotas.then(|| Box::new(Quotas { principal: quota(principal), namespace: quota(namespace) })),
        request_id: nonempty(std::mem::take(&mut command.request_id)),
    })
}

fn command_from_wire(n: usize, command: peer::Command) -> Result<Command, DecodeError> {
    use peer::command::Kind;
    Ok(match command.kind.ok_or(DecodeError::UnknownCommand(n))? {
        Kind::Renew(renew) => Command::Renew(renew_from_wire(renew)?),
        Kind::Release(release) => {
            let by = match release.token {
                0 => ReleaseBy::Request { holder: release.holder.into(), request_id: release.request_id.into() },
                token if release.undelivered => ReleaseBy::Undelivered(token),
                token => ReleaseBy::Token(token),
            };
            Command::Release {
                release: Box::new(Release { key: key(release.key)?, by }),
                successor: nonempty(release.successor),
                result: release.result.map(result_from_wire),
            }
        }
        Kind::KeepSession(keep) => Command::KeepSession { session: SessionId(keep.session), close: keep.close },
        Kind::Acquire(it) => acquire_from_wire(it)?,
        Kind::UpdateJob(mut it) => Command::UpdateJob(Box::new((
            key(it.key.take())?,
            action_from_wire(it).ok_or(DecodeError::UnknownCommand(n))?,
        ))),
        Kind::Detach(detach) => Command::Detach(Box::new(Detach {
            key: key(detach.key)?,
            session: SessionId(detach.session),
            waiter: WaiterId(detach.waiter),
        })),
        Kind::Put(put) => Command::Put(Box::new(Put {
            key: key(put.key)?,
            labels: put.set_labels.then(|| labels(put.labels)),
            annotations: put.set_annotations.then(|| labels(put.annotations)),
            retention_ms: put.set_retention.then_some(put.retention_ms),
            if_revision: nonzero(put.if_revision),
            must_not_exist: put.must_not_exist,
            hold: put.hold.map(|hold| PutHold {
                holder: hold.holder.into(),
                duration_ms: hold.duration_ms,
                request_id: hold.request_id.into(),
                holder_data: Arc::from(&hold.holder_data[..]),
            }),
        })),
        Kind::Replace(replace) => Command::Replace(Box::new(Replace {
            key: key(replace.key)?,
            if_renew_revision: replace.if_renew_revision,
            labels: labels(replace.labels),
            annotations: labels(replace.annotations),
            attachment: replace.attachment.map(attachment),
            hold: hold_change(replace.hold.ok_or(DecodeError::UnknownCommand(n))?),
        })),
        Kind::Delete(delete) => Command::Delete(Box::new(Delete {
            key: key(delete.key)?,
            if_revision: nonzero(delete.if_revision),
            if_renew_revision: nonzero(delete.if_renew_revision),
            force: delete.force,
        })),
        Kind::Revoke(it) => Command::Revoke(Box::new(Revoke { key: key(it.key)?, token: it.token, waits: it.waits })),
        Kind::Yield(it) => Command::Yield(Box::new(Yield {
            key: key(it.key)?,
            token: it.token,
            drain_ms: it.drain_ms.map(short_ms),
            successor: nonempty(it.successor),
        })),
        Kind::Complete(it) => Command::Complete(Box::new(Complete {
            key: key(it.key)?,
            token: it.token,
            result: it.result.map(result_from_wire),
            next: it.next.map(|next| (next_from_wire(next), it.period_revision)),
        })),
        Kind::SetData(set) => Command::SetData(Box::new(SetData {
            key: key(set.key)?,
            token: set.token,
            holder_data: Arc::from(&set.holder_data[..]),
            sequence: set.sequence,
        })),
        Kind::Report(peer::Report { key: lease, token, result: Some(result), .. }) => {
            Command::SetResult { key: Box::new(key(lease)?), token, result: result_from_wire(result) }
        }
        Kind::Report(_) => Command::Report,
        Kind::Abandon(it) => Command::Abandon(it.items.into_iter().map(abandoned_from_wire).collect::<Result<_, _>>()?),
        Kind::SetLimits(limits) => Command::SetLimits {
            leases_per_namespace: Some(limits.leases_per_namespace).filter(|limit| *limit != 0),
            waiters_per_lease: Some(limits.waiters_per_lease).filter(|limit| *limit != 0),
        },
        Kind::Bootstrap(bootstrap) if bootstrap.counter_start >= COUNTER_END => {
            return Err(DecodeError::Damaged("a cluster starts beyond 2^53"));
        }
        Kind::Bootstrap(bootstrap) => Command::Bootstrap {
            counter_start: bootstrap.counter_start,
            limits: Limits {
                leases_per_namespace: bootstrap.leases_per_namespace,
                waiters_per_lease: bootstrap.waiters_per_lease,
            },
        },
    })
}

fn abandoned_from_wire(item: peer::abandon::Item) -> Result<AbandonedRequest, DecodeError> {
    Ok(AbandonedRequest { key: key(item.key)?, holder: item.holder.into(), request_id: item.request_id.into() })
}

/// Tells whether [`decode_entry`] can decode the command. Commands of other replicas are checked before they get into
/// the log, where an invalid one would stop every replica, again at every start.
pub(crate) fn can_be_logged(command: &peer::Command) -> bool {
    use peer::command::Kind;
    if std::str::from_utf8(&command.principal).is_err() {
        return false;
    }
    match &command.kind {
        // This build does not know the kind of the command.
        None => false,
        Some(Kind::Renew(renew)) => has_even_columns(renew),
        Some(Kind::Release(release)) => release.key.is_some(),
        Some(Kind::KeepSession(_)) => true,
        Some(Kind::SetLimits(limits)) => limits.version <= VERSION,
        Some(Kind::Acquire(acquire)) => acquire.key.is_some(),
        Some(Kind::Detach(detach)) => detach.key.is_some(),
        Some(Kind::Put(put)) => put.key.is_some(),
        Some(Kind::Replace(replace)) => replace.key.is_some() && replace.hold.is_some(),
        Some(Kind::Delete(delete)) => delete.key.is_some(),
        Some(Kind::Revoke(revoke)) => revoke.key.is_some(),
        Some(Kind::Yield(it)) => it.key.is_some(),
        Some(Kind::Complete(it)) => it.key.is_some(),
        Some(Kind::UpdateJob(it)) => {
            let has_reason = it.left_out.is_none_or(|left_out| left_out.reason() != Default::default());
            it.key.is_some() && it.action() != Default::default() && has_reason
        }
        Some(Kind::SetData(set)) => set.key.is_some(),
        Some(Kind::Report(report)) => report.key.is_some(),
        Some(Kind::Abandon(it)) => it.items.iter().all(|item| item.key.is_some()),
        Some(Kind::Bootstrap(bootstrap)) => bootstrap.counter_start < COUNTER_END,
    }
}

fn has_even_columns(renew: &peer::Renew) -> bool {
    let fits = |column: usize| column == 0 || column == renew.tokens.len();
    fits(renew.durations_ms.len()) && fits(renew.keys.len())
}

fn renew_from_wire(renew: peer::Renew) -> Result<Renew, DecodeError> {
    if !has_even_columns(&renew) {
        return Err(DecodeError::Damaged("the columns of a renewal differ in length"));
    }
    let peer::Renew { tokens, durations_ms, keys } = renew;
    let mut keys = keys.into_iter();
    let mut durations_ms = durations_ms.into_iter();
    let item = |token| RenewItem {
        token,
        duration_ms: durations_ms.next().filter(|ms| *ms != 0),
        key: keys
            .next()
            .filter(|key| !key.name.is_empty())
            .map(|key| Box::new(LeaseKey::trusted(key.namespace, key.name))),
    };
    Ok(Renew { items: tokens.into_iter().map(item).collect() })
}

fn hold_change(hold: peer::replace::Hold) -> HoldChange {
    use peer::replace::Hold;
    match hold {
        Hold::Keep(_) => HoldChange::Keep,
        Hold::Grant(grant) => HoldChange::Grant { holder: grant.holder.into(), duration_ms: grant.duration_ms },
        Hold::Renew(renewal) => HoldChange::Renew { duration_ms: renewal.duration_ms },
        Hold::Release(_) => HoldChange::Release,
    }
}

pub(super) fn attachment(attachment: peer::Attachment) -> Arc<Attachment> {
    Arc::new(Attachment { shared: Arc::from(&attachment.shared[..]), own: Arc::from(&attachment.own[..]) })
}

fn key(key: Option<peer::Key>) -> Result<LeaseKey, DecodeError> {
    let key = key.ok_or(DecodeError::Damaged("a command names no lease"))?;
    Ok(LeaseKey::trusted(key.namespace, key.name))
}

pub(super) fn labels(map: HashMap<String, String>) -> Arc<Labels> {
    Arc::new(map.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
}

fn nonzero(n: u64) -> Option<u64> {
    (n != 0).then_some(n)
}
