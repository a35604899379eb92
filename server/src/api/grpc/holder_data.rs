//! Publishes the data that items of a renewal carry.
//!
//! The data is an edit: it counts against quotas, and waits in the queue of ordinary commands. So it becomes a command
//! of its own after the renewal, which it can neither make fail nor use to overtake the edits of others.

use std::time::Duration;

use futures::future::join_all;
use tenure_proto::{
    peer::v1::{self as peer, command::Kind as CommandKind, outcome::Kind as OutcomeKind},
    v1::{self, renew_result::Result as RenewResult},
};
use tonic::Status;
use tonic_types::StatusExt as _;

use super::{Author, Service, fields::Violations, lease_name, status, write::accepted};

/// The greatest number of items with data in one message.
const MAX_ITEMS: usize = 16;

/// The data of one item.
pub(super) struct Item {
    /// The place of the item in its message.
    index: usize,
    token: u64,
    data: Vec<u8>,
    sequence: u64,
}

/// Takes the data out of a message, and checks it.
pub(super) fn take(message: &mut v1::RenewRequest) -> Result<Vec<Item>, Status> {
    let (mut violations, mut items) = (Violations::default(), Vec::new());
    for (index, item) in message.items.iter_mut().enumerate() {
        let Some(data) = item.holder_data.take() else { continue };
        if items.len() == MAX_ITEMS {
            violations.add(
                "items",
                format!("at most {MAX_ITEMS} items may have holder_data: split them across several messages"),
            );
            break;
        }
        violations.holder_data(&format!("items[{index}]."), &data);
        items.push(Item { index, token: item.token, data, sequence: item.data_sequence });
    }
    violations.into_result(items)
}

/// The caller in whose name data is published.
pub(super) struct Publisher<'a> {
    pub(super) service: &'a Service,
    pub(super) by: &'a Author,
    pub(super) timeout: Duration,
}

impl Publisher<'_> {
    /// Publishes the data of the items that were renewed, and notes failures in their results.
    pub(super) async fn publish_all(&self, items: Vec<Item>, results: &mut [v1::RenewResult]) {
        let mut items = items.into_iter().peekable();
        let mut publishing = Vec::new();
        for (index, result) in results.iter_mut().enumerate() {
            if let Some(item) = items.next_if(|item| item.index == index)
                && let Some(RenewResult::Renewed(renewed)) = &mut result.result
            {
                publishing.push(async { renewed.data_error = self.publish(item).await.err().map(data_error) });
            }
        }
        join_all(publishing).await;
    }

    async fn publish(&self, Item { token, data, sequence, .. }: Item) -> Result<(), Status> {
        let parts = &self.service.parts;
        let held_lease = || parts.applied_state.table.read().key_of_token(token);
        if held_lease().is_none() {
            parts.reads.barrier(self.timeout).await.map_err(|error| status::read(&error))?;
        }
        let ended = || status::HOLD_ENDED.status("ownership has ended since the renewal");
        let lease = held_lease().ok_or_else(ended)?;
        let key = peer::Key { namespace: lease.namespace.to_string(), name: lease.name.to_string() };
        let lease = lease_name(Some(&key));
        let set = CommandKind::SetData(peer::SetData { key: Some(key), token, holder_data: data.into(), sequence });
        match accepted(self.service.change(self.by, set.into(), self.timeout).await, &lease)? {
            OutcomeKind::Done(_) => Ok(()),
            OutcomeKind::Ended(_) => Err(ended()),
            _ => Err(status::unknown_answer()),
        }
    }
}

fn data_error(status: Status) -> Box<v1::DataError> {
    Box::new(v1::DataError {
        code: status.code().into(),
        reason: status.get_details_error_info().map(|info| info.reason).unwrap_or_default(),
        message: status.message().to_owned(),
        retry_delay: status.get_details_retry_info().and_then(|info| info.retry_delay?.try_into().ok()),
    })
}
