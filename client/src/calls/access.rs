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
    /// Returns as whom the answering replica has authenticated this client.
    ///
    /// # Errors
    /// The errors of every read: [`Error::Refused`] if the replica does not accept the certificate or the token.
    pub async fn who_am_i(&self) -> Result<Identity, Error> {
        Ok(convert::identity(self.raw_calls().who_am_i(WhoAmIRequest {}).await?))
    }

    /// Asks whether this client may do something, which is not done.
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
    /// The errors of every read.
    pub fn check_access(&self, verb: Verb) -> CheckAccess {
        let request = CheckAccessRequest { verb: convert::verb(verb).into(), ..CheckAccessRequest::default() };
        CheckAccess { raw: self.raw_calls().clone(), request }
    }
}

/// A question about what this client may do; made by [`Client::check_access`].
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
        /// Asks about the lease of this name only. Default: every lease of the namespace.
        name(name: impl Into<String>) => request.name = name.into();
        /// Asks about the leases of all namespaces. Default: no.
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
