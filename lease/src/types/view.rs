//! The form in which the table returns a lease or an event.

use std::{ops::Deref, sync::Arc};

use super::{record::Lease, standing::Standing, work::Work};

/// A lease or an event, and beside it the standing and the work of the lease. It is cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub struct View<T> {
    /// The lease or the event.
    pub plain: Arc<T>,
    standing: Option<Arc<Standing>>,
    pub(crate) work: Option<Arc<Work>>,
}

/// A lease with its standing and its work.
pub type LeaseView = View<Lease>;

impl<T> View<T> {
    pub(crate) fn new(plain: T, standing: Standing, work: Option<Arc<Work>>) -> Self {
        Self { plain: Arc::new(plain), standing: (standing != Standing::default()).then(|| Arc::new(standing)), work }
    }

    /// Returns how the lease is shared, and whether its holder yields.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing.as_deref().copied().unwrap_or_default()
    }

    /// Returns the results and the job record of the lease.
    #[must_use]
    pub fn work(&self) -> &Work {
        self.work.as_deref().unwrap_or(Work::NONE)
    }

    /// Returns something else about the same lease at the same revision.
    pub fn map<U>(self, make: impl FnOnce(Arc<T>) -> Arc<U>) -> View<U> {
        View { plain: make(self.plain), standing: self.standing, work: self.work }
    }
}

impl<T> Deref for View<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.plain
    }
}
