//! Creates clients from addresses. Production uses gRPC over TCP; tests can substitute in-process services.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;
use tricord_auth::PeerTls;
use tricord_wire::{DataNode, Error, ErrorKind, Metadata, RemoteDataNode, RemoteMetadata};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between HTTP/2 pings. The connection is closed if a ping is not acknowledged within
/// [`KEEPALIVE_TIMEOUT`].
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Factory of clients for `host:port` addresses. A client connects lazily, on its first request.
pub trait Dialer: Send + Sync + 'static {
    /// Creates a client for the metadata member at `address`.
    ///
    /// # Errors
    /// `Invalid` if the address is not `host:port`.
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error>;

    /// Creates a client for the data node at `address`.
    ///
    /// # Errors
    /// `Invalid` if the address is not `host:port`.
    fn data_node(&self, address: &str) -> Result<Arc<dyn DataNode>, Error>;
}

/// Dialer for gRPC over TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpDialer;

impl Dialer for TcpDialer {
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        Ok(Arc::new(RemoteMetadata::new(lazy_channel(address)?)))
    }

    fn data_node(&self, address: &str) -> Result<Arc<dyn DataNode>, Error> {
        Ok(Arc::new(RemoteDataNode::new(lazy_channel(address)?)))
    }
}

/// Creates a lazily connected gRPC channel with timeouts and keepalive. Must be called within a Tokio
/// runtime, which then drives the connection.
///
/// # Errors
/// `Invalid` if the address is not `host:port`, or `Internal` if called outside a runtime.
pub fn lazy_channel(address: &str) -> Result<Channel, Error> {
    let invalid = |reason: String| {
        Error::new(ErrorKind::Invalid, format!("address {address:?} is not host:port: {reason}"))
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("missing port".into()))?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(invalid("missing host or invalid port".into()));
    }
    if tokio::runtime::Handle::try_current().is_err() {
        return Err(Error::internal("cannot create a gRPC channel outside a Tokio runtime"));
    }
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| invalid(error.to_string()))?;
    let endpoint = endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let port = port.parse().unwrap_or_default();
    let host: Arc<str> = host.into();
    if PEER_TLS.read().is_none() {
        return Ok(endpoint.connect_lazy());
    }
    Ok(endpoint.connect_with_connector_lazy(service_fn(move |_| {
        // Read the configuration for each connection, because certificates are rotated.
        let (tls, host) = (PEER_TLS.read().clone(), Arc::clone(&host));
        async move {
            let tls =
                tls.ok_or_else(|| io::Error::other("the RPC client certificate is no longer configured"))?;
            tls.connect(&host, port).await.map(TokioIo::new)
        }
    })))
}

/// TLS configuration for outgoing internal RPC, or `None` if RPC is unencrypted.
static PEER_TLS: RwLock<Option<PeerTls>> = RwLock::new(None);

/// Sets the TLS configuration for new internal RPC connections. Call it before creating the first channel,
/// because earlier channels stay unencrypted, and again when certificates are rotated.
pub fn set_peer_tls(tls: PeerTls) {
    *PEER_TLS.write() = Some(tls);
}

/// The placeholder address of the metadata member in this process.
pub(crate) const LOCAL_ADDRESS: &str = "local";

/// Dialer that calls the metadata member in this process directly, and other members and data nodes over TCP.
pub(crate) struct LocalMetadataDialer(pub(crate) Arc<dyn Metadata>);

impl Dialer for LocalMetadataDialer {
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        if address == LOCAL_ADDRESS { Ok(self.0.clone()) } else { TcpDialer.metadata(address) }
    }

    fn data_node(&self, address: &str) -> Result<Arc<dyn DataNode>, Error> {
        TcpDialer.data_node(address)
    }
}
