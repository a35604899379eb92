//! The form in which the engine returns a lease or an event.
#![allow(missing_docs, reason = "hidden, like the rest of the engine")]

use std::{ops::Deref, sync::Arc};

use super::{event::Event, record::Lease, standing::Standing, work::Work};

/// A lease or an event, and beside it the standing and the work of the lease. It is cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub struct View<T> {
    /// The lease or the event, with only the annotations that clients have written.
    pub plain: Arc<T>,
    standing: Option<Arc<Standing>>,
    pub(crate) work: Option<Arc<Work>>,
}

pub type LeaseView = View<Lease>;
pub type EventView = View<Event>;

impl<T> View<T> {
    pub(crate) fn new(plain: T, standing: Standing, work: Option<Arc<Work>>) -> Self {
        Self { plain: Arc::new(plain), standing: (standing != Standing::default()).then(|| Arc::new(standing)), work }
    }

    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing.as_deref().copied().unwrap_or_default()
    }

    #[must_use]
    pub fn work(&self) -> &Work {
        self.work.as_deref().unwrap_or(Work::NONE)
    }

    /// Returns something else about the same lease at the same revision.
    pub fn map<U>(self, make: impl FnOnce(Arc<T>) -> Arc<U>) -> View<U> {
        View { plain: make(self.plain), standing: self.standing, work: self.work }
    }
}

impl EventView {
    #[must_use]
    pub fn lease(&self) -> LeaseView {
        self.clone().map(|event| event.lease.clone())
    }
}

impl<T> Deref for View<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.plain
    }
}

impl LeaseView {
    /// Returns the lease with its standing among its annotations.
    #[must_use]
    pub fn released(self) -> Arc<Lease> {
        let (standing, mut lease) = (self.standing(), self.plain);
        if standing != Standing::default() {
            Arc::make_mut(&mut lease).annotations = standing.added_to(&lease.annotations);
        }
        lease
    }

    /// Takes the standing out of the annotations of a lease.
    #[must_use]
    pub fn from_released(mut lease: Lease) -> Self {
        let standing = lease.standing();
        for (key, _) in standing.as_annotations() {
            Arc::make_mut(&mut lease.annotations).remove(key);
        }
        Self::new(lease, standing, None)
    }
}
