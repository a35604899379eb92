//! The part of the format that has the work of leases and the health of groups. Each type lists its fields once, in their
//! stored order, for both directions.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::Arc,
};

use super::{
    format::{FORMAT_WITH_ACCOUNTS, FORMAT_WITH_RELAXED_JOBS, FORMAT_WITH_WORK, RestoreError},
    reader::{Reader, Result, check},
    writer,
};
use crate::{
    jobs::DeletedPause,
    shards::{GroupHealth, Part, Phase, ShardHealth, WorkerHealth},
    types::{
        Account, Attempts, HoldNote, HoldResult, Job, LeaseTime, LeaseView, LeftOut, LeftOutOutcome, LeftOutReason,
        NextRun, Period, Results, Runner, UnixMillis, WaiterId, Work,
    },
};

pub(super) trait Stored: Sized {
    fn write(&self, w: &mut impl Write, format: u32) -> io::Result<()>;
    fn read(r: &mut Reader<'_>) -> Result<Self>;
}

/// Implements [`Stored`]. The fields of a struct after a semicolon exist only from the format that is named there.
macro_rules! stored {
    (struct $name:ident: $($field:ident)+ $(; $since:ident: $later:ident)?) => {
        stored!($name, |it, w, format| {
            $(it.$field.write(w, format)?;)+
            $(if format >= $since { it.$later.write(w, format)?; })?
            Ok(())
        }, |r| Ok(Self {
            $($field: Stored::read(r)?,)+
            $($later: if r.format >= $since { Stored::read(r)? } else { Default::default() },)?
        }));
    };
    (enum $name:ident: $($variant:ident = $number:literal)+) => {
        stored!($name, |it, w, _format| writer::u8(w, match it { $(Self::$variant => $number),+ }), |r| match r.u8()? {
            $($number => Ok(Self::$variant),)+
            _ => Err(RestoreError::Damaged("a shard, a worker or a scheduled run has an unknown state")),
        });
    };
    ($name:ty $(where $($generic:ident $(: $bound:ident)?)+)?, |$it:ident, $w:ident, $format:ident| $write:expr, |$r:ident| $read:expr) => {
        impl$(<$($generic: Stored $(+ $bound)?),+>)? Stored for $name {
            fn write(&self, $w: &mut impl Write, $format: u32) -> io::Result<()> {
                let $it = self;
                $write
            }

            fn read($r: &mut Reader<'_>) -> Result<Self> {
                $read
            }
        }
    };
}

stored!(struct Work: results notes job missed failing left_out);
stored!(struct Results: failures last_success_time last last_time last_request);
stored!(struct HoldNote: token result attempt request is_done);
stored!(struct HoldResult: failed code message);
stored!(struct Job: periods next attempts settled_until request request_attempts runners heard_time tried_time resume_time;
    FORMAT_WITH_ACCOUNTS: account);
stored!(struct Account: left_out missed given_up skipped has_missed is_acknowledged request_due_time is_repeat skipped_until;
    FORMAT_WITH_RELAXED_JOBS: is_provisional);
stored!(struct DeletedPause: namespace name runners delete_time);
stored!(struct LeftOut: first last count reason outcome time);
stored!(enum LeftOutOutcome: Missed = 1 GivenUp = 2 Skipped = 3);
stored!(enum LeftOutReason:
    Unknown = 1 NoRunner = 2 TooLate = 3 Replaced = 4 Unfinished = 5 Overlap = 6 Pause = 7 Operator = 8 Restore = 9);
stored!(struct Period: since revision schedules time_zone paused);
stored!(struct NextRun: due_time start_by finish_by);
stored!(struct Attempts: holds failures);
stored!(struct Runner: name heard_time; FORMAT_WITH_ACCOUNTS: schedule_digest);
stored!(struct ShardHealth: strikes has_failed worker phase until);
stored!(struct WorkerHealth: strikes times_left_out part until review_at; FORMAT_WITH_ACCOUNTS: longer_proof_ms);
stored!(enum Phase: Free = 0 Waiting = 1 OnTrial = 2 Held = 3);
stored!(enum Part: Full = 0 Nothing = 1 One = 2);
stored!(
    GroupHealth,
    |it, w, format| {
        it.shards.write(w, format)?;
        it.workers.write(w, format)?;
        it.turn.write(w, format)
    },
    |r| {
        let mut health = Self::default();
        (health.shards, health.workers, health.turn) = (Stored::read(r)?, Stored::read(r)?, Stored::read(r)?);
        Ok(health)
    }
);

stored!(bool, |it, w, _format| writer::flag(w, *it), |r| r.flag());
stored!(u32, |it, w, _format| writer::u32(w, *it), |r| r.u32());
stored!(i32, |it, w, _format| writer::u32(w, it.cast_unsigned()), |r| r.u32().map(u32::cast_signed));
stored!(u64, |it, w, _format| writer::u64(w, *it), |r| r.u64());
stored!(UnixMillis, |it, w, format| it.0.write(w, format), |r| r.u64().map(Self));
stored!(LeaseTime, |it, w, format| it.0.write(w, format), |r| r.u64().map(Self));
stored!(WaiterId, |it, w, format| it.0.write(w, format), |r| r.u64().map(Self));
stored!(Arc<str>, |it, w, _format| writer::text(w, it), |r| r.shared_text());
stored!(Arc<T> where T, |it, w, format| T::write(it, w, format), |r| T::read(r).map(Self::new));
stored!(Option<T> where T, |it, w, format| writer::optional(w, it.as_ref(), |w, it| it.write(w, format)), |r| r.optional(T::read));
stored!(Vec<T> where T, |it, w, format| {
    writer::u32(w, it.len() as u32)?;
    it.iter().try_for_each(|one| one.write(w, format))
}, |r| (0..r.u32()?).map(|_| T::read(r)).collect());
stored!(BTreeMap<K, V> where K: Ord V, |it, w, format| {
    writer::u32(w, it.len() as u32)?;
    it.iter().try_for_each(|(key, value)| key.write(w, format).and_then(|()| value.write(w, format)))
}, |r| {
    let pairs = (0..r.u32()?).map(|_| Ok((K::read(r)?, V::read(r)?))).collect::<Result<Vec<_>>>()?;
    check(pairs.is_sorted_by(|one, next| one.0 < next.0), "the failures of a group are out of order")?;
    Ok(pairs.into_iter().collect())
});

/// The byte before work in format 7. Format 6 begins with a flag, and has none.
const WITH_ACCOUNT: u8 = 2;
/// The byte before work in format 8.
const WITH_PROVISIONAL_ACCOUNT: u8 = 3;

impl LeaseView {
    /// Encodes the work of this lease for another replica. It is empty if there is none. It uses the oldest format that
    /// has all its fields, so the other replica can read it.
    #[must_use]
    pub fn work_bytes(&self) -> Vec<u8> {
        let (mut bytes, format) = match self.work().account() {
            Some(account) if account.is_provisional => (vec![WITH_PROVISIONAL_ACCOUNT], FORMAT_WITH_RELAXED_JOBS),
            Some(_) => (vec![WITH_ACCOUNT], FORMAT_WITH_ACCOUNTS),
            None => (Vec::new(), FORMAT_WITH_WORK),
        };
        self.work.iter().try_for_each(|work| work.write(&mut bytes, format)).expect("a vector takes all bytes");
        bytes
    }

    /// Adds what [`Self::work_bytes`] has returned. Returns `None` if it is damaged.
    #[must_use]
    pub fn with_work_bytes(mut self, bytes: &[u8]) -> Option<Self> {
        let (mut bytes, format) = match bytes {
            [] => return Some(self),
            [WITH_ACCOUNT, rest @ ..] => (rest, FORMAT_WITH_ACCOUNTS),
            [WITH_PROVISIONAL_ACCOUNT, rest @ ..] => (rest, FORMAT_WITH_RELAXED_JOBS),
            _ => (bytes, FORMAT_WITH_WORK),
        };
        let mut reader = Reader::new(&mut bytes);
        reader.format = format;
        self.work = Some(Stored::read(&mut reader).ok()?);
        Some(self)
    }
}
