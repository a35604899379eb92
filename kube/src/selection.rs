//! The leases that a request selects, and the way to read them: one lease is found by its name, and others are listed
//! piece by piece.

use std::{iter, sync::Arc};

use tenure_lease::{Lease, LeaseKey, Scope};

use crate::{
    Failure,
    field_selector::{FieldSelector, label_selector},
    store::{Filter, ListedAt, Listing, Query, Rest, Store, StoreError},
};

/// The leases that a request selects.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) filter: Filter,
    /// Conditions that the filter has only in part.
    fields: FieldSelector,
}

impl Selection {
    /// Selects leases by the namespace in the path, if it has one, and by the selectors in the query.
    pub(crate) fn new(namespace: Option<&str>, labels: Option<&str>, fields: Option<&str>) -> Result<Self, Failure> {
        let fields = FieldSelector::parse(fields.unwrap_or_default())?;
        let scope =
            namespace.or_else(|| fields.namespace()).map_or(Scope::All, |namespace| Scope::Namespace(namespace.into()));
        let (name, selector) = (fields.name().map(Arc::from), label_selector(labels.unwrap_or_default())?);
        Ok(Self { filter: Filter { scope, name, selector }, fields })
    }

    /// Selects one lease.
    pub(crate) fn one(key: &LeaseKey) -> Self {
        let (scope, name) = (Scope::Namespace(key.namespace.clone()), Some(key.name.clone()));
        Self { filter: Filter { scope, name, selector: Default::default() }, fields: FieldSelector::default() }
    }

    /// Tells whether the namespace and the name of a lease are selected.
    pub(crate) fn has_key(&self, lease: &Lease) -> bool {
        self.filter.scope.contains(&lease.namespace)
            && self.fields.matches(&lease.namespace, &lease.name)
            && self.filter.name.as_ref().is_none_or(|name| *name == lease.name)
    }

    /// Tells whether every lease of the scope is selected.
    pub(crate) const fn is_whole_scope(&self) -> bool {
        self.fields.is_empty() && self.filter.selector.is_empty()
    }
}

/// Leases that are being read.
pub(crate) struct Found<S: Store> {
    source: Source<S>,
    selection: Selection,
}

enum Source<S: Store> {
    /// The lease with the one name that was asked for.
    One(ListedAt, Option<Arc<Lease>>),
    /// The leases of a scope.
    Many(S::Listing),
}

impl<S: Store> Found<S> {
    /// Begins to read the selected leases. They show everything that this replica has applied before.
    ///
    /// Only leases that have changed after the revision `changed_after` are read.
    pub(crate) fn new(store: &S, caller: &S::Caller, selection: &Selection, changed_after: u64) -> Self {
        let Filter { scope, name, selector } = selection.filter.clone();
        let source = if let (Scope::Namespace(namespace), Some(name)) = (&scope, name) {
            let read = store.read(&LeaseKey { namespace: namespace.clone(), name });
            let matches = |lease: &Arc<Lease>| lease.renew_revision > changed_after && selector.matches(&lease.labels);
            Source::One(ListedAt { revision: read.revision, clock: read.clock }, read.lease.filter(matches))
        } else {
            Source::Many(store.list(caller, Query { scope, selector, changed_after }))
        };
        Self { source, selection: selection.clone() }
    }

    /// Continues a list that ended with a page token.
    pub(crate) fn resume(
        store: &S,
        caller: &S::Caller,
        selection: &Selection,
        page_token: &str,
    ) -> Result<Self, StoreError> {
        let Filter { scope, selector, .. } = selection.filter.clone();
        let listing = store.resume(caller, Query { scope, selector, changed_after: 0 }, page_token)?;
        Ok(Self { source: Source::Many(listing), selection: selection.clone() })
    }

    /// Calls `work` with the next leases, like [`Listing::visit`].
    pub(crate) async fn visit<T, F>(&mut self, work: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(ListedAt, &mut dyn Iterator<Item = Arc<Lease>>) -> T + Send + 'static,
    {
        let selection = self.selection.clone();
        match &mut self.source {
            Source::One(at, lease) => {
                let mut found = iter::from_fn(|| lease.take()).filter(|lease| selection.has_key(lease));
                Ok(work(*at, &mut found))
            }
            Source::Many(listing) => {
                let selected = move |at, leases: &mut dyn Iterator<Item = Arc<Lease>>| {
                    work(at, &mut leases.filter(|lease| selection.has_key(lease)))
                };
                listing.visit(selected).await
            }
        }
    }

    /// Returns the rest after the last visit, or `None` if nothing is left.
    pub(crate) fn rest(&self) -> Option<Rest> {
        match &self.source {
            Source::One(..) => None,
            Source::Many(listing) => listing.rest(),
        }
    }
}
