//! The part of the format that has the work of leases and the troubles of groups. Each type lists its fields once, in their
//! stored order, for both directions.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::Arc,
};

use super::{
    RestoreError,
    reader::{Reader, Result, check},
    write,
};
use crate::{
    LeaseTime, UnixMillis, WaiterId,
    engine::{Attempts, HoldNote, HoldResult, Job, LeaseView, NextRun, Period, Results, Runner, Work},
    table::index::troubles::{Part, Phase, ShardTrouble, Troubles, WorkerTrouble},
};

pub(super) trait Stored: Sized {
    fn write(&self, w: &mut impl Write) -> io::Result<()>;
    fn read(r: &mut Reader<'_>) -> Result<Self>;
}

macro_rules! stored {
    (struct $name:ident: $($field:tt)+) => {
        stored!($name, |it, w| { $(it.$field.write(w)?;)+ Ok(()) }, |r| Ok(Self { $($field: Stored::read(r)?),+ }));
    };
    (enum $name:ident: $($variant:ident = $number:literal)+) => {
        stored!($name, |it, w| write::u8(w, match it { $(Self::$variant => $number),+ }), |r| match r.u8()? {
            $($number => Ok(Self::$variant),)+
            _ => Err(RestoreError::Damaged("a shard or a worker has an unknown state")),
        });
    };
    ($name:ty $(where $($generic:ident $(: $bound:ident)?)+)?, |$it:ident, $w:ident| $write:expr, |$r:ident| $read:expr) => {
        impl$(<$($generic: Stored $(+ $bound)?),+>)? Stored for $name {
            fn write(&self, $w: &mut impl Write) -> io::Result<()> {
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
stored!(struct Job: periods next attempts settled_until request request_attempts runners heard_time tried_time resume_time);
stored!(struct Period: since revision schedules time_zone paused);
stored!(struct NextRun: due_time start_by finish_by);
stored!(struct Attempts: holds failures);
stored!(struct Runner: name heard_time);
stored!(struct ShardTrouble: strikes has_failed worker phase until);
stored!(struct WorkerTrouble: strikes times_left_out part until review_at);
stored!(enum Phase: Free = 0 Waiting = 1 OnTrial = 2 Held = 3);
stored!(enum Part: Full = 0 Nothing = 1 One = 2);
stored!(Troubles, |it, w| it.shards.write(w).and_then(|()| it.workers.write(w)).and_then(|()| it.turn.write(w)), |r| {
    let mut troubles = Self::default();
    (troubles.shards, troubles.workers, troubles.turn) = (Stored::read(r)?, Stored::read(r)?, Stored::read(r)?);
    Ok(troubles)
});

stored!(bool, |it, w| write::flag(w, *it), |r| r.flag());
stored!(u32, |it, w| write::u32(w, *it), |r| r.u32());
stored!(i32, |it, w| write::u32(w, it.cast_unsigned()), |r| r.u32().map(u32::cast_signed));
stored!(u64, |it, w| write::u64(w, *it), |r| r.u64());
stored!(UnixMillis, |it, w| it.0.write(w), |r| r.u64().map(Self));
stored!(LeaseTime, |it, w| it.0.write(w), |r| r.u64().map(Self));
stored!(WaiterId, |it, w| it.0.write(w), |r| r.u64().map(Self));
stored!(Arc<str>, |it, w| write::text(w, it), |r| r.shared_text());
stored!(Arc<T> where T, |it, w| T::write(it, w), |r| T::read(r).map(Self::new));
stored!(Option<T> where T, |it, w| write::optional(w, it.as_ref(), |w, it| it.write(w)), |r| r.optional(T::read));
stored!(Vec<T> where T, |it, w| {
    write::u32(w, it.len() as u32)?;
    it.iter().try_for_each(|one| one.write(w))
}, |r| (0..r.u32()?).map(|_| T::read(r)).collect());
stored!(BTreeMap<K, V> where K: Ord V, |it, w| {
    write::u32(w, it.len() as u32)?;
    it.iter().try_for_each(|(key, value)| key.write(w).and_then(|()| value.write(w)))
}, |r| {
    let pairs = (0..r.u32()?).map(|_| Ok((K::read(r)?, V::read(r)?))).collect::<Result<Vec<_>>>()?;
    check(pairs.is_sorted_by(|one, next| one.0 < next.0), "troubles are out of order")?;
    Ok(pairs.into_iter().collect())
});

impl LeaseView {
    /// Encodes the work of this lease for another replica. It is empty if there is none.
    #[must_use]
    pub fn work_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.work.iter().try_for_each(|work| work.write(&mut bytes)).expect("a vector takes all bytes");
        bytes
    }

    /// Adds what [`Self::work_bytes`] has returned. Returns `None` if it is damaged.
    #[must_use]
    pub fn with_work_bytes(mut self, mut bytes: &[u8]) -> Option<Self> {
        if !bytes.is_empty() {
            self.work = Some(Stored::read(&mut Reader::new(&mut bytes)).ok()?);
        }
        Some(self)
    }
}
