//! Looks up a trace by its ID.

use bytes::Bytes;
use http::StatusCode;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use tricord_fragment::trace::TraceById;
use tricord_fragment::{Partial, PartialBody};
use tricord_model::{SpanRecord, TraceId, protobuf};

use super::json::mark_partial;
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::BackendSession;

/// The fields of `tempopb.TraceByIDResponse`.
const TRACE_FIELD: u32 = 1;
const STATUS_FIELD: u32 = 3;
const MESSAGE_FIELD: u32 = 4;

pub(super) async fn execute(session: &mut BackendSession<'_>, query: &TraceById) -> Result<Partial, Error> {
    let id = TraceId(query.trace_id);
    let trace = fetch_trace(session, id).await?;
    let spans = session.compute(move || decode_spans(id, trace)).await?;
    let span_count = spans.len() as u64;
    let mut partial = Partial::new(PartialBody::Spans(spans));
    partial.stats.spans = span_count;
    Ok(partial)
}

/// Returns the encoded `tempopb.Trace`, which is empty for an unknown trace.
async fn fetch_trace(session: &mut BackendSession<'_>, id: TraceId) -> Result<Bytes, Error> {
    let request = |path: String| ApiRequest::get(path).header("accept", "application/protobuf");
    let response = session.send(request(format!("/api/v2/traces/{id}"))).await?;
    if response.status != StatusCode::NOT_FOUND {
        let (body, mut trace) = (session.accept(response)?, Bytes::new());
        protobuf::for_each_message::<Error>(&body, TRACE_FIELD, |message| {
            trace = body.slice_ref(message);
            Ok(())
        })?;
        if protobuf::number(&body, STATUS_FIELD) != 0 {
            mark_partial(session, protobuf::text(&body, MESSAGE_FIELD));
        }
        return Ok(trace);
    }
    // Older versions have only the first API, which cannot report a partial trace.
    let response = session.send(request(format!("/api/traces/{id}"))).await?;
    if response.status != StatusCode::NOT_FOUND {
        return session.accept(response);
    }
    // Distinguish an unknown trace from a member with the wrong URL.
    let response = session.send(ApiRequest::get("/api/echo")).await?;
    session.accept(response).map(|_| Bytes::new())
}

/// `tempopb.Trace` has the same encoding as OTLP's `TracesData`. It is decoded completely, because the engine
/// expects valid span messages.
fn decode_spans(trace_id: TraceId, trace: Bytes) -> Result<Vec<SpanRecord>, Error> {
    let mut records = Vec::new();
    for resource_spans in TracesData::decode(trace).map_err(Error::malformed)?.resource_spans {
        let resource = Bytes::from(resource_spans.resource.unwrap_or_default().encode_to_vec());
        for scope_spans in resource_spans.scope_spans {
            let scope = Bytes::from(scope_spans.scope.unwrap_or_default().encode_to_vec());
            for mut span in scope_spans.spans {
                let span_id = <[u8; 8]>::try_from(span.span_id.as_slice());
                let span_id = span_id.map_err(|_| Error::malformed("a span ID does not have 8 bytes"))?;
                // Tempo keeps 64-bit trace IDs as they were sent.
                span.trace_id = trace_id.0.to_vec();
                records.push(SpanRecord {
                    trace_id,
                    span_id,
                    start_ns: span.start_time_unix_nano,
                    end_ns: span.end_time_unix_nano,
                    resource: resource.clone(),
                    resource_schema_url: resource_spans.schema_url.clone(),
                    scope: scope.clone(),
                    scope_schema_url: scope_spans.schema_url.clone(),
                    span: Bytes::from(span.encode_to_vec()),
                });
            }
        }
    }
    records.sort_by_key(|record| (record.start_ns, record.span_id));
    Ok(records)
}
