//! The attachments of leases, which a front end reads and writes. The table only keeps them.
//!
//! A million leases may have a handful of different `shared` parts. Equal ones are therefore stored once. Which copies
//! are shared is local to a replica, and influences no outcome.

use std::{collections::BTreeSet, sync::Arc};

use crate::types::Attachment;

/// The smallest number of parts at which those that no lease uses any more are looked for.
const MIN_SWEEP: usize = 256;

/// The attachment of a lease as its slot has it.
#[derive(Clone, Debug)]
pub(crate) struct Attached {
    pub(crate) attachment: Arc<Attachment>,
    /// The number of the change that wrote the attachment, or 0 if the same change handed the lease over.
    pub(crate) revision: u64,
}

/// One copy of each `shared` part.
#[derive(Debug, Default)]
pub(crate) struct SharedParts {
    parts: BTreeSet<Arc<[u8]>>,
    /// The number of parts at which the next sweep begins. It grows with the parts that are in use, so that sweeps cost
    /// little for each new part.
    sweep_at: usize,
}

impl SharedParts {
    /// Returns the attachment with the stored copy of its `shared` part. `present` is the attachment that it replaces,
    /// whose part is most often the same.
    pub(crate) fn share(&mut self, new: &Arc<Attachment>, present: Option<&Attachment>) -> Arc<Attachment> {
        let shared = match present.filter(|present| present.shared == new.shared) {
            Some(present) => present.shared.clone(),
            None => self.stored(&new.shared),
        };
        if Arc::ptr_eq(&shared, &new.shared) {
            return new.clone();
        }
        Arc::new(Attachment { shared, own: new.own.clone() })
    }

    fn stored(&mut self, part: &Arc<[u8]>) -> Arc<[u8]> {
        if let Some(stored) = self.parts.get(part) {
            return stored.clone();
        }
        if self.parts.len() >= self.sweep_at {
            self.parts.retain(|part| Arc::strong_count(part) > 1);
            self.sweep_at = (2 * self.parts.len()).max(MIN_SWEEP);
        }
        self.parts.insert(part.clone());
        part.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attachment(shared: u32) -> Arc<Attachment> {
        Arc::new(Attachment { shared: Arc::from(shared.to_le_bytes()), own: Arc::from([1]) })
    }

    #[test]
    fn equal_parts_are_stored_once() {
        let mut parts = SharedParts::default();
        let one = parts.share(&attachment(1), None);
        let other = parts.share(&attachment(1), None);
        let next = parts.share(&attachment(1), Some(&other));
        assert!(Arc::ptr_eq(&one.shared, &other.shared) && Arc::ptr_eq(&one.shared, &next.shared));
        assert_eq!((parts.parts.len(), &next), (1, &one));
    }

    #[test]
    fn parts_that_no_lease_uses_are_dropped() {
        let mut parts = SharedParts::default();
        let used: Vec<_> = (0..1000).map(|n| parts.share(&attachment(n), None)).collect();
        for n in 1000..100_000 {
            parts.share(&attachment(n), None);
        }
        assert!(parts.parts.len() <= 2 * used.len(), "{} parts", parts.parts.len());
        assert!(used.iter().all(|one| parts.parts.contains(&one.shared)));
    }
}
