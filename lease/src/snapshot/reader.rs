//! The smallest parts of the format: numbers, texts, and values that are checked by themselves.

use std::{collections::HashMap, io::Read, num::NonZeroU64, sync::Arc};

use super::format::{FORMAT_WITHOUT_PRINCIPALS, RestoreError};
use crate::{
    index::attachments::SharedParts,
    types::{EndReason, Labels, LeaseTime, UnixMillis, digest::RequestKey},
};

/// The largest size of one text or blob. No message can carry a larger one.
const MAX_BYTES: u32 = 4 << 20;

pub(super) type Result<T> = std::result::Result<T, RestoreError>;

pub(super) fn check(good: bool, problem: &'static str) -> Result<()> {
    if good { Ok(()) } else { Err(RestoreError::Damaged(problem)) }
}

pub(super) struct Reader<'a> {
    pub(super) r: &'a mut dyn Read,
    pub(super) format: u32,
    scratch: Vec<u8>,
    /// The texts that many leases share, such as namespaces.
    texts: HashMap<Box<str>, Arc<str>>,
    no_labels: Arc<Labels>,
    pub(super) shared_parts: SharedParts,
}

impl<'a> Reader<'a> {
    pub(super) fn new(r: &'a mut dyn Read) -> Self {
        Self {
            r,
            format: 0,
            scratch: Vec::new(),
            texts: HashMap::new(),
            no_labels: Arc::default(),
            shared_parts: SharedParts::default(),
        }
    }

    pub(super) fn due_time(&mut self) -> Result<NonZeroU64> {
        self.u64()?.try_into().map_err(|_| RestoreError::Damaged("a scheduled time is 0"))
    }

    pub(super) fn principal(&mut self) -> Result<Option<Arc<str>>> {
        if self.format == FORMAT_WITHOUT_PRINCIPALS { Ok(None) } else { self.optional(Self::shared_text) }
    }

    /// Reads the end reason of the hold or the request with this token.
    pub(super) fn reason(&mut self, token: u64) -> Result<Option<EndReason>> {
        let number = self.u8()?;
        let reason = EndReason::from_stored(number, token);
        check(number == 0 || reason.is_some(), "an end reason is unknown")?;
        Ok(reason)
    }

    pub(super) fn labels(&mut self) -> Result<Arc<Labels>> {
        let count = self.u32()?;
        if count == 0 {
            return Ok(self.no_labels.clone());
        }
        let mut labels = Labels::new();
        for _ in 0..count {
            let key = self.shared_text()?;
            check(labels.last_key_value().is_none_or(|(last, _)| *last < key), "labels are out of order")?;
            labels.insert(key, self.shared_text()?);
        }
        Ok(Arc::new(labels))
    }

    pub(super) fn request(&mut self) -> Result<RequestKey> {
        Ok(RequestKey([self.u64()?, self.u64()?]))
    }

    /// Reads the number of a change, which cannot be beyond the counter.
    pub(super) fn revision(&mut self, counter: u64) -> Result<u64> {
        let revision = self.u64()?;
        check(revision <= counter, "a revision is beyond the counter")?;
        Ok(revision)
    }

    /// Reads a time that has passed.
    pub(super) fn past(&mut self, clock: LeaseTime) -> Result<LeaseTime> {
        let at = LeaseTime(self.u64()?);
        check(at <= clock, "a past time is beyond the lease clock")?;
        Ok(at)
    }

    pub(super) fn wall(&mut self) -> Result<UnixMillis> {
        Ok(UnixMillis(self.u64()?))
    }

    pub(super) fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        if self.flag()? { read(self).map(Some) } else { Ok(None) }
    }

    /// Reads a text that is likely to occur again, and shares one copy of it.
    pub(super) fn shared_text(&mut self) -> Result<Arc<str>> {
        const MAX_SHARED: usize = 4096;
        self.fill()?;
        let text = text_of(&self.scratch)?;
        if let Some(shared) = self.texts.get(text) {
            return Ok(shared.clone());
        }
        let shared: Arc<str> = text.into();
        if self.texts.len() < MAX_SHARED {
            self.texts.insert(text.into(), shared.clone());
        }
        Ok(shared)
    }

    pub(super) fn text(&mut self) -> Result<Arc<str>> {
        self.fill()?;
        Ok(text_of(&self.scratch)?.into())
    }

    pub(super) fn bytes(&mut self) -> Result<&[u8]> {
        self.fill()?;
        Ok(&self.scratch)
    }

    /// Reads a length and that many bytes into `scratch`, which grows only as far as the data reaches.
    fn fill(&mut self) -> Result<()> {
        let length = self.u32()?;
        check(length <= MAX_BYTES, "a text is too long")?;
        self.scratch.clear();
        let mut left = length as usize;
        while left > 0 {
            let (read, more) = (self.scratch.len(), left.min(64 * 1024));
            self.scratch.resize(read + more, 0);
            self.r.read_exact(&mut self.scratch[read..])?;
            left -= more;
        }
        Ok(())
    }

    pub(super) fn flag(&mut self) -> Result<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(RestoreError::Damaged("a flag is neither 0 nor 1")),
        }
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        let mut bytes = [0];
        self.r.read_exact(&mut bytes)?;
        Ok(bytes[0])
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        let mut bytes = [0; 4];
        self.r.read_exact(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.r.read_exact(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }
}

fn text_of(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| RestoreError::Damaged("a text is not UTF-8"))
}
