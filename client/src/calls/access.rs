//! The calls that tell who this client is to the cluster, and what it may do.

use std::future::IntoFuture;

use tenure_proto::v1::{CheckAccessRequest, WhoAmIRequest};

use crate::{
    base::{
        convert,
        error::Error,
        info::{Access, Identity, Verb},
        setters::setters,
    },
    calls::{client::Client, requests::Response},
    raw::client::RawClient,
};

impl Client {
    /// Returns this client's identity, as authenticated by the responding replica.
    ///
    /// # Errors
    /// The [errors common to all reads](crate#errors), including [`Error::Refused`] if the replica rejects the
    /// certificate or the token.
    pub async fn who_am_i(&self) -> Result<Identity, Error> {
        Ok(convert::identity(self.raw_calls().who_am_i(WhoAmIRequest {}).await?))
    }

    /// Checks whether this client has permission for an action, without performing it.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// use tenure_client::Verb;
    ///
    /// let access = client.check_access(Verb::Acquire).name("nightly").await?;
    /// println!("{}: {}", access.allowed, access.explanation);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The [errors common to all reads](crate#errors).
    pub fn check_access(&self, verb: Verb) -> CheckAccess {
        let request = CheckAccessRequest { verb: convert::verb(verb).into(), ..CheckAccessRequest::default() };
        CheckAccess { raw: self.raw_calls().clone(), request }
    }
}

/// A permission check, created by [`Client::check_access`].
#[derive(Clone, Debug)]
#[must_use = "a request is sent when it is awaited"]
pub struct CheckAccess {
    raw: RawClient,
    request: CheckAccessRequest,
}

impl CheckAccess {
    setters! {
        /// Sets the namespace of the lease. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Checks only the lease with this name. Default: every lease in the namespace.
        name(name: impl Into<String>) => request.name = name.into();
        /// Checks the leases in all namespaces. Default: `false`.
        all_namespaces(all: bool) => request.all_namespaces = all;
        /// Sets the holder name, for [`Verb::Acquire`]. Default: any.
        holder(holder: impl Into<String>) => request.holder = holder.into();
    }
}

impl IntoFuture for CheckAccess {
    type Output = Result<Access, Error>;
    type IntoFuture = Response<Access>;

    fn into_future(mut self) -> Self::IntoFuture {
        if self.request.all_namespaces {
            self.request.namespace.clear();
        }
        Box::pin(async move { Ok(convert::access(self.raw.check_access(self.request).await?)) })
    }
}
