//! Reads and parses JSON request bodies within size limits.

use std::fmt;
use std::marker::PhantomData;

use axum::body::Body;
use axum::http::StatusCode;
use futures::StreamExt as _;
use serde::de::{DeserializeOwned, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tricord_api::ApiError;
use tricord_runtime::{MemoryBudget, MemoryReservation, blocking_when};

use crate::operations::alerts::MAX_ALERTS;

/// Maximum size of a body without alerts. Bodies of this size do not count toward [`MAX_BYTES_IN_FLIGHT`], so
/// that large uploads cannot block acknowledgements or small batches of alerts.
const MAX_SMALL_BODY_BYTES: usize = 128 << 10;
const MAX_ALERTS_BODY_BYTES: usize = 16 << 20;
/// Maximum total size of the large bodies that are being read or processed.
pub(super) const MAX_BYTES_IN_FLIGHT: u64 = 48 << 20;
/// Smaller bodies are parsed on the async thread.
const MAX_INLINE_PARSE_BYTES: usize = 16 << 10;

/// Reads a body without alerts. An empty body counts as an empty object.
pub(super) async fn read_small_body<T: DeserializeOwned + Send + 'static>(body: Body) -> Result<T, ApiError> {
    let bytes = read_bytes(body, MAX_SMALL_BODY_BYTES, |_| true).await?;
    parse(if bytes.is_empty() { b"{}".to_vec() } else { bytes }).await
}

/// Reads a body with alerts. Keep the reservation until the alerts have been processed.
pub(super) async fn read_alerts_body<T: DeserializeOwned + Send + 'static>(
    body: Body,
    budget: &MemoryBudget,
) -> Result<(T, MemoryReservation), ApiError> {
    let mut reservation = budget.empty_reservation();
    // Only bytes that have arrived are reserved, so that an idle upload blocks no other.
    let reserve = |size: usize| {
        let more_bytes = size as u64 - reservation.bytes();
        size <= MAX_SMALL_BODY_BYTES || reservation.try_grow(more_bytes)
    };
    let bytes = read_bytes(body, MAX_ALERTS_BODY_BYTES, reserve).await?;
    Ok((parse(bytes).await?, reservation))
}

async fn read_bytes(
    body: Body,
    max_bytes: usize,
    mut try_reserve: impl FnMut(usize) -> bool,
) -> Result<Vec<u8>, ApiError> {
    let (mut chunks, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await {
        let chunk =
            chunk.map_err(|error| ApiError::bad_request(format!("cannot read the request body: {error}")))?;
        let size = bytes.len() + chunk.len();
        if size > max_bytes {
            let message = format!("the request body exceeds the limit of {max_bytes} bytes");
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        if !try_reserve(size) {
            // Alertmanager retries its webhook after a 503, but not after a 429.
            let message = "too many large requests in flight; retry later or send fewer alerts per request";
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

async fn parse<T: DeserializeOwned + Send + 'static>(bytes: Vec<u8>) -> Result<T, ApiError> {
    let parsed =
        blocking_when(bytes.len() > MAX_INLINE_PARSE_BYTES, move || serde_json::from_slice(&bytes)).await;
    parsed.map_err(|error| ApiError::bad_request(format!("invalid request body: {error}")))
}

/// A JSON array of which only the first [`MAX_ALERTS`] elements are kept. A tiny alert takes many times more
/// memory than text, so the size of the body alone is not a sufficient limit.
pub(super) struct AlertList<T> {
    pub(super) alerts: Vec<T>,
    pub(super) omitted: usize,
}

impl<T> Default for AlertList<T> {
    fn default() -> Self {
        Self { alerts: Vec::new(), omitted: 0 }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for AlertList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(AlertListVisitor(PhantomData))
    }
}

struct AlertListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for AlertListVisitor<T> {
    type Value = AlertList<T>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an array of alerts")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut list = AlertList::default();
        while list.alerts.len() < MAX_ALERTS {
            let Some(alert) = elements.next_element()? else { return Ok(list) };
            list.alerts.push(alert);
        }
        while elements.next_element::<IgnoredAny>()?.is_some() {
            list.omitted += 1;
        }
        Ok(list)
    }
}
