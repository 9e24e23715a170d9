//! Groups stored spans as OTLP does.

use std::collections::HashMap;

use bytes::Bytes;
use foldhash::fast::RandomState;
use tricord_model::SpanRecord;

/// Spans that share a resource. All messages keep the encoding in which they were received.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ResourceGroup {
    /// `opentelemetry.proto.resource.v1.Resource`
    pub(crate) resource: Bytes,
    /// Its `schema_url`.
    pub(crate) schema_url: String,
    /// The spans, grouped by scope.
    pub(crate) scopes: Vec<ScopeGroup>,
}

/// Spans that share a resource and a scope.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ScopeGroup {
    /// `opentelemetry.proto.common.v1.InstrumentationScope`
    pub(crate) scope: Bytes,
    /// Its `schema_url`.
    pub(crate) schema_url: String,
    /// `opentelemetry.proto.trace.v1.Span`
    pub(crate) spans: Vec<Bytes>,
}

/// Groups spans by resource and then by scope, in the order of each group's first span. Does not copy or
/// decode messages.
#[must_use]
pub(crate) fn group_spans(records: &[SpanRecord]) -> Vec<ResourceGroup> {
    let mut out: Vec<ResourceGroup> = Vec::new();
    let mut resources: HashMap<(&Bytes, &str), usize, RandomState> = HashMap::default();
    let mut scopes: HashMap<(usize, &Bytes, &str), usize, RandomState> = HashMap::default();
    for record in records {
        let resource_index =
            *resources.entry((&record.resource, &record.resource_schema_url)).or_insert_with(|| {
                let (resource, schema_url) = (record.resource.clone(), record.resource_schema_url.clone());
                out.push(ResourceGroup { resource, schema_url, scopes: vec![] });
                out.len() - 1
            });
        let resource_scopes = &mut out[resource_index].scopes;
        let scope_index =
            *scopes.entry((resource_index, &record.scope, &record.scope_schema_url)).or_insert_with(|| {
                let (scope, schema_url) = (record.scope.clone(), record.scope_schema_url.clone());
                resource_scopes.push(ScopeGroup { scope, schema_url, spans: vec![] });
                resource_scopes.len() - 1
            });
        resource_scopes[scope_index].spans.push(record.span.clone());
    }
    out
}

/// As [`group_spans`], but decodes the messages, which takes many times more memory for a large trace.
///
/// # Errors
/// [`Error::Internal`] if a stored message is not valid OTLP.
#[cfg(test)]
pub(crate) fn resource_spans(
    records: &[SpanRecord],
) -> Result<Vec<opentelemetry_proto::tonic::trace::v1::ResourceSpans>, tricord_engine::Error> {
    use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
    use tricord_engine::Error;
    use tricord_engine::traceql::decode;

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
    group_spans(records).into_iter().map(resource_spans).collect()
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use opentelemetry_proto::tonic::trace::v1::Span;
    use prost::Message;
    use tricord_engine::merge::trace::merge_spans;
    use tricord_fragment::{Partial, PartialBody};
    use tricord_model::TraceId;

    use super::*;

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
            span: span.encode_to_vec().into(),
            ..SpanRecord::default()
        }
    }

    #[test]
    fn merges_deduplicates_and_groups_spans() {
        let partials = vec![
            Partial::new(PartialBody::Spans(vec![record(2, 20, "a"), record(1, 10, "b")])),
            // Exact duplicates are dropped. A span with the same ID but different content is kept.
            Partial::new(PartialBody::Spans(vec![record(1, 10, "b"), record(1, 30, "b")])),
        ];
        let all = merge_spans(partials).unwrap();
        assert_eq!(all.iter().map(|span| span.start_ns).collect::<Vec<_>>(), [10, 20, 30]);
        let grouped = resource_spans(&all).unwrap();
        let counts: Vec<_> = grouped.iter().map(|group| group.scope_spans[0].spans.len()).collect();
        assert_eq!(counts, [2, 1]);
        assert!(merge_spans(vec![Partial::new(PartialBody::Names(vec![]))]).is_err());
    }
}
