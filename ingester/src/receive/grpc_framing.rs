//! The gRPC headers, message frames and responses of the ingester's services.
//!
//! A generated service would decompress and decode a message before the ingester could apply its limits, and
//! would reject an oversized message with a code that clients retry. A frame is only a five-byte header and a
//! message.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::StreamBody;
use hyper::body::Frame;

use super::body::ContentEncoding;
use super::{header_value, status};
use crate::error::Error;

/// A one-byte compression flag followed by a four-byte message length.
pub(super) const FRAME_HEADER_BYTES: usize = 5;
const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Checks the content type of a call, and returns the algorithm of its compressed messages.
pub(super) fn parse_request_headers(headers: &HeaderMap) -> Result<ContentEncoding, Error> {
    let content_type = header_value(headers, &CONTENT_TYPE);
    if !matches!(content_type, "application/grpc" | "application/grpc+proto") {
        return Err(Error::Unsupported(format!(
            "unsupported content type {content_type:?}; use application/grpc"
        )));
    }
    // The response lists the supported encodings in `grpc-accept-encoding`.
    let name = header_value(headers, &ENCODING);
    ContentEncoding::from_otlp_name(name).ok_or_else(|| {
        Error::NotImplemented(format!(
            "unsupported compression {name:?}; use none, gzip, deflate, zstd or snappy"
        ))
    })
}

/// Returns the compression and the length of a message. `declared` is the call's `grpc-encoding`.
pub(super) fn parse_frame_header(
    [flag, length @ ..]: [u8; FRAME_HEADER_BYTES],
    declared: ContentEncoding,
) -> Result<(ContentEncoding, usize), Error> {
    let length = u32::from_be_bytes(length) as usize;
    match flag {
        0 => Ok((ContentEncoding::None, length)),
        1 if declared == ContentEncoding::None => {
            Err(Error::Invalid("message is marked as compressed, but grpc-encoding is not set".to_owned()))
        }
        1 => Ok((declared, length)),
        _ => Err(Error::Invalid(format!("gRPC message has invalid compression flag {flag}"))),
    }
}

/// Returns a successful response with one message.
pub(super) fn success_response(message: &[u8]) -> Response {
    streaming_response(stream::iter([Bytes::copy_from_slice(message)]))
}

/// Returns a response that sends each message of a stream, and then ends successfully.
pub(super) fn streaming_response(messages: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let frames = messages.map(|message| {
        Frame::data(Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()))
    });
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let frames = frames.chain(stream::iter([Frame::trailers(trailers)])).map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    with_accept_encoding(response)
}

/// Returns the response of a failed call.
pub(super) fn error_response(error: &Error) -> Response {
    with_accept_encoding(status::to_grpc_status(error).into_http::<Body>())
}

fn with_accept_encoding(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(ACCEPT_ENCODING, HeaderValue::from_static("identity,gzip,deflate,zstd,snappy"));
    response
}
