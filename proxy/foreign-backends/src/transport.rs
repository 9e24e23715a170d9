//! The interface through which requests reach a backend.

use async_trait::async_trait;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};

use crate::error::Error;

/// An HTTP request to a backend. All requests only read, so they can be retried.
#[derive(Clone, Debug)]
pub struct BackendRequest {
    /// The method.
    pub method: Method,
    /// The encoded path and query string, relative to the member's URL. Starts with a slash.
    pub path: String,
    /// The headers, without credentials or a tenant.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// Maximum size of the response body.
    pub max_response_bytes: u64,
}

/// A backend's HTTP response.
#[derive(Clone, Debug)]
pub struct BackendResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The complete body.
    pub body: Bytes,
}

/// Sends requests to one member. The implementation adds the base URL, credentials and tenant header, fails
/// over between addresses, and enforces the timeout and the response size limit.
#[async_trait]
pub trait BackendTransport: Send + Sync {
    /// Sends a request. Responses with the statuses 400, 404, 405 and 422 must be returned unchanged, because
    /// they show which features the backend has.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if no address responds, or [`Error::Rejected`] if the response is too large.
    async fn send(&self, request: BackendRequest) -> Result<BackendResponse, Error>;

    /// Returns a transport without failover for each address, or none if the member has only one address.
    fn replicas(&self) -> Vec<&dyn BackendTransport> {
        Vec::new()
    }

    /// Returns when a fragment must stop waiting for the other replicas of one that has responded.
    async fn wait_for_slow_replicas(&self) {
        std::future::pending::<()>().await;
    }
}
