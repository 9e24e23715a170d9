//! Tests of `tempopb.StreamingQuerier`, which Grafana's Tempo data source uses for streaming searches.

use std::collections::HashMap;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use prost::Message;
use serde_json::{Value, json};
use tonic::Code;
use tricord_testkit::{SingleProcess, SpanKind, TestClient, TestSpan, now_ns};

use super::{BINARY, GrpcClient};
use crate::traces::apis::{TRACE_ID, write_test_trace};

/// Client-side definitions of Tempo's protobuf messages.
mod messages {
    use super::{HashMap, KeyValue, Message};

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct SearchRequest {
        #[prost(uint32, tag = "4")]
        pub(super) limit: u32,
        #[prost(uint32, tag = "5")]
        pub(super) start: u32,
        #[prost(uint32, tag = "6")]
        pub(super) end: u32,
        #[prost(string, tag = "8")]
        pub(super) query: String,
        #[prost(uint32, tag = "9")]
        pub(super) spans_per_set: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct SearchResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) traces: Vec<TraceMetadata>,
        #[prost(message, optional, tag = "2")]
        pub(super) metrics: Option<SearchMetrics>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct SearchMetrics {
        #[prost(uint32, tag = "4")]
        pub(super) completed_jobs: u32,
        #[prost(uint32, tag = "5")]
        pub(super) total_jobs: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TraceMetadata {
        #[prost(string, tag = "1")]
        pub(super) id: String,
        #[prost(string, tag = "2")]
        pub(super) root_service: String,
        #[prost(string, tag = "3")]
        pub(super) root_name: String,
        #[prost(uint64, tag = "4")]
        pub(super) start_ns: u64,
        #[prost(uint32, tag = "5")]
        pub(super) duration_ms: u32,
        #[prost(message, repeated, tag = "7")]
        pub(super) sets: Vec<SpanSet>,
        #[prost(map = "string, message", tag = "8")]
        pub(super) services: HashMap<String, ServiceStats>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct ServiceStats {
        #[prost(uint32, tag = "1")]
        pub(super) spans: u32,
        #[prost(uint32, tag = "2")]
        pub(super) errors: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct SpanSet {
        #[prost(message, repeated, tag = "1")]
        pub(super) spans: Vec<MatchedSpan>,
        #[prost(uint32, tag = "2")]
        pub(super) matched: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct MatchedSpan {
        #[prost(string, tag = "1")]
        pub(super) id: String,
        #[prost(uint64, tag = "4")]
        pub(super) duration_ns: u64,
        #[prost(message, repeated, tag = "5")]
        pub(super) attributes: Vec<KeyValue>,
    }

    /// A request for tag names (`name` is the scope) or for tag values (`name` is the tag).
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TagsRequest {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, tag = "2")]
        pub(super) query: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct NamesResponse {
        #[prost(string, repeated, tag = "1")]
        pub(super) names: Vec<String>,
    }

    /// Tag names, grouped by scope.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct ScopesResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) scopes: Vec<TagScope>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TagScope {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, repeated, tag = "2")]
        pub(super) tags: Vec<String>,
    }

    /// Tag values with their types.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TagValuesResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) values: Vec<TypedValue>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct TypedValue {
        #[prost(string, tag = "1")]
        pub(super) kind: String,
        #[prost(string, tag = "2")]
        pub(super) value: String,
    }

    /// A request for a range query or, without a step, for an instant query.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct MetricsQuery {
        #[prost(string, tag = "1")]
        pub(super) query: String,
        #[prost(uint64, tag = "2")]
        pub(super) start_ns: u64,
        #[prost(uint64, tag = "3")]
        pub(super) end_ns: u64,
        #[prost(uint64, tag = "4")]
        pub(super) step_ns: u64,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct QueryRangeResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) series: Vec<RangeSeries>,
        #[prost(message, optional, tag = "2")]
        pub(super) metrics: Option<SearchMetrics>,
        #[prost(int32, tag = "3")]
        pub(super) status: i32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct RangeSeries {
        #[prost(message, repeated, tag = "1")]
        pub(super) labels: Vec<KeyValue>,
        #[prost(message, repeated, tag = "2")]
        pub(super) samples: Vec<Sample>,
        #[prost(message, repeated, tag = "4")]
        pub(super) exemplars: Vec<Exemplar>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Sample {
        #[prost(double, tag = "1")]
        pub(super) value: f64,
        #[prost(int64, tag = "2")]
        pub(super) timestamp_ms: i64,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Exemplar {
        #[prost(message, repeated, tag = "1")]
        pub(super) labels: Vec<KeyValue>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct QueryInstantResponse {
        #[prost(message, repeated, tag = "1")]
        pub(super) series: Vec<InstantSeries>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct InstantSeries {
        #[prost(message, repeated, tag = "1")]
        pub(super) labels: Vec<KeyValue>,
        #[prost(double, tag = "2")]
        pub(super) value: f64,
    }
}

use messages::{
    MetricsQuery, NamesResponse, QueryInstantResponse, QueryRangeResponse, ScopesResponse, SearchRequest,
    SearchResponse, TagValuesResponse, TagsRequest,
};

const HOUR_NS: u64 = 3_600_000_000_000;

/// Writes one single-span trace for each entry of `hours_ago`.
async fn write_old_traces(client: &TestClient, now_ns: u64, hours_ago: &[u64]) -> Result<()> {
    let span = |hours_ago: &u64| {
        let start_ns = now_ns - hours_ago * HOUR_NS;
        TestSpan::new(hours_ago + 1, 0xaa, "old", start_ns, start_ns + 1).with_kind(SpanKind::Server)
    };
    let spans: Vec<TestSpan> = hours_ago.iter().map(span).collect();
    client.export_spans(&[], &spans).await
}

fn string_attribute<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a str> {
    use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
    let found = attributes.iter().find(|attribute| attribute.key == key)?;
    match found.value.as_ref()?.value.as_ref()? {
        StringValue(text) => Some(text),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn search_streams_traces_as_soon_as_they_are_final() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    write_test_trace(&client, now_ns - 1_000_000_000).await?;
    write_old_traces(&client, now_ns, &[150, 3, 30, 60, 2]).await?;
    let grpc = GrpcClient::new(tricord.http(), "default").await?;
    let now_s = (now_ns / 1_000_000_000) as u32;
    let search_request = |query: &str, limit| SearchRequest {
        query: query.to_owned(),
        limit,
        start: now_s - 7 * 86_400,
        end: now_s + 1,
        spans_per_set: 2,
    };
    let path = "/tempopb.StreamingQuerier/Search";

    let responses: Vec<SearchResponse> = grpc.call(path, search_request("{}", 5)).await?;
    let ids: Vec<String> =
        responses.iter().flat_map(|message| &message.traces).map(|t| t.id.clone()).collect();
    let expected = [TRACE_ID, "3", "4", "1f", "3d"].map(|id| format!("{id:0>32}"));
    ensure!(ids == expected, "expected each trace once, newest first: {ids:?}");
    ensure!(
        responses[0].traces.len() == 1 && responses.len() > 2,
        "the newest trace should be sent before the others: {responses:?}"
    );
    let progress: Vec<_> = responses.iter().filter_map(|message| message.metrics).collect();
    ensure!(progress.len() == responses.len(), "the data source needs metrics in each message");
    ensure!(progress.is_sorted_by_key(|metrics| metrics.completed_jobs), "{progress:?}");
    ensure!(progress.last().is_some_and(|last| last.completed_jobs == last.total_jobs), "{progress:?}");

    let parameters = [("q", "{}"), ("limit", "5"), ("start", &(now_s - 7 * 86_400).to_string())];
    let http = client.get_json("/tempo/api/search", &parameters).await?;
    let http: Vec<&str> =
        http["traces"].as_array().context("traces")?.iter().filter_map(|t| t["traceID"].as_str()).collect();
    ensure!(http == ids, "the HTTP API returned {http:?}");

    let query = "{ span.url != nil } | select(span.url)";
    let responses: Vec<SearchResponse> = grpc.call(path, search_request(query, 0)).await?;
    let found: Vec<_> = responses.iter().flat_map(|message| &message.traces).collect();
    let [trace] = found.as_slice() else { anyhow::bail!("{responses:?}") };
    ensure!(
        (trace.root_service.as_str(), trace.root_name.as_str(), trace.duration_ms)
            == ("shop/cart", "GET /", 2)
            && trace.start_ns == now_ns - 1_000_000_000,
        "{trace:?}"
    );
    let counts = trace.services.get("shop/cart").context("no statistics for the service")?;
    ensure!((counts.spans, counts.errors) == (2, 1), "{counts:?}");
    let [set] = trace.sets.as_slice() else { anyhow::bail!("{trace:?}") };
    let span = set.spans.first().context("the span set is empty")?;
    ensure!(set.matched == 1 && span.id == "eee19b7ec3c1b174" && span.duration_ns == 2_000_000, "{set:?}");
    ensure!(string_attribute(&span.attributes, "url") == Some("/Checkout/Pay"), "{span:?}");

    let empty: Vec<SearchResponse> = grpc.call(path, search_request("{ span.url = \"\" }", 5)).await?;
    ensure!(!empty.is_empty() && empty.iter().all(|message| message.traces.is_empty()), "{empty:?}");
    let other_tenant = GrpcClient::new(tricord.http(), "another").await?;
    let other_responses: Vec<SearchResponse> = other_tenant.call(path, search_request("{}", 5)).await?;
    ensure!(
        other_responses.iter().all(|message| message.traces.is_empty()),
        "another tenant sees {other_responses:?}"
    );

    for (grpc, request, expected_error) in [
        (&grpc, search_request("{ oops", 5), "TraceQL"),
        (&grpc, search_request("{}", 1_000_000), "limit"),
        (&GrpcClient::new(tricord.http(), "no/tenant").await?, search_request("{}", 5), "tenant"),
    ] {
        let error = grpc
            .call::<_, SearchResponse>(path, request)
            .await
            .err()
            .context("an invalid request was accepted")?;
        ensure!(
            error.code() == Code::InvalidArgument && error.message().contains(expected_error),
            "{error:?}"
        );
    }
    let error =
        grpc.call::<_, SearchResponse>("/tempopb.Querier/SearchRecent", search_request("{}", 5)).await;
    ensure!(error.as_ref().is_err_and(|error| error.code() == Code::Unimplemented), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_values_and_metrics_match_http_api() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    write_test_trace(&client, now_ns - 1_000_000_000).await?;
    let grpc = GrpcClient::new(tricord.http(), "default").await?;
    let tags_request =
        |name: &str, query: &str| TagsRequest { name: name.to_owned(), query: query.to_owned() };

    let names: Vec<NamesResponse> =
        grpc.call("/tempopb.StreamingQuerier/SearchTags", tags_request("", "")).await?;
    let http = client.get_json("/tempo/api/search/tags", &[]).await?;
    ensure!(json!(names[0].names) == http["tagNames"] && names.len() == 1, "{names:?} and {http}");
    let scopes: Vec<ScopesResponse> =
        grpc.call("/tempopb.StreamingQuerier/SearchTagsV2", tags_request("resource", "")).await?;
    let scope = scopes[0].scopes.first().context("no scope")?;
    ensure!(scope.name == "resource" && scope.tags.iter().any(|tag| tag == "service.name"), "{scopes:?}");

    let path = "/tempopb.StreamingQuerier/SearchTagValues";
    let values: Vec<NamesResponse> = grpc.call(path, tags_request("service.name", "")).await?;
    ensure!(values[0].names == ["shop/cart"], "{values:?}");
    let path = "/tempopb.StreamingQuerier/SearchTagValuesV2";
    for (query, expected) in [("", vec![("int", "503")]), ("{ name = \"SELECT\" }", vec![])] {
        let values: Vec<TagValuesResponse> =
            grpc.call(path, tags_request("span.http.status_code", query)).await?;
        let values: Vec<_> =
            values[0].values.iter().map(|typed| (typed.kind.as_str(), typed.value.as_str())).collect();
        ensure!(values == expected, "{query}: {values:?}");
    }

    let (start_ns, end_ns) = (now_ns - 600_000_000_000, now_ns);
    let metrics_request =
        |query: &str, step_ns| MetricsQuery { query: query.to_owned(), start_ns, end_ns, step_ns };
    let query = "{} | count_over_time() by (span:status)";
    let responses: Vec<QueryRangeResponse> = grpc
        .call("/tempopb.StreamingQuerier/MetricsQueryRange", metrics_request(query, 60_000_000_000))
        .await?;
    let last = responses.last().context("no response message")?;
    ensure!(last.metrics.is_some() && last.status == 0 && last.series.len() == 2, "{last:?}");
    let (start, end) = (start_ns.to_string(), end_ns.to_string());
    let range = [("q", query), ("start", &start), ("end", &end), ("step", "60s")];
    let http = client.get_json("/tempo/api/metrics/query_range", &range).await?;
    for (index, series) in last.series.iter().enumerate() {
        let samples = series
            .samples
            .iter()
            .map(|sample| json!({ "timestampMs": sample.timestamp_ms.to_string(), "value": sample.value }));
        let samples: Vec<Value> = samples.collect();
        ensure!(json!(samples) == http["series"][index]["samples"], "{series:?} and {http}");
        ensure!(json!(series.labels) == http["series"][index]["labels"], "{series:?} and {http}");
    }
    // The data source does not specify the number of exemplars. The server returns one per trace.
    let exemplars: Vec<_> = last.series.iter().flat_map(|series| &series.exemplars).collect();
    let [exemplar] = exemplars.as_slice() else { anyhow::bail!("{last:?}") };
    ensure!(string_attribute(&exemplar.labels, "trace:id") == Some(TRACE_ID), "{exemplar:?}");
    let responses: Vec<QueryInstantResponse> =
        grpc.call("/tempopb.StreamingQuerier/MetricsQueryInstant", metrics_request(query, 0)).await?;
    let values: Vec<f64> = responses[0].series.iter().map(|series| series.value).collect();
    ensure!(responses.len() == 1 && values == [1.0, 1.0], "{responses:?}");
    ensure!(!responses[0].series[0].labels.is_empty(), "{responses:?}");
    let non_metrics_query = metrics_request("{}", 0);
    let error = grpc
        .call::<_, QueryRangeResponse>("/tempopb.StreamingQuerier/MetricsQueryRange", non_metrics_query)
        .await;
    ensure!(error.as_ref().is_err_and(|error| error.code() == Code::InvalidArgument), "{error:?}");
    Ok(())
}
