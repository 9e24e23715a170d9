//! The unary Connect protocol: a POST request with one message, in protobuf or JSON.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequest, OriginalUri, Request};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use prost::Message;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tricord_engine::{Error, ErrorKind, QueryContext};

use crate::api::context::{RequestContext, header_text, read_clusters};
use crate::api::params::decode_pairs;
use crate::api::reply::{error_response_with_body, to_json};
use crate::api::request_body::read_request_body;
use crate::api::snapshot_reads::resolve_tenants;
use crate::state::Proxy;

/// Maximum size of a request message, before and after decompression.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// The encoding of a request, which its response must also have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageEncoding {
    Protobuf,
    Json,
}

impl MessageEncoding {
    fn from_headers(headers: &HeaderMap) -> Result<Self, ConnectError> {
        let media_type = header_text(headers, "content-type").split(';').next().unwrap_or_default().trim();
        [Self::Protobuf, Self::Json]
            .into_iter()
            .find(|encoding| media_type.eq_ignore_ascii_case(encoding.content_type()))
            .ok_or_else(|| ConnectError::UnsupportedMediaType(media_type.to_owned()))
    }

    pub(super) fn content_type(self) -> &'static str {
        match self {
            Self::Protobuf => "application/proto",
            Self::Json => "application/json",
        }
    }

    pub(super) fn decode<M: Message + Default + DeserializeOwned>(self, body: &[u8]) -> Result<M, Error> {
        match self {
            Self::Protobuf => M::decode(body).map_err(invalid_message),
            Self::Json => {
                let mut fields: Map<String, Value> = serde_json::from_slice(body).map_err(invalid_message)?;
                // In the JSON mapping of protobuf, null stands for a field's default value.
                fields.retain(|_, value| !value.is_null());
                serde_json::from_value(Value::Object(fields)).map_err(invalid_message)
            }
        }
    }

    pub(super) fn encode<M: Message + Serialize>(self, message: &M) -> Result<Vec<u8>, Error> {
        match self {
            Self::Protobuf => Ok(message.encode_to_vec()),
            Self::Json => to_json(message),
        }
    }
}

fn invalid_message(reason: impl std::fmt::Display) -> Error {
    Error::BadData(format!("invalid request message: {reason}"))
}

/// A Connect request whose message has not been decoded yet.
pub(super) struct ConnectCall {
    /// Does not allow partial results, because the body cannot carry a warning.
    pub(super) context: QueryContext,
    pub(super) encoding: MessageEncoding,
    body: Bytes,
}

impl ConnectCall {
    pub(super) fn message<M: Message + Default + DeserializeOwned>(&self) -> Result<M, Error> {
        self.encoding.decode(&self.body)
    }
}

impl FromRequest<Proxy> for ConnectCall {
    type Rejection = ConnectError;

    async fn from_request(request: Request, proxy: &Proxy) -> Result<Self, ConnectError> {
        let (parts, body) = request.into_parts();
        let encoding = MessageEncoding::from_headers(&parts.headers)?;
        let body = read_body(&parts.headers, body).await?;
        let params = decode_pairs(parts.uri.query().unwrap_or_default().as_bytes()).collect();
        let request = RequestContext::from_headers_and_params(&parts.headers, params)?;
        let tenants = resolve_tenants(proxy, &parts, &request.params, request.tenants).await?;
        let mut context =
            proxy.engine().federated_context(tenants, request.now_ms, &read_clusters(&request.params));
        context.check_clusters()?;
        if let Ok(timeout_ms) = header_text(&parts.headers, "connect-timeout-ms").parse::<u64>() {
            context = context.with_timeout(Duration::from_millis(timeout_ms));
        }
        Ok(Self { context, encoding, body })
    }
}

async fn read_body(headers: &HeaderMap, body: Body) -> Result<Bytes, ConnectError> {
    match header_text(headers, "content-encoding") {
        "" | "identity" | "gzip" => {
            Ok(read_request_body(headers, body, MAX_REQUEST_BYTES).await.map_err(invalid_message)?)
        }
        other => {
            Err(ConnectError::Unimplemented(format!("unsupported Content-Encoding {other:?}; use gzip")))
        }
    }
}

/// An error in Connect's format, which is JSON for both encodings.
#[derive(Debug)]
pub(super) enum ConnectError {
    Query(Error),
    /// Contains the message.
    Unimplemented(String),
    /// Contains the media type of the request.
    UnsupportedMediaType(String),
}

impl ConnectError {
    pub(super) fn unknown_method(uri: &Uri) -> Self {
        Self::Unimplemented(format!("Tricord does not implement {}", uri.path()))
    }
}

impl From<Error> for ConnectError {
    fn from(error: Error) -> Self {
        Self::Query(error)
    }
}

impl IntoResponse for ConnectError {
    fn into_response(self) -> Response {
        let body = |code: &str, message: String| Json(json!({ "code": code, "message": message }));
        match self {
            Self::Query(error) => {
                let code = match error.kind() {
                    ErrorKind::BadData | ErrorKind::Execution => "invalid_argument",
                    ErrorKind::Timeout => "deadline_exceeded",
                    ErrorKind::Canceled => "canceled",
                    ErrorKind::Unavailable => "unavailable",
                    ErrorKind::NotFound => "not_found",
                    ErrorKind::Internal => "internal",
                };
                error_response_with_body(&error, |_| body(code, error.to_string()))
            }
            Self::Unimplemented(message) => {
                (StatusCode::NOT_IMPLEMENTED, body("unimplemented", message)).into_response()
            }
            Self::UnsupportedMediaType(media_type) => {
                let message = format!(
                    "unsupported Content-Type {media_type:?}; use application/proto or application/json"
                );
                (StatusCode::UNSUPPORTED_MEDIA_TYPE, body("invalid_argument", message)).into_response()
            }
        }
    }
}

/// Responds to the methods of a service that Profiles Drilldown calls and Tricord does not have.
pub(super) async fn reject_method(OriginalUri(uri): OriginalUri) -> ConnectError {
    ConnectError::unknown_method(&uri)
}
