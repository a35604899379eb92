//! The rules for work that is done under one lease at the same time.

use super::Role;

/// The time for which a worker has worked with one token.
#[derive(Clone, Debug)]
pub struct Work {
    /// The name of the worker.
    pub worker: String,
    /// The way in which it has asked for the lease.
    pub role: Role,
    /// The fencing token.
    pub token: u64,
    /// The number of the sublease.
    pub number: Option<u32>,
    /// The first moment, in nanoseconds of [`crate::clock::now`].
    pub from: u64,
    /// The last moment.
    pub until: u64,
}

impl Work {
    const fn is_exclusive(&self) -> bool {
        matches!(self.role, Role::Writer | Role::Candidate { .. })
    }

    const fn weight(&self) -> u32 {
        if let Role::Permit { weight, .. } = self.role { weight } else { 1 }
    }

    const fn limit(&self) -> u32 {
        if let Role::Permit { limit, .. } = self.role { limit } else { u32::MAX }
    }
}

/// Returns for each work those that were under way when it began, with itself as the last.
fn crowds(works: &[Work]) -> impl Iterator<Item = Vec<&Work>> {
    works.iter().scan(Vec::new(), |crowd: &mut Vec<&Work>, work| {
        crowd.retain(|other| other.until >= work.from);
        crowd.push(work);
        Some(crowd.clone())
    })
}

fn weight(crowd: &[&Work]) -> u32 {
    crowd.iter().map(|work| work.weight()).sum()
}

/// Returns the largest sum of weights that worked at once. The works are in the order in which they began.
#[must_use]
pub fn heaviest(works: &[Work]) -> u32 {
    crowds(works).map(|crowd| weight(&crowd)).max().unwrap_or(0)
}

/// Describes each broken rule. The works are those of one lease, in the order in which they began.
#[must_use]
pub fn violations(works: &[Work]) -> Vec<String> {
    let mut found = Vec::new();
    for (at, (work, crowd)) in works.iter().zip(crowds(works)).enumerate() {
        if crowd.len() > 1 && crowd.iter().any(|other| other.is_exclusive()) {
            found.push(format!("a writer works beside another: {crowd:?}"));
        } else if crowd.iter().any(|other| weight(&crowd) > other.limit()) {
            found.push(format!("the weights are above the limit: {crowd:?}"));
        } else if crowd.iter().filter(|other| other.number == work.number).count() > 1 {
            found.push(format!("two work with one number: {crowd:?}"));
        }
        if work.number.map_or(!work.is_exclusive(), |number| work.is_exclusive() || number >= work.limit()) {
            found.push(format!("the number does not fit the request: {work:?}"));
        }
        let is_fenced_by =
            |earlier: &Work| earlier.is_exclusive() || work.is_exclusive() || earlier.number == work.number;
        if let Some(earlier) = works[..at].iter().find(|earlier| earlier.token >= work.token && is_fenced_by(earlier)) {
            found.push(format!("the token does not grow: {earlier:?} and then {work:?}"));
        }
    }
    found
}
