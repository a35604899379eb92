//! The HTTP client for stores of backups. Its own resolver would use the pool of the runtime, and the end of the
//! replica would then wait for a silent name server.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use object_store::{
    ClientOptions,
    client::{DnsFuture, DnsResolver, HttpClient, HttpConnector, ReqwestConnector},
};
use tenure_names::{LOOKUP_TIMEOUT, Names, Patience};

/// The times to wait for a lookup. The addresses of a store change often, and a backup is in no hurry.
const PATIENCE: Patience = Patience { known: Duration::from_secs(2), unknown: LOOKUP_TIMEOUT };

/// Makes the HTTP clients of a store, which look up names as all other parts of the server do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreConnector;

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        ReqwestConnector::default().connect(&options.clone().with_dns_resolver(Arc::new(Self)))
    }
}

impl DnsResolver for StoreConnector {
    fn resolve(&self, host: &str) -> DnsFuture {
        let address = format!("{host}:0");
        Box::pin(
            async move { Ok(Names::shared().resolve(&address, PATIENCE).await?.iter().map(SocketAddr::ip).collect()) },
        )
    }
}
