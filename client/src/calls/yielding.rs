//! The request to a holder to step down.
//!
//! **Invariant**: one call asks at most one hold, however often it is sent.

use std::{future::IntoFuture, time::Duration};

use tenure_proto::v1::{YieldRequest, YieldResponse};

use crate::{
    base::{error::Error, setters::setters},
    calls::{client::Client, requests::Response, revoke::PresentHold},
    raw::{
        bid::{check_successor, check_time},
        client::RawClient,
    },
    transport::{
        retry::{Call, Effect},
        shared::lease_service,
    },
};

/// The name of the call in messages.
const CALL: &str = "yield";

impl RawClient {
    /// Asks a holder to step down. If the request has no token, the client first reads the current token, so that a
    /// retry cannot affect the next holder.
    ///
    /// # Errors
    /// The same errors as [`Client::request_yield`].
    pub async fn request_yield(&self, mut request: YieldRequest) -> Result<YieldResponse, Error> {
        if request.token == 0 {
            match self.present_hold(&request.namespace, &request.name).await? {
                PresentHold::Token(token) => request.token = token,
                PresentHold::None(answer) => {
                    return Ok(YieldResponse { header: answer.header, yielding_token: 0, lease: answer.lease });
                }
                PresentHold::Hidden => {}
            }
        }
        let effect = if request.token == 0 {
            Effect::Once
        } else if !request.successor.is_empty() {
            Effect::Overwrite
        } else {
            Effect::Idempotent
        };
        let call = Call::new(CALL, &request.namespace, &request.name, effect);
        self.unary(call, request, async |channel, request| lease_service(channel).r#yield(request).await).await
    }
}

impl Client {
    /// Asks the holder of a lease to step down. For a permit, read lock or shard, use the name `NAME:NUMBER`. The
    /// future resolves to the yielding holder's token, or to `None` if there is no such holder. It does not wait for
    /// the next holder.
    ///
    /// The holder [learns of the request](crate::Lease::yield_requested) at its next renewal, and can keep renewing
    /// during the drain time. Its ownership ends only on release or expiry, so unlike [`Client::revoke`], a yield never
    /// makes two holders overlap. A second request can shorten the drain time, but cannot extend it.
    ///
    /// # Errors
    /// [`Error::Refused`] if the lease does not exist. The reason is `NO_SUCH_WAITER` if the successor is not in the
    /// queue, and `LEASE_IS_SHARED` if permits, read locks or shards are held. [`Error::Misuse`] if an option is
    /// invalid. The request is retried in the same way as [`Client::revoke`]. If it has a successor, see
    /// [`strict_writes`](crate::ClientBuilder::strict_writes).
    pub fn request_yield(&self, name: impl Into<String>) -> RequestYield {
        let request = YieldRequest { name: name.into(), ..YieldRequest::default() };
        RequestYield { raw: self.raw_calls().clone(), request, drain: None, successor: None }
    }
}

/// A request for a holder to step down, created by [`Client::request_yield`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct RequestYield {
    raw: RawClient,
    request: YieldRequest,
    drain: Option<Duration>,
    successor: Option<String>,
}

impl RequestYield {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Identifies the grant by its fencing token. Default: the grant that is current when you await the request.
        token(token: u64) => request.token = token;
        /// Sets how much longer the holder can renew the lease, up to 24 h. Default: the holder's own drain time, or
        /// its duration if it has none.
        drain(time: Duration) => drain = Some(time);
        /// Designates the next holder by its holder name. Waiters with a higher priority cannot preempt it. Default:
        /// the first waiter.
        successor(holder: impl Into<String>) => successor = Some(holder.into());
    }
}

impl IntoFuture for RequestYield {
    type Output = Result<Option<u64>, Error>;
    type IntoFuture = Response<Option<u64>>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            check_time(CALL, "drain", self.drain)?;
            self.request.drain = self.drain.and_then(|time| time.try_into().ok());
            if let Some(successor) = self.successor {
                check_successor(CALL, &successor)?;
                self.request.successor = successor;
            }
            let token = self.raw.request_yield(self.request).await?.yielding_token;
            Ok((token != 0).then_some(token))
        })
    }
}
