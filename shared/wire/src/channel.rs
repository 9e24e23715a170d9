//! Creates gRPC channels over the connections that the caller opens, and adds the RPC secret to their calls.

use std::io;
use std::sync::OnceLock;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};
use tower::service_fn;

use crate::{Error, ErrorKind};

/// The name and the value of the header that authenticates the calls of this process.
static SECRET_HEADER: OnceLock<(&'static str, MetadataValue<Ascii>)> = OnceLock::new();

/// A channel whose calls carry the RPC secret.
pub(crate) type PeerChannel = InterceptedService<Channel, SecretInterceptor>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SecretInterceptor;

impl Interceptor for SecretInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some((name, secret)) = SECRET_HEADER.get() {
            request.metadata_mut().insert(*name, secret.clone());
        }
        Ok(request)
    }
}

/// Sends `secret` in the header `name` with all later calls of this process. Only the first call has an effect.
///
/// # Errors
/// `Invalid` if the secret is not a valid header value.
pub fn set_rpc_secret(name: &'static str, secret: &str) -> Result<(), Error> {
    let mut value: MetadataValue<Ascii> = secret
        .parse()
        .map_err(|_| Error::new(ErrorKind::Invalid, "the RPC secret has invalid characters"))?;
    value.set_sensitive(true);

    let _ = SECRET_HEADER.set((name, value));
    Ok(())
}

/// Returns whether [`set_rpc_secret`] has been called.
#[must_use]
pub fn has_rpc_secret() -> bool {
    SECRET_HEADER.get().is_some()
}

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
