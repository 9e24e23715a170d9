//! Decodes the OTLP messages of a stored span.

use bytes::Bytes;
use prost::Message;

use crate::error::Error;

/// Decodes a stored message.
///
/// # Errors
/// [`Error::Internal`] if `bytes` is not a valid OTLP message.
pub fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, Error> {
    M::decode(bytes.clone()).map_err(|error| Error::Internal(format!("malformed stored span: {error}")))
}
