//! Creates clients from addresses. Production uses gRPC over TCP; tests can substitute in-process services.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::{Mutex, RwLock};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::ServiceExt;
use tricord_auth::{PeerStream, PeerTls};
use tricord_wire::{
    DataNode, Error, ErrorKind, Metadata, PeerConnection, RemoteDataNode, RemoteMetadata, connect_lazily,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a slow connection failure is returned without another attempt.
const FAILURE_TTL: Duration = Duration::from_millis(100);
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
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true);

    let connector = Arc::new(PeerConnector {
        host: host.to_owned(),
        port: port.parse().unwrap_or_default(),
        slow_failure: Mutex::default(),
    });
    Ok(connect_lazily(&endpoint, Box::new(move |uri| Box::pin(Arc::clone(&connector).connect(uri)))))
}

/// Connects a channel to its peer. The channel makes one attempt for each queued request, one at a time, so a slow
/// failure also applies to the attempts that immediately follow it.
struct PeerConnector {
    host: String,
    port: u16,
    slow_failure: Mutex<Option<(Instant, String)>>,
}

impl PeerConnector {
    async fn connect(self: Arc<Self>, uri: Uri) -> io::Result<Box<dyn PeerConnection>> {
        let recent_failure =
            self.slow_failure.lock().clone().filter(|(time, _)| time.elapsed() < FAILURE_TTL);
        if let Some((_, message)) = recent_failure {
            return Err(io::Error::other(message));
        }

        let started = Instant::now();
        // Name resolution and the TLS handshake need time too.
        let result = timeout(CONNECT_TIMEOUT * 5, self.open(uri)).await;
        let result = result.unwrap_or_else(|_| Err(io::Error::other("connection timeout")));

        if let Err(error) = &result
            && started.elapsed() > FAILURE_TTL
        {
            *self.slow_failure.lock() = Some((Instant::now(), error.to_string()));
        }
        Ok(Box::new(result?))
    }

    async fn open(&self, uri: Uri) -> io::Result<PeerStream> {
        // Read the configuration for each connection, because certificates are rotated.
        let tls = PEER_TLS.read().clone();
        if let Some(tls) = tls {
            return tls.connect(&self.host, self.port).await;
        }

        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let stream = connector.oneshot(uri).await.map_err(io::Error::other)?;
        Ok(PeerStream::Right(stream.into_inner()))
    }
}

/// TLS configuration for outgoing internal RPC, or `None` if RPC is unencrypted.
static PEER_TLS: RwLock<Option<PeerTls>> = RwLock::new(None);

/// Sets the TLS configuration for new internal RPC connections. Call it before creating the first channel,
/// because earlier connections stay unencrypted, and again when certificates are rotated.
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
