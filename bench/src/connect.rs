//! Opens connections, with the same settings for Tenure and etcd.

use std::{fmt, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use tonic::{
    codegen::http::Uri,
    transport::{Channel, Endpoint},
};

const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// The files with which connections are encrypted.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct TlsFiles {
    /// Encrypt the connections to a running cluster: the certificates of the authorities that sign for it.
    #[arg(long, global = true, value_name = "FILE", requires_all = ["cert", "key"])]
    pub(crate) ca: Option<PathBuf>,
    /// The certificate to show, for --ca.
    #[arg(long, global = true, value_name = "FILE", requires = "ca")]
    pub(crate) cert: Option<PathBuf>,
    /// The key of the certificate, for --ca.
    #[arg(long, global = true, value_name = "FILE", requires = "ca")]
    pub(crate) key: Option<PathBuf>,
}

/// The settings of encrypted connections. `None` if connections are not encrypted.
pub(crate) type Tls = Option<Arc<ClientConfig>>;

/// A port of a server, and the way to speak to it.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// The host and the port, such as `127.0.0.1:7400`.
    pub(crate) at: String,
    pub(crate) tls: Tls,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.at)
    }
}

impl TlsFiles {
    /// Returns addresses that share one new TLS configuration, and so one session cache.
    pub(crate) fn addresses(&self, endpoints: &[String]) -> anyhow::Result<Vec<Address>> {
        let tls = self.load()?;
        Ok(endpoints.iter().map(|at| Address { at: at.clone(), tls: tls.clone() }).collect())
    }

    /// Returns the same files as settings for the SDK.
    pub(crate) fn for_sdk(&self) -> anyhow::Result<tenure_client::Tls> {
        let tls = tenure_client::Tls::new(self.ca.clone().context("--ca")?);
        Ok(tls.certificate(self.cert.clone().context("--cert")?, self.key.clone().context("--key")?))
    }

    /// Reads the files, if there are any.
    pub(crate) fn load(&self) -> anyhow::Result<Tls> {
        let (Some(ca), Some(cert), Some(key)) = (&self.ca, &self.cert, &self.key) else { return Ok(None) };
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_file_iter(ca).context("--ca")? {
            roots.add(authority.context("--ca")?)?;
        }
        let cert =
            CertificateDer::pem_file_iter(cert).context("--cert")?.collect::<Result<_, _>>().context("--cert")?;
        let key = PrivateKeyDer::from_pem_file(key).context("--key")?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_client_auth_cert(cert, key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(Arc::new(config)))
    }
}

/// Opens a connection, which is encrypted if there are settings for that.
async fn stream(uri: Uri, tls: Tls) -> std::io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
    let host = uri.host().unwrap_or_default().to_owned();
    let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or_default())).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return Ok(Either::Left(stream)) };
    let name = ServerName::try_from(host).map_err(std::io::Error::other)?;
    TlsConnector::from(tls).connect(name, stream).await.map(Either::Right)
}

/// Connects for requests that are not gRPC.
pub(crate) async fn http2(address: &Address) -> anyhow::Result<h2::client::SendRequest<bytes::Bytes>> {
    let stream = stream(address.at.parse()?, address.tls.clone())
        .await
        .with_context(|| format!("cannot connect to {address}"))?;
    let mut settings = h2::client::Builder::new();
    settings.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    let (requests, connection) = settings.handshake(stream).await?;
    tokio::spawn(connection);
    Ok(requests)
}

/// Connects for gRPC.
pub(crate) async fn channel(address: &Address) -> anyhow::Result<Channel> {
    channel_from(None, address).await
}

/// Connects for gRPC. A connection without TLS comes from the address `source`, if there is one.
pub(crate) async fn channel_from(source: Option<IpAddr>, address: &Address) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .with_context(|| format!("--endpoints: {:?} is not host:port", address.at))?;
    let endpoint = endpoint
        .connect_timeout(Duration::from_secs(2))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let connected = if address.tls.is_none() {
        endpoint.local_address(source).connect().await
    } else {
        let tls = address.tls.clone();
        let connect = move |uri: Uri| {
            let opening = stream(uri, tls.clone());
            async { opening.await.map(TokioIo::new) }
        };
        endpoint.connect_with_connector(tower::service_fn(connect)).await
    };
    connected.with_context(|| format!("cannot connect to {address} (--endpoints)"))
}

/// Opens `count` connections, spread over the members.
pub(crate) async fn channels(endpoints: &[Address], count: usize) -> anyhow::Result<Vec<Channel>> {
    let mut channels = Vec::with_capacity(count);
    for address in endpoints.iter().cycle().take(count) {
        channels.push(channel(address).await?);
    }
    Ok(channels)
}
