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
    /// Asks a holder to step down. If the request has no token, the present one is read first, so that a repeat cannot
    /// ask the next holder.
    ///
    /// # Errors
    /// The errors of [`Client::request_yield`].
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
    /// Asks the holder of a lease, or of a sublease (`NAME:NUMBER`), to step down. The future returns the token of the
    /// hold that yields, or `None` if there is no such hold. It does not wait for the next holder.
    ///
    /// The holder [hears of it](crate::Lease::yield_requested) at its next renewal, and can renew for the drain time.
    /// Its hold ends only by its release or at its deadline, so unlike [`Client::revoke`] this never lets two work at
    /// once. A second request can only bring the time forward.
    ///
    /// # Errors
    /// [`Error::Refused`] if there is no such lease, if the cluster version is below 7, with the reason
    /// `NO_SUCH_WAITER` if the successor does not wait, and with `LEASE_IS_SHARED` if subleases are held.
    /// [`Error::Misuse`] for a wrong option, and from a replica that does not know the call. The request is repeated as
    /// that of [`Client::revoke`] is. With a successor, see [`strict_writes`](crate::ClientBuilder::strict_writes).
    pub fn request_yield(&self, name: impl Into<String>) -> RequestYield {
        let request = YieldRequest { name: name.into(), ..YieldRequest::default() };
        RequestYield { raw: self.raw_calls().clone(), request, drain: None, successor: None }
    }
}

/// A request to a holder to step down; made by [`Client::request_yield`].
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
        /// Names the hold by its fencing token. Default: the hold that the lease has when the request is awaited.
        token(token: u64) => request.token = token;
        /// Sets how long the hold can still be renewed; at most 24 h. Default: the drain time that the holder has
        /// named, or else its duration.
        drain(time: Duration) => drain = Some(time);
        /// Names the waiter that shall be next, by its holder name. No priority preempts its hold. Default: the first
        /// waiter.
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
