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
pub trait Dial: Send + Sync + 'static {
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
pub struct Tcp;

impl Dial for Tcp {
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        Ok(Arc::new(RemoteMetadata::new(channel(address)?)))
    }

    fn data_node(&self, address: &str) -> Result<Arc<dyn DataNode>, Error> {
        Ok(Arc::new(RemoteDataNode::new(channel(address)?)))
    }
}

/// Creates a lazily connected gRPC channel with timeouts and keepalive. Must be called within a Tokio
/// runtime, which then drives the connection.
///
/// # Errors
/// `Invalid` if the address is not `host:port`, or `Internal` if called outside a runtime.
pub fn channel(address: &str) -> Result<Channel, Error> {
    let invalid =
        |why: String| Error::new(ErrorKind::Invalid, format!("address {address:?} is not host:port: {why}"));
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("no port".into()))?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(invalid("no host or no port number".into()));
    }
    if tokio::runtime::Handle::try_current().is_err() {
        return Err(Error::internal("a channel needs a tokio runtime to live in"));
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
    if OWN.read().is_none() {
        return Ok(endpoint.connect_lazy());
    }
    Ok(endpoint.connect_with_connector_lazy(service_fn(move |_| {
        // Read the configuration for each connection, because certificates are rotated.
        let (own, host) = (OWN.read().clone(), Arc::clone(&host));
        async move {
            let own = own.ok_or_else(|| io::Error::other("there is no certificate any more"))?;
            own.connect(&host, port).await.map(TokioIo::new)
        }
    })))
}

/// TLS configuration for outgoing internal RPC, or `None` if RPC is unencrypted.
static OWN: RwLock<Option<PeerTls>> = RwLock::new(None);

/// Sets the TLS configuration for new internal RPC connections. Call it before creating the first channel,
/// because earlier channels stay unencrypted, and again when certificates are rotated.
pub fn call_with(own: PeerTls) {
    *OWN.write() = Some(own);
}

/// Dialer that calls the metadata member in this process directly and data nodes over TCP.
pub(crate) struct LocalMetadata(pub(crate) Arc<dyn Metadata>);

impl Dial for LocalMetadata {
    fn metadata(&self, _address: &str) -> Result<Arc<dyn Metadata>, Error> {
        Ok(self.0.clone())
    }

    fn data_node(&self, address: &str) -> Result<Arc<dyn DataNode>, Error> {
        Tcp.data_node(address)
    }
}
