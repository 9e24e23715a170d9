//! The client side of the API, which the CLI and the MCP server share.
//!
//! [`Endpoint::request`](crate::Endpoint::request) builds an [`ApiRequest`], which carries the type of its
//! response. This module does no I/O: the CLI sends requests over HTTP, and the MCP server passes them to the
//! proxy's router. Both then decode the response with the functions here.
//!
//! The submodules have the response types of the compatibility APIs. They declare only the fields that clients
//! read, and also accept the responses of Prometheus, Mimir, Loki and Tempo.

pub mod loki;
pub mod prometheus;
mod request;
mod response;
pub mod tempo;

pub use request::{ApiRequest, RequestTarget};
pub use response::{MissingData, ResponseOutcome, decode, decode_data, error_message, header_warnings};

use crate::parameters::{InvalidParameter, ParameterValue};

/// The request header that is equivalent to the parameter `partial_response`.
pub const PARTIAL_RESPONSE_HEADER: &str = "x-tricord-partial-response";

/// The names and values of labels or annotations.
pub type LabelMap = std::collections::BTreeMap<String, String>;

/// A request that cannot be built, or a response that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The text cannot be a segment of a path.
    #[error("{0:?} is not a valid name or ID")]
    InvalidSegment(String),
    /// The body does not have the expected type.
    #[error("cannot parse the response: {0}")]
    InvalidResponse(serde_json::Error),
    /// The `resultType` of a query response is unknown.
    #[error("the response has the unknown result type {0:?}")]
    UnknownResultType(String),
}

/// Parses a user's text for the parameter `name`, with the server's error message. Empty text means "not set".
pub fn parse_parameter<T: ParameterValue>(
    name: &'static str,
    text: Option<&str>,
) -> Result<Option<T>, InvalidParameter> {
    text.filter(|text| !text.is_empty()).map(|text| T::parse(name, text)).transpose()
}

/// Converts the seconds of a response to milliseconds.
#[must_use]
pub fn seconds_to_ms(seconds: f64) -> i64 {
    (seconds * 1000.0).round() as i64
}
