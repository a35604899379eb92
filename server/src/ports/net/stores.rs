//! The HTTP client for stores of backups. Its own resolver would use the pool of the runtime, and the end of the
//! replica would then wait for a silent name server.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use object_store::{
    Certificate, ClientOptions,
    client::{DnsFuture, DnsResolver, HttpClient, HttpConnector, ReqwestConnector},
};
use tenure_names::{LOOKUP_TIMEOUT, Names, Patience};
use tenure_text::file::{bytes, tidy_pem};

use crate::storage::reload::read_with;

/// The times to wait for a lookup. The addresses of a store change often, and a backup is in no hurry.
const PATIENCE: Patience = Patience { known: Duration::from_secs(2), unknown: LOOKUP_TIMEOUT };

/// Makes the HTTP clients of a store, which look up names as all other parts of the server do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreConnector;

impl HttpConnector for StoreConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let unusable = |error: anyhow::Error| object_store::Error::Generic { store: "S3", source: error.into() };
        let authorities = private_authorities().context("AWS_CA_BUNDLE").map_err(unusable)?;
        let options = authorities.into_iter().fold(options.clone(), ClientOptions::with_root_certificate);
        ReqwestConnector::default().connect(&options.with_dns_resolver(Arc::new(Self)))
    }
}

/// Returns the CAs in `AWS_CA_BUNDLE`. They are trusted beside those of the system.
fn private_authorities() -> anyhow::Result<Vec<Certificate>> {
    let Some(file) = std::env::var_os("AWS_CA_BUNDLE").filter(|file| !file.is_empty()) else { return Ok(Vec::new()) };
    let file = Path::new(&file);
    let text = tidy_pem(&read_with(bytes, file)?).with_context(|| format!("{} is not a PEM file", file.display()))?;
    let all = Certificate::from_pem_bundle(text.as_bytes())?;
    anyhow::ensure!(!all.is_empty(), "{} has no certificate in PEM format", file.display());
    Ok(all)
}

impl DnsResolver for StoreConnector {
    fn resolve(&self, host: &str) -> DnsFuture {
        let address = format!("{host}:0");
        Box::pin(
            async move { Ok(Names::shared().resolve(&address, PATIENCE).await?.iter().map(SocketAddr::ip).collect()) },
        )
    }
}
