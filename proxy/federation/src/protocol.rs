//! The HTTP protocol between an entry point and a Tricord member.
//!
//! The request is a POST of an encoded fragment. A successful response is a version byte followed by
//! length-prefixed fields: a JSON summary, and then each encoded partial. Errors have the Prometheus envelope.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tricord_engine::Error;
use tricord_engine::federation::MemberResponse;
use tricord_engine::scatter::{CallReport, MissingReason, MissingShard};
use tricord_model::ShardId;
use tricord_model::codec::{CodecError, Reader, Writer};

/// The route of the member's endpoint.
pub const FRAGMENT_PATH: &str = "/api/v1/federation/fragment";
/// The parameter that makes the member read only every n-th shard.
pub const SHARD_STRIDE_PARAMETER: &str = "shard_stride";
/// The content type of requests and successful responses.
pub const CONTENT_TYPE: &str = "application/octet-stream";

const RESPONSE_VERSION: u8 = 1;

/// The field names are part of the wire format.
#[derive(Serialize, Deserialize)]
struct ResponseSummary {
    partials: usize,
    missing: Vec<(MissingReason, ShardId)>,
    calls: Vec<CallReport>,
    #[serde(default)]
    omitted_members: Vec<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// A response whose partials are still encoded.
#[derive(Debug)]
pub struct EncodedResponse {
    /// The encoded partials.
    pub partials: Vec<Bytes>,
    /// The member's shards that the partials do not cover completely.
    pub missing: Vec<MissingShard>,
    /// The member's calls to its data nodes.
    pub calls: Vec<CallReport>,
    /// See [`MemberResponse::omitted_members`].
    pub omitted_members: Vec<String>,
    /// The member's warnings for the client.
    pub warnings: Vec<String>,
}

/// Encodes the body of a response.
///
/// # Errors
/// [`Error::Internal`] if serialization fails.
pub fn encode_response(response: &MemberResponse) -> Result<Vec<u8>, Error> {
    let summary = ResponseSummary {
        partials: response.partials.len(),
        missing: response.missing.iter().map(|missing| (missing.reason, missing.shard)).collect(),
        calls: response.calls.clone(),
        omitted_members: response.omitted_members.clone(),
        warnings: response.warnings.clone(),
    };
    let mut body = vec![RESPONSE_VERSION];
    let mut out = Writer::new(&mut body);
    out.bytes(&serde_json::to_vec(&summary).map_err(|error| Error::Internal(error.to_string()))?);
    for partial in &response.partials {
        out.bytes(&partial.encode()?);
    }
    Ok(body)
}

/// Splits the output of [`encode_response`] into its fields.
///
/// # Errors
/// [`CodecError`] if the body is malformed or truncated, or has another version.
pub fn split_response(body: &Bytes) -> Result<EncodedResponse, CodecError> {
    let mut input = Reader::new(body);
    if input.u8()? != RESPONSE_VERSION {
        return Err(CodecError::Invalid("unsupported version"));
    }
    let summary: ResponseSummary =
        serde_json::from_slice(input.bytes()?).map_err(|_| CodecError::Invalid("malformed summary"))?;
    let mut partials = Vec::new();
    while !input.is_empty() && partials.len() < summary.partials {
        partials.push(body.slice_ref(input.bytes()?));
    }
    if partials.len() != summary.partials || !input.is_empty() {
        return Err(CodecError::Invalid("wrong number of partials"));
    }
    let missing =
        summary.missing.into_iter().map(|(reason, shard)| MissingShard { reason, shard, cluster: None });
    Ok(EncodedResponse {
        partials,
        missing: missing.collect(),
        calls: summary.calls,
        omitted_members: summary.omitted_members,
        warnings: summary.warnings,
    })
}

#[cfg(test)]
mod tests {
    use tricord_fragment::{Partial, PartialBody};

    use super::*;

    #[test]
    fn response_round_trips_and_truncation_is_detected() {
        let response = MemberResponse {
            partials: vec![Partial::new(PartialBody::Names(vec!["a".to_owned()])); 2],
            missing: vec![MissingShard::from(ShardId(3))],
            calls: vec![CallReport { bytes: 7, ..CallReport::default() }],
            ..MemberResponse::default()
        };
        let body = Bytes::from(encode_response(&response).unwrap());
        let decoded = split_response(&body).unwrap();
        assert_eq!((decoded.partials.len(), decoded.calls[0].bytes), (2, 7));
        assert_eq!(decoded.missing, response.missing);
        assert!(
            matches!(Partial::decode(&decoded.partials[1]).unwrap().body, PartialBody::Names(names) if names == ["a"])
        );
        for length in 0..body.len() {
            assert!(split_response(&body.slice(..length)).is_err(), "{length}");
        }
    }
}
