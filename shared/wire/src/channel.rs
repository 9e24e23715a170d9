//! Creates gRPC channels over the connections that the caller opens.

use std::io;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

/// A connection to another process.
pub trait PeerConnection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> PeerConnection for T {}

/// A function that opens a connection.
pub type Connect = Box<dyn Fn(Uri) -> BoxFuture<'static, io::Result<Box<dyn PeerConnection>>> + Send>;

/// Creates a channel that calls `connect` for its first request, and again after a connection fails.
#[must_use]
pub fn connect_lazily(endpoint: &Endpoint, connect: Connect) -> Channel {
    endpoint.connect_with_connector_lazy(service_fn(move |uri| connect(uri).map_ok(TokioIo::new)))
}
