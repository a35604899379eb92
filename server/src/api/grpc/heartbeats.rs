//! Heartbeats on the stream of a waiter. A ping does not replace them, because a proxy answers it.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use tenure_proto::v1::{AcquireResponse, Queued, acquire_response::Result as AcquireResult};

use super::acquire::ResponseStream;

const INTERVAL: Duration = Duration::from_secs(2);

/// Repeats the last position of a waiter whenever its stream has been silent for an interval.
pub(super) fn add_to(responses: ResponseStream) -> ResponseStream {
    stream::unfold((responses, None::<Box<AcquireResponse>>), |(mut responses, mut heartbeat)| async move {
        let mut next = match &heartbeat {
            Some(repeated) => match tokio::time::timeout(INTERVAL, responses.next()).await {
                Ok(next) => next?,
                Err(_) => Ok(AcquireResponse::clone(repeated)),
            },
            None => responses.next().await?,
        };
        match &mut next {
            Ok(AcquireResponse { header, request_id, result: Some(AcquireResult::Queued(queued)) }) => {
                queued.heartbeat_interval = INTERVAL.try_into().ok();
                let result = Some(AcquireResult::Queued(Queued { lease: None, ..*queued }));
                heartbeat =
                    Some(Box::new(AcquireResponse { header: header.clone(), request_id: request_id.clone(), result }));
            }
            Ok(AcquireResponse { result: Some(AcquireResult::Offered(_)), .. }) => {}
            _ => heartbeat = None,
        }
        Some((next, (responses, heartbeat)))
    })
    .boxed()
}
