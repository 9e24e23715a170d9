//! Tests of `tempopb.StreamingQuerier`, which Grafana's Tempo data source uses for streaming searches.

use std::collections::HashMap;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use prost::Message;
use serde_json::{Value, json};
use tonic::Code;
use tricord_testkit::{Client, Single};

use super::{BINARY, Caller};
use crate::traces::apis::{ID, now_ns, write};

/// Client-side definitions of Tempo's protobuf messages.
mod messages {
    use super::{HashMap, KeyValue, Message};

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Search {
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
    pub(super) struct Found {
        #[prost(message, repeated, tag = "1")]
        pub(super) traces: Vec<Trace>,
        #[prost(message, optional, tag = "2")]
        pub(super) metrics: Option<Metrics>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Metrics {
        #[prost(uint32, tag = "4")]
        pub(super) completed_jobs: u32,
        #[prost(uint32, tag = "5")]
        pub(super) total_jobs: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Trace {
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
        pub(super) sets: Vec<Set>,
        #[prost(map = "string, message", tag = "8")]
        pub(super) services: HashMap<String, Counts>,
    }

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Counts {
        #[prost(uint32, tag = "1")]
        pub(super) spans: u32,
        #[prost(uint32, tag = "2")]
        pub(super) errors: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Set {
        #[prost(message, repeated, tag = "1")]
        pub(super) spans: Vec<Span>,
        #[prost(uint32, tag = "2")]
        pub(super) matched: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Span {
        #[prost(string, tag = "1")]
        pub(super) id: String,
        #[prost(uint64, tag = "4")]
        pub(super) duration_ns: u64,
        #[prost(message, repeated, tag = "5")]
        pub(super) attributes: Vec<KeyValue>,
    }

    /// A request for tag names (`name` is the scope) or for tag values (`name` is the tag).
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct List {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, tag = "2")]
        pub(super) query: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Names {
        #[prost(string, repeated, tag = "1")]
        pub(super) names: Vec<String>,
    }

    /// Tag names, grouped by scope.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Scopes {
        #[prost(message, repeated, tag = "1")]
        pub(super) scopes: Vec<Scope>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Scope {
        #[prost(string, tag = "1")]
        pub(super) name: String,
        #[prost(string, repeated, tag = "2")]
        pub(super) tags: Vec<String>,
    }

    /// Tag values with their types.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Values {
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
    pub(super) struct Range {
        #[prost(message, repeated, tag = "1")]
        pub(super) series: Vec<Series>,
        #[prost(message, optional, tag = "2")]
        pub(super) metrics: Option<Metrics>,
        #[prost(int32, tag = "3")]
        pub(super) status: i32,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Series {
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
    pub(super) struct Instant {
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

use messages::{Found, Instant, List, MetricsQuery, Names, Range, Scopes, Search, Values};

const HOUR_NS: u64 = 3_600_000_000_000;

/// Writes one single-span trace for each entry of `hours_ago`.
async fn write_older(client: &Client, now_ns: u64, hours: &[u64]) -> Result<()> {
    let span = |hours: &u64| {
        let start_ns = now_ns - hours * HOUR_NS;
        json!({
            "traceId": format!("{:032x}", hours + 1), "spanId": "00000000000000aa", "name": "old", "kind": 2,
            "startTimeUnixNano": start_ns.to_string(), "endTimeUnixNano": (start_ns + 1).to_string(),
        })
    };
    let spans: Vec<Value> = hours.iter().map(span).collect();
    let body = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string();
    client.post("/v1/traces", &[("Content-Type", "application/json")], body).await?.success()?;
    Ok(())
}

fn text<'a>(attributes: &'a [KeyValue], key: &str) -> Option<&'a str> {
    use opentelemetry_proto::tonic::common::v1::any_value::Value::StringValue;
    let found = attributes.iter().find(|attribute| attribute.key == key)?;
    match found.value.as_ref()?.value.as_ref()? {
        StringValue(text) => Some(text),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_tell_traces_as_soon_as_they_are_final() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    write(&client, now_ns - 1_000_000_000).await?;
    write_older(&client, now_ns, &[150, 3, 30, 60, 2]).await?;
    let caller = Caller::new(tricord.http(), "default").await?;
    let now_s = (now_ns / 1_000_000_000) as u32;
    let ask = |query: &str, limit| Search {
        query: query.to_owned(),
        limit,
        start: now_s - 7 * 86_400,
        end: now_s + 1,
        spans_per_set: 2,
    };
    let path = "/tempopb.StreamingQuerier/Search";

    let answer: Vec<Found> = caller.call(path, ask("{}", 5)).await?;
    let ids: Vec<String> = answer.iter().flat_map(|message| &message.traces).map(|t| t.id.clone()).collect();
    let expected = [ID, "3", "4", "1f", "3d"].map(|id| format!("{id:0>32}"));
    ensure!(ids == expected, "the newest first, each once: {ids:?}");
    ensure!(
        answer[0].traces.len() == 1 && answer.len() > 2,
        "the newest is told before the others: {answer:?}"
    );
    let progress: Vec<_> = answer.iter().filter_map(|message| message.metrics).collect();
    ensure!(progress.len() == answer.len(), "the data source needs metrics in each message");
    ensure!(progress.is_sorted_by_key(|metrics| metrics.completed_jobs), "{progress:?}");
    ensure!(progress.last().is_some_and(|last| last.completed_jobs == last.total_jobs), "{progress:?}");

    let parameters = [("q", "{}"), ("limit", "5"), ("start", &(now_s - 7 * 86_400).to_string())];
    let http = client.get("/tempo/api/search", &parameters).await?.success()?.json()?;
    let http: Vec<&str> =
        http["traces"].as_array().context("traces")?.iter().filter_map(|t| t["traceID"].as_str()).collect();
    ensure!(http == ids, "HTTP answers {http:?}");

    let query = "{ span.url != nil } | select(span.url)";
    let answer: Vec<Found> = caller.call(path, ask(query, 0)).await?;
    let found: Vec<_> = answer.iter().flat_map(|message| &message.traces).collect();
    let [trace] = found.as_slice() else { anyhow::bail!("{answer:?}") };
    ensure!(
        (trace.root_service.as_str(), trace.root_name.as_str(), trace.duration_ms)
            == ("shop/cart", "GET /", 2)
            && trace.start_ns == now_ns - 1_000_000_000,
        "{trace:?}"
    );
    let counts = trace.services.get("shop/cart").context("its service")?;
    ensure!((counts.spans, counts.errors) == (2, 1), "{counts:?}");
    let [set] = trace.sets.as_slice() else { anyhow::bail!("{trace:?}") };
    let span = set.spans.first().context("its span")?;
    ensure!(set.matched == 1 && span.id == "eee19b7ec3c1b174" && span.duration_ns == 2_000_000, "{set:?}");
    ensure!(text(&span.attributes, "url") == Some("/Checkout/Pay"), "{span:?}");

    let none: Vec<Found> = caller.call(path, ask("{ span.url = \"\" }", 5)).await?;
    ensure!(!none.is_empty() && none.iter().all(|message| message.traces.is_empty()), "{none:?}");
    let stranger = Caller::new(tricord.http(), "another").await?;
    let theirs: Vec<Found> = stranger.call(path, ask("{}", 5)).await?;
    ensure!(theirs.iter().all(|message| message.traces.is_empty()), "another tenant sees {theirs:?}");

    for (caller, asked, says) in [
        (&caller, ask("{ oops", 5), "TraceQL"),
        (&caller, ask("{}", 1_000_000), "limit"),
        (&Caller::new(tricord.http(), "no/tenant").await?, ask("{}", 5), "tenant"),
    ] {
        let error = caller.call::<_, Found>(path, asked).await.err().context("it is taken")?;
        ensure!(error.code() == Code::InvalidArgument && error.message().contains(says), "{error:?}");
    }
    let error = caller.call::<_, Found>("/tempopb.Querier/SearchRecent", ask("{}", 5)).await;
    ensure!(error.as_ref().is_err_and(|error| error.code() == Code::Unimplemented), "{error:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_values_and_series_are_those_of_http() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    write(&client, now_ns - 1_000_000_000).await?;
    let caller = Caller::new(tricord.http(), "default").await?;
    let list = |name: &str, query: &str| List { name: name.to_owned(), query: query.to_owned() };

    let names: Vec<Names> = caller.call("/tempopb.StreamingQuerier/SearchTags", list("", "")).await?;
    let http = client.get("/tempo/api/search/tags", &[]).await?.success()?.json()?;
    ensure!(json!(names[0].names) == http["tagNames"] && names.len() == 1, "{names:?} and {http}");
    let scopes: Vec<Scopes> =
        caller.call("/tempopb.StreamingQuerier/SearchTagsV2", list("resource", "")).await?;
    let scope = scopes[0].scopes.first().context("a scope")?;
    ensure!(scope.name == "resource" && scope.tags.iter().any(|tag| tag == "service.name"), "{scopes:?}");

    let path = "/tempopb.StreamingQuerier/SearchTagValues";
    let values: Vec<Names> = caller.call(path, list("service.name", "")).await?;
    ensure!(values[0].names == ["shop/cart"], "{values:?}");
    let path = "/tempopb.StreamingQuerier/SearchTagValuesV2";
    for (query, found) in [("", vec![("int", "503")]), ("{ name = \"SELECT\" }", vec![])] {
        let values: Vec<Values> = caller.call(path, list("span.http.status_code", query)).await?;
        let values: Vec<_> =
            values[0].values.iter().map(|of| (of.kind.as_str(), of.value.as_str())).collect();
        ensure!(values == found, "{query}: {values:?}");
    }

    let (start_ns, end_ns) = (now_ns - 600_000_000_000, now_ns);
    let ask = |query: &str, step_ns| MetricsQuery { query: query.to_owned(), start_ns, end_ns, step_ns };
    let query = "{} | count_over_time() by (span:status)";
    let answer: Vec<Range> =
        caller.call("/tempopb.StreamingQuerier/MetricsQueryRange", ask(query, 60_000_000_000)).await?;
    let last = answer.last().context("a message")?;
    ensure!(last.metrics.is_some() && last.status == 0 && last.series.len() == 2, "{last:?}");
    let (start, end) = (start_ns.to_string(), end_ns.to_string());
    let range = [("q", query), ("start", &start), ("end", &end), ("step", "60s")];
    let http = client.get("/tempo/api/metrics/query_range", &range).await?.success()?.json()?;
    for (place, series) in last.series.iter().enumerate() {
        let samples = series
            .samples
            .iter()
            .map(|sample| json!({ "timestampMs": sample.timestamp_ms.to_string(), "value": sample.value }));
        let samples: Vec<Value> = samples.collect();
        ensure!(json!(samples) == http["series"][place]["samples"], "{series:?} and {http}");
        ensure!(json!(series.labels) == http["series"][place]["labels"], "{series:?} and {http}");
    }
    // The data source does not specify the number of exemplars. The server returns one per trace.
    let exemplars: Vec<_> = last.series.iter().flat_map(|series| &series.exemplars).collect();
    let [exemplar] = exemplars.as_slice() else { anyhow::bail!("{last:?}") };
    ensure!(text(&exemplar.labels, "trace:id") == Some(ID), "{exemplar:?}");
    let answer: Vec<Instant> =
        caller.call("/tempopb.StreamingQuerier/MetricsQueryInstant", ask(query, 0)).await?;
    let values: Vec<f64> = answer[0].series.iter().map(|series| series.value).collect();
    ensure!(answer.len() == 1 && values == [1.0, 1.0], "{answer:?}");
    ensure!(!answer[0].series[0].labels.is_empty(), "{answer:?}");
    let spans = ask("{}", 0);
    let error = caller.call::<_, Range>("/tempopb.StreamingQuerier/MetricsQueryRange", spans).await;
    ensure!(error.as_ref().is_err_and(|error| error.code() == Code::InvalidArgument), "{error:?}");
    Ok(())
}
