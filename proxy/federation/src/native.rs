//! Runs a fragment on a Tricord member.

use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::Deserialize;
use tricord_engine::Error;
use tricord_engine::federation::{MemberError, MemberRequest, MemberResponse};
use tricord_engine::resources::{GrowingReservation, estimate_partial_bytes};
use tricord_fragment::Partial;

use crate::protocol::{self, EncodedResponse, FRAGMENT_PATH, SHARD_STRIDE_PARAMETER, split_response};
use crate::transport::{HttpRequest, HttpResponse, MemberTransport};

/// The size that a response may have in addition to its partials.
const MAX_SUMMARY_BYTES: u64 = 1 << 20;
/// Partials up to this total size are decoded on the async threads.
const MAX_INLINE_DECODE_BYTES: u64 = 256 << 10;
const MAX_REASON_CHARS: usize = 1000;

#[derive(Deserialize)]
struct ErrorEnvelope {
    error: String,
}

pub(crate) async fn execute(
    transport: &MemberTransport,
    request: &MemberRequest,
    timeout: Duration,
) -> Result<MemberResponse, MemberError> {
    let mut path = format!("{FRAGMENT_PATH}?timeout={}ms", timeout.as_millis().max(1));
    if let Some(stride) = request.shard_stride {
        path.push_str(&format!("&{SHARD_STRIDE_PARAMETER}={stride}"));
    }
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(protocol::CONTENT_TYPE));
    let http_request = HttpRequest {
        path,
        headers,
        body: Some(request.fragment.encode().map_err(Error::from)?.into()),
        max_response_bytes: request.fragment.limits.max_bytes.saturating_add(MAX_SUMMARY_BYTES),
        address: None,
    };
    let response = transport.send(&request.tenant, http_request, &request.memory).await?;
    if response.status != StatusCode::OK {
        return Err(classify_failure(&response));
    }
    let EncodedResponse { partials, missing, calls, omitted_members, warnings } =
        split_response(&response.body).map_err(malformed)?;
    let sizes: Vec<u64> = partials.iter().map(|partial| Partial::decompressed_len(partial)).collect();
    let total_bytes = sizes.iter().copied().fold(0, u64::saturating_add);
    let mut reservation = GrowingReservation::new(&request.memory);
    reservation.add(total_bytes).await.map_err(Error::from)?;
    let decode = move || partials.into_iter().map(Partial::decode_shared).collect::<Result<Vec<_>, _>>();
    let partials = tricord_runtime::blocking_when(total_bytes > MAX_INLINE_DECODE_BYTES, decode)
        .await
        .map_err(malformed)?;
    drop(response);
    let decoded_bytes =
        partials.iter().zip(sizes).map(|(partial, size)| estimate_partial_bytes(partial, size)).sum();
    let mut resources = reservation.into_resources();
    resources.resize(decoded_bytes, &request.memory)?;
    Ok(MemberResponse {
        partials,
        calls,
        missing,
        is_incomplete: false,
        warnings,
        omitted_members,
        resources,
    })
}

fn malformed(error: impl std::fmt::Display) -> MemberError {
    MemberError::Unavailable(format!("malformed response: {error}; check the member's kind and version"))
}

/// An invalid query or an exceeded limit fails the query. After any other error, the member is missing.
fn classify_failure(response: &HttpResponse) -> MemberError {
    let envelope = serde_json::from_slice::<ErrorEnvelope>(&response.body).ok();
    let reason = envelope.map(|envelope| envelope.error.chars().take(MAX_REASON_CHARS).collect::<String>());
    match (response.status.as_u16(), reason) {
        (400, Some(reason)) => Error::BadData(reason).into(),
        (422, Some(reason)) => Error::Execution(reason).into(),
        (_, Some(reason)) => {
            MemberError::Unavailable(format!("server responded with {}: {reason}", response.status))
        }
        (_, None) => MemberError::Unavailable(format!("server responded with {}", response.status)),
    }
}
