//! The interface between the tools and the HTTP API.

use async_trait::async_trait;
use axum::http::{HeaderMap, StatusCode};

use crate::error::Error;

/// Maximum size of a buffered response body.
const MAX_RESPONSE_MIB: usize = 8;

/// Sends requests to Tricord's HTTP API as one caller. It offers only GET, so no tool can change data.
#[async_trait]
pub trait ApiBackend: Send + Sync {
    /// Sends a GET request. `path_and_query` starts with a slash and is already percent-encoded.
    ///
    /// # Errors
    /// Fails if the response cannot be read. An HTTP error status is returned as `Ok`.
    async fn get(&self, path_and_query: &str) -> Result<ApiResponse, Error>;
}

/// A response of the HTTP API, with a body of limited size.
#[derive(Debug)]
pub struct ApiResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl ApiResponse {
    /// Creates a response with an empty body.
    #[must_use]
    pub fn new(status: StatusCode, headers: HeaderMap) -> Self {
        Self { status, headers, body: Vec::new() }
    }

    /// Appends a chunk to the body.
    ///
    /// # Errors
    /// [`Error::ResponseTooLarge`] if the body would exceed its limit.
    pub fn append(&mut self, chunk: &[u8]) -> Result<(), Error> {
        if self.body.len() + chunk.len() > MAX_RESPONSE_MIB << 20 {
            return Err(Error::ResponseTooLarge(MAX_RESPONSE_MIB));
        }
        self.body.extend_from_slice(chunk);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_body_above_the_limit() {
        let mut response = ApiResponse::new(StatusCode::OK, HeaderMap::new());
        response.append(&vec![0; MAX_RESPONSE_MIB << 20]).unwrap();
        assert!(matches!(response.append(b"x"), Err(Error::ResponseTooLarge(_))));
    }
}
