//! The end of a hold without the consent of its holder.
//!
//! **Invariant**: one call ends at most one hold, however often it is sent.

use std::future::IntoFuture;

use tenure_proto::v1::{GetRequest, GetResponse, RevokeRequest, RevokeResponse, lease::State};

use crate::{
    base::{error::Error, setters::setters},
    calls::{client::Client, requests::Response},
    raw::client::RawClient,
    transport::{
        retry::{Call, Effect},
        shared::lease_service,
    },
};

/// The hold that a call without a token is about.
pub(crate) enum PresentHold {
    Token(u64),
    /// Nobody holds the lease.
    None(Box<GetResponse>),
    /// The caller may not read the lease, and may have the right to revoke all the same.
    Hidden,
}

impl RawClient {
    /// Reads which hold a lease has, so that a call which is repeated cannot hit the next one.
    pub(crate) async fn present_hold(&self, namespace: &str, name: &str) -> Result<PresentHold, Error> {
        match self.get(GetRequest { namespace: namespace.into(), name: name.into(), ..GetRequest::default() }).await {
            Ok(GetResponse { lease: Some(lease), .. }) if lease.state() == State::Held => {
                Ok(PresentHold::Token(lease.token))
            }
            Ok(answer) => Ok(PresentHold::None(Box::new(answer))),
            Err(error) if error.reason() == Some("RIGHT_MISSING") => Ok(PresentHold::Hidden),
            Err(error) => Err(error),
        }
    }

    /// Removes a holder without its cooperation. If the request has no token, the client first reads the current token,
    /// so that a retry cannot revoke the next holder.
    ///
    /// # Errors
    /// The same errors as [`Client::revoke`].
    pub async fn revoke(&self, mut request: RevokeRequest) -> Result<RevokeResponse, Error> {
        if request.token == 0 {
            match self.present_hold(&request.namespace, &request.name).await? {
                PresentHold::Token(token) => request.token = token,
                PresentHold::None(answer) => {
                    return Ok(RevokeResponse { header: answer.header, revoked_token: 0, lease: answer.lease });
                }
                PresentHold::Hidden => {}
            }
        }
        let effect = if request.token == 0 { Effect::Once } else { Effect::Idempotent };
        let call = Call::new("revoke", &request.namespace, &request.name, effect);
        self.unary(call, request, async |channel, request| lease_service(channel).revoke(request).await).await
    }
}

impl Client {
    /// Removes the holder without its cooperation, and atomically grants the lease to the next waiter. The lease is not
    /// deleted. The future resolves to the revoked token, or to `None` if there was no such grant or it had already
    /// ended.
    ///
    /// **The old holder may keep working until its next renewal**, or until its deadline if it cannot reach the
    /// cluster. Until then, only the fencing token protects your resources.
    ///
    /// # Errors
    /// [`Error::Refused`] if the lease does not exist. The reason is `LEASE_IS_SHARED` if permits, read locks or shards
    /// are held: revoke those individually, as `NAME:NUMBER`. The request is retried until the request timeout, and
    /// then fails with [`Error::NotApplied`] or [`Error::OutcomeUnknown`]. It is sent only once if it has no token and
    /// this client lacks permission to read the lease.
    pub fn revoke(&self, name: impl Into<String>) -> RevokeLease {
        let request = RevokeRequest { name: name.into(), ..RevokeRequest::default() };
        RevokeLease { raw: self.raw_calls().clone(), request }
    }
}

/// A request to revoke a lease, created by [`Client::revoke`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct RevokeLease {
    raw: RawClient,
    request: RevokeRequest,
}

impl RevokeLease {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Identifies the grant by its fencing token. Default: the grant that is current when you await the request.
        token(token: u64) => request.token = token;
    }
}

impl IntoFuture for RevokeLease {
    type Output = Result<Option<u64>, Error>;
    type IntoFuture = Response<Option<u64>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let token = self.raw.revoke(self.request).await?.revoked_token;
            Ok((token != 0).then_some(token))
        })
    }
}
