//! Tests of `jaeger.storage.v2`, through which a separate Jaeger instance uses Tricord as its storage
//! backend.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::json;
use tonic::Code;
use tricord_testkit::{SingleProcess, TestSpan, now_ns, resource_spans};

use super::{BINARY, GrpcClient};
use crate::traces::apis::{TRACE_ID, write_test_trace};

/// Client-side definitions of Jaeger's protobuf messages.
mod messages {
    use opentelemetry_proto::tonic::common::v1::KeyValue;
    use prost::Message;

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct EmptyMessage {}

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetTracesRequest {
        #[prost(message, repeated, tag = "1")]
        pub(super) query: Vec<TraceIdWithRange>,
    }

    /// A trace ID. Search results also include the trace's time range.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TraceIdWithRange {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) id: Vec<u8>,
        #[prost(message, optional, tag = "2")]
        pub(super) start: Option<ProtoTime>,
        #[prost(message, optional, tag = "3")]
        pub(super) end: Option<ProtoTime>,
    }

    /// A protobuf `Timestamp` or `Duration`. Both have the same fields.
    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct ProtoTime {
        #[prost(int64, tag = "1")]
        pub(super) seconds: i64,
        #[prost(int32, tag = "2")]
        pub(super) nanos: i32,
    }

    impl ProtoTime {
        pub(super) fn from_nanos(nanos: u64) -> Option<Self> {
            let (seconds, nanos) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
            Some(Self { seconds: seconds as i64, nanos: nanos as i32 })
        }
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct FindTracesRequest {
        #[prost(message, optional, tag = "1")]
        pub(super) query: Option<TraceQuery>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TraceQuery {
        #[prost(string, tag = "1")]
        pub(super) service: String,
        #[prost(string, tag = "2")]
        pub(super) operation: String,
        #[prost(message, repeated, tag = "3")]
        pub(super) attributes: Vec<KeyValue>,
        #[prost(message, optional, tag = "4")]
        pub(super) start_min: Option<ProtoTime>,
        #[prost(message, optional, tag = "5")]
        pub(super) start_max: Option<ProtoTime>,
        #[prost(message, optional, tag = "6")]
        pub(super) duration_min: Option<ProtoTime>,
        #[prost(message, optional, tag = "7")]
        pub(super) duration_max: Option<ProtoTime>,
        #[prost(int32, tag = "8")]
        pub(super) depth: i32,
        #[prost(message, optional, tag = "9")]
        pub(super) filter: Option<FilterCall>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct FilterCall {
        #[prost(string, tag = "1")]
        pub(super) op: String,
        #[prost(message, repeated, tag = "2")]
        pub(super) args: Vec<FilterExpression>,
    }

    /// A protobuf `oneof`: exactly one field is set.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct FilterExpression {
        #[prost(message, optional, tag = "1")]
        pub(super) attribute: Option<StringPair>,
        #[prost(message, optional, tag = "2")]
        pub(super) field: Option<StringPair>,
        #[prost(message, optional, tag = "4")]
        pub(super) constant: Option<StringPair>,
        #[prost(message, optional, tag = "6")]
        pub(super) call: Option<FilterCall>,
    }

    /// An attribute or field name with its level, or a constant with its type.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct StringPair {
        #[prost(string, tag = "1")]
        pub(super) first: String,
        #[prost(string, tag = "2")]
        pub(super) second: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct FindTraceIdsResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) ids: Vec<TraceIdWithRange>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetServicesResponse {
        #[prost(string, repeated, tag = "1")]
        pub(super) services: Vec<String>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetOperationsRequest {
        #[prost(string, tag = "1")]
        pub(super) service: String,
        #[prost(string, tag = "2")]
        pub(super) kind: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetOperationsResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) operations: Vec<Operation>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Operation {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, tag = "2")]
        pub(super) kind: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct FindTraceSummariesResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) summaries: Vec<TraceSummary>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TraceSummary {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) id: Vec<u8>,
        #[prost(string, tag = "2")]
        pub(super) root_service: String,
        #[prost(string, tag = "3")]
        pub(super) root_operation: String,
        #[prost(fixed64, tag = "4")]
        pub(super) start_ns: u64,
        #[prost(fixed64, tag = "5")]
        pub(super) end_ns: u64,
        #[prost(int32, tag = "6")]
        pub(super) spans: i32,
        #[prost(int32, tag = "7")]
        pub(super) errors: i32,
        #[prost(int32, tag = "8")]
        pub(super) orphans: i32,
        #[prost(message, repeated, tag = "9")]
        pub(super) services: Vec<ServiceSummary>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct ServiceSummary {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(int32, tag = "2")]
        pub(super) spans: i32,
        #[prost(int32, tag = "3")]
        pub(super) errors: i32,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct GetDependenciesRequest {
        #[prost(message, optional, tag = "1")]
        pub(super) start: Option<ProtoTime>,
        #[prost(message, optional, tag = "2")]
        pub(super) end: Option<ProtoTime>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetDependenciesResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) dependencies: Vec<DependencyLink>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct DependencyLink {
        #[prost(string, tag = "1")]
        pub(super) parent: String,
        #[prost(string, tag = "2")]
        pub(super) child: String,
        #[prost(uint64, tag = "3")]
        pub(super) calls: u64,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct CapabilitiesResponse {
        #[prost(message, optional, tag = "1")]
        pub(super) search: Option<SearchCapabilities>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct SearchCapabilities {
        #[prost(bool, tag = "1")]
        pub(super) without_service_name: bool,
        #[prost(bool, tag = "2")]
        pub(super) same_span_conjunction: bool,
        #[prost(message, optional, tag = "3")]
        pub(super) filter: Option<FilterCapabilities>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct FilterCapabilities {
        #[prost(string, repeated, tag = "1")]
        pub(super) levels: Vec<String>,
        #[prost(string, repeated, tag = "2")]
        pub(super) operators: Vec<String>,
    }
}

use messages::*;

const GET_TRACES_PATH: &str = "/jaeger.storage.v2.TraceReader/GetTraces";
const FIND_TRACES_PATH: &str = "/jaeger.storage.v2.TraceReader/FindTraces";

fn attribute(key: &str, value: &str) -> Result<opentelemetry_proto::tonic::common::v1::KeyValue> {
    Ok(serde_json::from_value(json!({ "key": key, "value": { "stringValue": value } }))?)
}

/// Returns the trace ID and span IDs of a message, which must contain exactly one trace.
fn trace_and_span_ids(message: &TracesData) -> Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let scopes = message.resource_spans.iter().flat_map(|group| &group.scope_spans);
    let spans: Vec<_> = scopes.flat_map(|group| &group.spans).collect();
    let traces: BTreeSet<&[u8]> = spans.iter().map(|span| span.trace_id.as_slice()).collect();
    ensure!(traces.len() == 1, "a message has spans of {} traces", traces.len());
    Ok((spans[0].trace_id.clone(), spans.into_iter().map(|span| span.span_id.clone()).collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_api_serves_jaeger_queries() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let now_ns = now_ns();
    write_test_trace(&tricord.client(), now_ns).await?;
    let grpc = GrpcClient::new(tricord.http(), "default").await?;
    let id = decode_hex(TRACE_ID)?;

    let capabilities: Vec<CapabilitiesResponse> =
        grpc.call("/jaeger.storage.v2.Capabilities/GetCapabilities", EmptyMessage {}).await?;
    let capabilities = capabilities[0].search.clone().context("no search capabilities")?;
    ensure!(capabilities.without_service_name && capabilities.same_span_conjunction, "{capabilities:?}");
    let filter = capabilities.filter.context("no filter capabilities")?;
    let has_all_levels = ["span", "resource", "scope", "event", "link"]
        .iter()
        .all(|level| filter.levels.contains(&(*level).into()));
    ensure!(has_all_levels && filter.operators.contains(&"some".into()), "{filter:?}");
    let services: Vec<GetServicesResponse> =
        grpc.call("/jaeger.storage.v2.TraceReader/GetServices", EmptyMessage {}).await?;
    ensure!(services[0].services == ["shop/cart"], "{services:?}");
    for (kind, expected) in [("", vec!["GET /", "SELECT"]), ("server", vec!["GET /"])] {
        let request = GetOperationsRequest { service: "shop/cart".into(), kind: kind.into() };
        let found: Vec<GetOperationsResponse> =
            grpc.call("/jaeger.storage.v2.TraceReader/GetOperations", request).await?;
        let names: Vec<&str> = found[0].operations.iter().map(|operation| operation.name.as_str()).collect();
        ensure!(names == expected, "{kind}: {found:?}");
        ensure!(found[0].operations[0].kind == "server", "{found:?}");
    }

    // Jaeger's query service sets every time field, and uses zero for an unset duration.
    let query = TraceQuery {
        service: "shop/cart".into(),
        start_min: ProtoTime::from_nanos(now_ns - 1_000_000_000),
        start_max: ProtoTime::from_nanos(now_ns + 1_000_000_000),
        duration_min: ProtoTime::from_nanos(0),
        duration_max: ProtoTime::from_nanos(0),
        depth: 20,
        ..TraceQuery::default()
    };
    for (query, expected_count) in [
        (query.clone(), 1),
        (TraceQuery { service: String::new(), ..query.clone() }, 1),
        (TraceQuery { attributes: vec![attribute("http.status_code", "503")?], ..query.clone() }, 1),
        (TraceQuery { attributes: vec![attribute("http.status_code", "50")?], ..query.clone() }, 0),
        (
            TraceQuery {
                operation: "GET /".into(),
                duration_min: ProtoTime::from_nanos(2_000_000),
                ..query.clone()
            },
            1,
        ),
        (TraceQuery { duration_min: ProtoTime::from_nanos(2_000_001), ..query.clone() }, 0),
        (TraceQuery { duration_max: ProtoTime::from_nanos(1_999_999), ..query.clone() }, 0),
        (TraceQuery { start_min: ProtoTime::from_nanos(now_ns + 1), ..query.clone() }, 0),
        (with_filter(&query, compare("gte", "http.status_code", "500")), 1),
        (with_filter(&query, compare("gt", "http.status_code", "503")), 0),
        (
            with_filter(
                &query,
                and(compare("eq", "retried", "true"), compare("eq", "service.name", "shop/cart")),
            ),
            1,
        ),
        // The two conditions match different spans.
        (with_filter(&query, and(compare("eq", "retried", "true"), error_status_filter())), 0),
        (with_filter(&query, error_status_filter()), 1),
    ] {
        let traces: Vec<TracesData> =
            grpc.call(FIND_TRACES_PATH, FindTracesRequest { query: Some(query.clone()) }).await?;
        ensure!(traces.len() == expected_count, "{query:?}: {traces:?}");
        let ids: Vec<FindTraceIdsResponse> = grpc
            .call(
                "/jaeger.storage.v2.TraceReader/FindTraceIDs",
                FindTracesRequest { query: Some(query.clone()) },
            )
            .await?;
        ensure!(ids.len() == 1 && ids[0].ids.len() == expected_count, "{query:?}: {ids:?}");
        for entry in &ids[0].ids {
            let expected = TraceIdWithRange {
                id: id.clone(),
                start: ProtoTime::from_nanos(now_ns),
                end: ProtoTime::from_nanos(now_ns + 2_000_000),
            };
            ensure!(*entry == expected, "{entry:?}");
        }
    }
    let path = "/jaeger.storage.v2.TraceReader/FindTraceSummaries";
    let found: Vec<FindTraceSummariesResponse> =
        grpc.call(path, FindTracesRequest { query: Some(query.clone()) }).await?;
    let expected = TraceSummary {
        id: id.clone(),
        root_service: "shop/cart".into(),
        root_operation: "GET /".into(),
        start_ns: now_ns,
        end_ns: now_ns + 2_000_000,
        spans: 2,
        errors: 1,
        orphans: 1,
        services: vec![ServiceSummary { name: "shop/cart".into(), spans: 2, errors: 1 }],
    };
    ensure!(found == [FindTraceSummariesResponse { summaries: vec![expected] }], "{found:?}");

    let other_tenant = GrpcClient::new(tricord.http(), "another").await?;
    let other_traces: Vec<TracesData> =
        other_tenant.call(FIND_TRACES_PATH, FindTracesRequest { query: Some(query.clone()) }).await?;
    ensure!(other_traces.is_empty(), "another tenant sees {other_traces:?}");
    let too_deep = FindTracesRequest { query: Some(TraceQuery { depth: 1_000_000, ..query }) };
    let error = grpc
        .call::<_, TracesData>(FIND_TRACES_PATH, too_deep)
        .await
        .err()
        .context("an excessive search depth was accepted")?;
    ensure!(error.code() == Code::InvalidArgument && error.message().contains("search_depth"), "{error:?}");
    Ok(())
}

/// Returns `query` with a structured filter instead of the service name.
fn with_filter(query: &TraceQuery, filter: FilterCall) -> TraceQuery {
    TraceQuery { service: String::new(), filter: Some(filter), ..query.clone() }
}

fn string_pair(first: &str, second: &str) -> Option<StringPair> {
    Some(StringPair { first: first.to_owned(), second: second.to_owned() })
}

fn compare(op: &str, attribute: &str, value: &str) -> FilterCall {
    let attribute = FilterExpression { attribute: string_pair(attribute, ""), ..FilterExpression::default() };
    let constant = FilterExpression { constant: string_pair(value, ""), ..FilterExpression::default() };
    FilterCall { op: op.to_owned(), args: vec![attribute, constant] }
}

fn error_status_filter() -> FilterCall {
    let field = FilterExpression { field: string_pair("status", "span"), ..FilterExpression::default() };
    let constant = FilterExpression { constant: string_pair("error", ""), ..FilterExpression::default() };
    FilterCall { op: "eq".to_owned(), args: vec![field, constant] }
}

fn and(left: FilterCall, right: FilterCall) -> FilterCall {
    let call = |call| FilterExpression { call: Some(call), ..FilterExpression::default() };
    FilterCall { op: "and".to_owned(), args: vec![call(left), call(right)] }
}

fn decode_hex(text: &str) -> Result<Vec<u8>> {
    let byte = |offset: usize| u8::from_str_radix(&text[offset..offset + 2], 16);
    Ok((0..text.len()).step_by(2).map(byte).collect::<Result<_, _>>()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_trace_is_split_into_consecutive_messages() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    // Three traces. The middle one has a root span and 60 children of 100 kB each in another service; the
    // other two have one small span.
    let span = |trace: u8, span: usize, parent: usize, bytes: usize| {
        let start_ns = now_ns - u64::from(trace) * 1_000_000 + span as u64;
        TestSpan::new(trace, span + 1, "call", start_ns, now_ns)
            .with_parent(parent)
            .with_attributes(&[("text", &"x".repeat(bytes))])
    };
    let shop = [span(1, 0, 0, 1), span(2, 0, 0, 1), span(3, 0, 0, 1)];
    let stock: Vec<TestSpan> = (1..=60).map(|index| span(2, index, 1, 100_000)).collect();
    let resources = [
        resource_spans(&[("service.name", "shop")], &shop),
        resource_spans(&[("service.name", "stock")], &stock),
    ];
    client.export_traces(&resources).await?;

    let grpc = GrpcClient::new(tricord.http(), "default").await?;
    let found: Vec<TracesData> = grpc.call(FIND_TRACES_PATH, FindTracesRequest::default()).await?;
    let lookup =
        |id: u8| TraceIdWithRange { id: [[0; 15].as_slice(), &[id]].concat(), start: None, end: None };
    let request = GetTracesRequest { query: vec![lookup(1), lookup(9), lookup(2), lookup(3)] };
    let fetched: Vec<TracesData> = grpc.call(GET_TRACES_PATH, request).await?;
    for messages in [found, fetched] {
        let spans = messages.iter().map(trace_and_span_ids).collect::<Result<Vec<_>>>()?;
        ensure!(spans.iter().all(|(_, spans)| !spans.is_empty()), "a message is empty");
        ensure!(
            messages.iter().all(|message| message.encoded_len() < super::MAX_MESSAGE_BYTES),
            "a message exceeds the size limit"
        );
        let traces: Vec<(u8, usize)> = spans
            .chunk_by(|(trace_id, _), (next_trace_id, _)| trace_id == next_trace_id)
            .map(|run| (run[0].0[15], run.iter().map(|(_, spans)| spans.len()).sum()))
            .collect();
        ensure!(traces == [(1, 1), (2, 61), (3, 1)], "{traces:?}");
        ensure!(messages.len() > 6, "the large trace was split into only {} messages", messages.len() - 2);
    }

    let range = GetDependenciesRequest {
        start: ProtoTime::from_nanos(now_ns - 60_000_000_000),
        end: ProtoTime::from_nanos(now_ns),
    };
    let path = "/jaeger.storage.v2.DependencyReader/GetDependencies";
    let calls: Vec<GetDependenciesResponse> = grpc.call(path, range).await?;
    let expected = DependencyLink { parent: "shop".into(), child: "stock".into(), calls: 60 };
    ensure!(calls[0].dependencies == [expected], "{calls:?}");

    let short_id_request =
        GetTracesRequest { query: vec![TraceIdWithRange { id: vec![1; 8], start: None, end: None }] };
    let error = grpc
        .call::<_, TracesData>(GET_TRACES_PATH, short_id_request)
        .await
        .err()
        .context("an 8-byte trace ID was accepted")?;
    ensure!(error.code() == Code::InvalidArgument && error.message().contains("8 bytes"), "{error:?}");
    Ok(())
}
