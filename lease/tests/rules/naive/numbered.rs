//! Numbered requests in the naive table.

use tenure_lease::EndReason;

use super::{Ended, Floor, NaiveTable, Number, namespace};

impl NaiveTable {
    /// Returns the client and the number of a new request.
    pub(super) fn number_of(&self, id: &str) -> Number {
        let ["tenure.dev", client, number, _] = id.split('/').collect::<Vec<_>>()[..] else { return Number(None) };
        Number((self.version >= 7).then(|| (client.to_owned(), number.parse().expect("the tests write numbers"))))
    }

    /// Tells whether the sender of the present command may have had a hold with this number, which is forgotten.
    pub(super) fn may_be_forgotten(&self, name: &str, number: &Number) -> bool {
        let Some((client, number)) = number.0.clone() else { return false };
        let client = (namespace(name), self.sender.clone(), client);
        self.floors.iter().any(|floor| floor.client == client && number <= floor.number)
    }

    /// Forgets the oldest hold of the largest group, if there are too many holds of numbered requests.
    pub(super) fn forget_numbered(&mut self) {
        // Groups of one size go by the digests of their namespaces, and then releases go first.
        let group = |ended: &Ended| (namespace(&ended.name) == "other", ended.reason == EndReason::Released);
        let numbered = || self.ended.iter().enumerate().filter(|(_, ended)| ended.number.is_some());
        if numbered().count() <= self.capacity.1 / 3 * 2 {
            return;
        }
        let size = |of: &Ended| numbered().filter(|(_, ended)| group(ended) == group(of)).count();
        let oldest = numbered().max_by_key(|(at, ended)| (size(ended), group(ended), usize::MAX - at));
        let Ended { name, principal, at, number, .. } = self.ended.remove(oldest.expect("there are too many").0);
        let (client, number) = number.expect("the hold is numbered");
        let client = (namespace(&name), principal, client);
        match self.floors.iter_mut().find(|floor| floor.client == client) {
            Some(floor) => (floor.number, floor.at) = (floor.number.max(number), floor.at.max(at)),
            None => self.floors.push(Floor { client, number, at }),
        }
    }
}
