//! Merging of spans, trace summaries and operations. A trace lies on one shard, so merging searches is ordering.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use foldhash::fast::RandomState;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use tricord_fragment::trace::{Operation, TraceSummary};
use tricord_fragment::{Partial, PartialBody};
use tricord_model::SpanRecord;
use tricord_traceql::metric::Folded;

use super::lists::mismatch;
use crate::error::Error;

/// The spans of a trace, each once, by start. Two spans of one id are one only where all their bytes are the same.
///
/// # Errors
/// [`Error::Internal`] when a partial is of another kind; so for all functions here.
pub fn spans(partials: Vec<Partial>) -> Result<Vec<SpanRecord>, Error> {
    let mut all = Vec::new();
    for partial in partials {
        let PartialBody::Spans(spans) = partial.body else { return Err(mismatch("spans")) };
        // A trace lies on one shard: mostly there is one list.
        if all.is_empty() {
            all = spans;
        } else {
            all.extend(spans);
        }
    }
    let order = |a: &SpanRecord, b: &SpanRecord| {
        let key = |span: &SpanRecord| (span.start_ns, span.span_id);
        key(a).cmp(&key(b)).then_with(|| (&a.span, &a.resource).cmp(&(&b.span, &b.resource)))
    };
    // Sorting takes room for half of them, also where there is nothing to do.
    if !all.is_sorted_by(|a, b| order(a, b).is_le()) {
        all.sort_by(order);
    }
    all.dedup_by(|a, b| order(a, b).is_eq());
    Ok(all)
}

/// Traces, newest first, those of one start by their ids; at most `limit`.
///
/// # Errors
/// As [`spans`].
pub fn traces(partials: Vec<Partial>, limit: usize) -> Result<Vec<TraceSummary>, Error> {
    let mut all = Vec::new();
    for partial in partials {
        let PartialBody::Traces(traces) = partial.body else { return Err(mismatch("traces")) };
        all.extend(traces);
    }
    all.sort_by(|a, b| b.start_ns.cmp(&a.start_ns).then(a.trace_id.cmp(&b.trace_id)));
    all.dedup_by_key(|trace| trace.trace_id);
    all.truncate(limit);
    Ok(all)
}

/// The states of series made of spans.
///
/// # Errors
/// As [`spans`].
pub fn series(partials: Vec<Partial>) -> Result<Folded, Error> {
    let mut all = Folded::default();
    for partial in partials {
        let PartialBody::SpanSeries(folded) = partial.body else {
            return Err(mismatch("series made of spans"));
        };
        all.merge(folded);
    }
    Ok(all)
}

/// Operations, sorted, each once.
///
/// # Errors
/// As [`spans`].
pub fn operations(partials: Vec<Partial>) -> Result<Vec<Operation>, Error> {
    let mut all = BTreeSet::new();
    for partial in partials {
        let PartialBody::Operations(operations) = partial.body else { return Err(mismatch("operations")) };
        all.extend(operations);
    }
    Ok(all.into_iter().collect())
}

/// Spans that share a resource. All messages are as they were received.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResourceGroup {
    /// `opentelemetry.proto.resource.v1.Resource`
    pub resource: Bytes,
    /// Its `schema_url`.
    pub schema_url: String,
    /// Its spans by their scopes.
    pub scopes: Vec<ScopeGroup>,
}

/// Spans that share a scope too.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScopeGroup {
    /// `opentelemetry.proto.common.v1.InstrumentationScope`
    pub scope: Bytes,
    /// Its `schema_url`.
    pub schema_url: String,
    /// `opentelemetry.proto.trace.v1.Span`
    pub spans: Vec<Bytes>,
}

/// Spans as OTLP groups them: by resource, then by scope, in the order of their first span. Nothing is copied or decoded.
#[must_use]
pub fn grouped(records: &[SpanRecord]) -> Vec<ResourceGroup> {
    let mut out: Vec<ResourceGroup> = Vec::new();
    let mut resources: HashMap<(&Bytes, &str), usize, RandomState> = HashMap::default();
    let mut scopes: HashMap<(usize, &Bytes, &str), usize, RandomState> = HashMap::default();
    for record in records {
        let at = *resources.entry((&record.resource, &record.resource_schema_url)).or_insert_with(|| {
            let (resource, schema_url) = (record.resource.clone(), record.resource_schema_url.clone());
            out.push(ResourceGroup { resource, schema_url, scopes: vec![] });
            out.len() - 1
        });
        let of_resource = &mut out[at].scopes;
        let scope_at = *scopes.entry((at, &record.scope, &record.scope_schema_url)).or_insert_with(|| {
            let (scope, schema_url) = (record.scope.clone(), record.scope_schema_url.clone());
            of_resource.push(ScopeGroup { scope, schema_url, spans: vec![] });
            of_resource.len() - 1
        });
        of_resource[scope_at].spans.push(record.span.clone());
    }
    out
}

/// Spans as OTLP groups them, decoded: a large trace takes many times as much memory so, see [`grouped`].
///
/// # Errors
/// [`Error::Internal`] where stored bytes are no OTLP.
pub fn resource_spans(records: &[SpanRecord]) -> Result<Vec<ResourceSpans>, Error> {
    let scope_spans = |group: ScopeGroup| {
        let scope = Some(decode::<InstrumentationScope>(&group.scope)?);
        let spans = group.spans.iter().map(decode::<Span>).collect::<Result<_, _>>()?;
        Ok::<_, Error>(ScopeSpans { scope, spans, schema_url: group.schema_url })
    };
    let resource_spans = |group: ResourceGroup| {
        let resource = Some(decode::<Resource>(&group.resource)?);
        let scope_spans = group.scopes.into_iter().map(scope_spans).collect::<Result<_, _>>()?;
        Ok(ResourceSpans { resource, scope_spans, schema_url: group.schema_url })
    };
    grouped(records).into_iter().map(resource_spans).collect()
}

/// Reads a stored message.
///
/// # Errors
/// [`Error::Internal`] where its bytes are no OTLP.
pub fn decode<M: Message + Default>(bytes: &Bytes) -> Result<M, Error> {
    M::decode(bytes.clone()).map_err(|error| Error::Internal(format!("a stored span is malformed: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tricord_model::TraceId;

    fn record(id: u8, start_ns: u64, service: &str) -> SpanRecord {
        let attribute =
            opentelemetry_proto::tonic::common::v1::KeyValue { key: service.into(), ..Default::default() };
        let resource = Resource { attributes: vec![attribute], ..Resource::default() };
        let span = Span { span_id: vec![id; 8], start_time_unix_nano: start_ns, ..Span::default() };
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: [id; 8],
            start_ns,
            end_ns: start_ns + 1,
            resource: resource.encode_to_vec().into(),
            resource_schema_url: String::new(),
            scope: Bytes::new(),
            scope_schema_url: String::new(),
            span: span.encode_to_vec().into(),
        }
    }

    #[test]
    fn spans_are_united_and_grouped() {
        let partials = vec![
            Partial::of(PartialBody::Spans(vec![record(2, 20, "a"), record(1, 10, "b")])),
            // A span of the same id and other bytes is another span; an exact copy is not.
            Partial::of(PartialBody::Spans(vec![record(1, 10, "b"), record(1, 30, "b")])),
        ];
        let all = spans(partials).unwrap();
        assert_eq!(all.iter().map(|span| span.start_ns).collect::<Vec<_>>(), [10, 20, 30]);
        let grouped = resource_spans(&all).unwrap();
        let counts: Vec<_> = grouped.iter().map(|group| group.scope_spans[0].spans.len()).collect();
        assert_eq!(counts, [2, 1]);
        assert!(spans(vec![Partial::of(PartialBody::Names(vec![]))]).is_err());
    }

    #[test]
    fn traces_are_newest_first_whatever_the_order_of_partials() {
        let trace =
            |id: u8, start_ns| TraceSummary { trace_id: [id; 16], start_ns, ..TraceSummary::default() };
        let mut partials = vec![
            Partial::of(PartialBody::Traces(vec![trace(1, 30), trace(2, 10)])),
            Partial::of(PartialBody::Traces(vec![trace(4, 20), trace(3, 20)])),
        ];
        let ids = |partials| -> Vec<u8> {
            traces(partials, 3).unwrap().iter().map(|trace| trace.trace_id[0]).collect()
        };
        assert_eq!(ids(partials.clone()), [1, 3, 4]);
        partials.reverse();
        assert_eq!(ids(partials), [1, 3, 4]);
    }
}
