//! Tests of `jaeger.storage.v2`, through which a separate Jaeger instance uses Tricord as its storage
//! backend.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::{Value, json};
use tonic::Code;
use tricord_testkit::Single;

use super::{BINARY, Caller};
use crate::traces::apis::{ID, now_ns, write};

/// Client-side definitions of Jaeger's protobuf messages.
mod messages {
    use opentelemetry_proto::tonic::common::v1::KeyValue;
    use prost::Message;

    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Nothing {}

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetTraces {
        #[prost(message, repeated, tag = "1")]
        pub(super) query: Vec<Id>,
    }

    /// A trace ID. Search results also include the trace's time range.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Id {
        #[prost(bytes = "vec", tag = "1")]
        pub(super) id: Vec<u8>,
        #[prost(message, optional, tag = "2")]
        pub(super) start: Option<Time>,
        #[prost(message, optional, tag = "3")]
        pub(super) end: Option<Time>,
    }

    /// A protobuf `Timestamp` or `Duration`. Both have the same fields.
    #[derive(Clone, Copy, PartialEq, Message)]
    pub(super) struct Time {
        #[prost(int64, tag = "1")]
        pub(super) seconds: i64,
        #[prost(int32, tag = "2")]
        pub(super) nanos: i32,
    }

    impl Time {
        pub(super) fn of(nanos: u64) -> Option<Self> {
            let (seconds, nanos) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
            Some(Self { seconds: seconds as i64, nanos: nanos as i32 })
        }
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Find {
        #[prost(message, optional, tag = "1")]
        pub(super) query: Option<Query>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Query {
        #[prost(string, tag = "1")]
        pub(super) service: String,
        #[prost(string, tag = "2")]
        pub(super) operation: String,
        #[prost(message, repeated, tag = "3")]
        pub(super) attributes: Vec<KeyValue>,
        #[prost(message, optional, tag = "4")]
        pub(super) start_min: Option<Time>,
        #[prost(message, optional, tag = "5")]
        pub(super) start_max: Option<Time>,
        #[prost(message, optional, tag = "6")]
        pub(super) duration_min: Option<Time>,
        #[prost(message, optional, tag = "7")]
        pub(super) duration_max: Option<Time>,
        #[prost(int32, tag = "8")]
        pub(super) depth: i32,
        #[prost(message, optional, tag = "9")]
        pub(super) filter: Option<Call>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Call {
        #[prost(string, tag = "1")]
        pub(super) op: String,
        #[prost(message, repeated, tag = "2")]
        pub(super) args: Vec<Expression>,
    }

    /// A protobuf `oneof`: exactly one field is set.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Expression {
        #[prost(message, optional, tag = "1")]
        pub(super) attribute: Option<Words>,
        #[prost(message, optional, tag = "2")]
        pub(super) field: Option<Words>,
        #[prost(message, optional, tag = "4")]
        pub(super) constant: Option<Words>,
        #[prost(message, optional, tag = "6")]
        pub(super) call: Option<Call>,
    }

    /// An attribute or field name with its level, or a constant with its type.
    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Words {
        #[prost(string, tag = "1")]
        pub(super) first: String,
        #[prost(string, tag = "2")]
        pub(super) second: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Ids {
        #[prost(message, repeated, tag = "1")]
        pub(super) ids: Vec<Id>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Services {
        #[prost(string, repeated, tag = "1")]
        pub(super) services: Vec<String>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct GetOperations {
        #[prost(string, tag = "1")]
        pub(super) service: String,
        #[prost(string, tag = "2")]
        pub(super) kind: String,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Operations {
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
    pub(super) struct Summaries {
        #[prost(message, repeated, tag = "1")]
        pub(super) summaries: Vec<Summary>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Summary {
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
    pub(super) struct GetDependencies {
        #[prost(message, optional, tag = "1")]
        pub(super) start: Option<Time>,
        #[prost(message, optional, tag = "2")]
        pub(super) end: Option<Time>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Dependencies {
        #[prost(message, repeated, tag = "1")]
        pub(super) dependencies: Vec<Dependency>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Dependency {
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
        pub(super) search: Option<Capabilities>,
    }

    #[derive(Clone, PartialEq, Message)]
    pub(super) struct Capabilities {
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

const GET: &str = "/jaeger.storage.v2.TraceReader/GetTraces";
const FIND: &str = "/jaeger.storage.v2.TraceReader/FindTraces";

fn attribute(key: &str, value: &str) -> Result<opentelemetry_proto::tonic::common::v1::KeyValue> {
    Ok(serde_json::from_value(json!({ "key": key, "value": { "stringValue": value } }))?)
}

/// Returns the trace ID and span IDs of a message, which must contain exactly one trace.
fn spans(message: &TracesData) -> Result<(Vec<u8>, Vec<Vec<u8>>)> {
    let scopes = message.resource_spans.iter().flat_map(|group| &group.scope_spans);
    let spans: Vec<_> = scopes.flat_map(|group| &group.spans).collect();
    let traces: BTreeSet<&[u8]> = spans.iter().map(|span| span.trace_id.as_slice()).collect();
    ensure!(traces.len() == 1, "a message has spans of {} traces", traces.len());
    Ok((spans[0].trace_id.clone(), spans.into_iter().map(|span| span.span_id.clone()).collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jaeger_finds_what_it_asks_its_storage_for() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let now_ns = now_ns();
    write(&tricord.client(), now_ns).await?;
    let caller = Caller::new(tricord.http(), "default").await?;
    let id = hex(ID)?;

    let able: Vec<CapabilitiesResponse> =
        caller.call("/jaeger.storage.v2.Capabilities/GetCapabilities", Nothing {}).await?;
    let able = able[0].search.clone().context("capabilities")?;
    ensure!(able.without_service_name && able.same_span_conjunction, "{able:?}");
    let filter = able.filter.context("filters")?;
    let all = ["span", "resource", "scope", "event", "link"]
        .iter()
        .all(|level| filter.levels.contains(&(*level).into()));
    ensure!(all && filter.operators.contains(&"some".into()), "{filter:?}");
    let services: Vec<Services> =
        caller.call("/jaeger.storage.v2.TraceReader/GetServices", Nothing {}).await?;
    ensure!(services[0].services == ["shop/cart"], "{services:?}");
    for (kind, expected) in [("", vec!["GET /", "SELECT"]), ("server", vec!["GET /"])] {
        let asked = GetOperations { service: "shop/cart".into(), kind: kind.into() };
        let found: Vec<Operations> =
            caller.call("/jaeger.storage.v2.TraceReader/GetOperations", asked).await?;
        let names: Vec<&str> = found[0].operations.iter().map(|operation| operation.name.as_str()).collect();
        ensure!(names == expected, "{kind}: {found:?}");
        ensure!(found[0].operations[0].kind == "server", "{found:?}");
    }

    // Jaeger's query service sets every time field, and uses zero for an unset duration.
    let query = Query {
        service: "shop/cart".into(),
        start_min: Time::of(now_ns - 1_000_000_000),
        start_max: Time::of(now_ns + 1_000_000_000),
        duration_min: Time::of(0),
        duration_max: Time::of(0),
        depth: 20,
        ..Query::default()
    };
    for (query, found) in [
        (query.clone(), 1),
        (Query { service: String::new(), ..query.clone() }, 1),
        (Query { attributes: vec![attribute("http.status_code", "503")?], ..query.clone() }, 1),
        (Query { attributes: vec![attribute("http.status_code", "50")?], ..query.clone() }, 0),
        (Query { operation: "GET /".into(), duration_min: Time::of(2_000_000), ..query.clone() }, 1),
        (Query { duration_min: Time::of(2_000_001), ..query.clone() }, 0),
        (Query { duration_max: Time::of(1_999_999), ..query.clone() }, 0),
        (Query { start_min: Time::of(now_ns + 1), ..query.clone() }, 0),
        (filtered(&query, compare("gte", "http.status_code", "500")), 1),
        (filtered(&query, compare("gt", "http.status_code", "503")), 0),
        (
            filtered(
                &query,
                both(compare("eq", "retried", "true"), compare("eq", "service.name", "shop/cart")),
            ),
            1,
        ),
        // The two conditions match different spans.
        (filtered(&query, both(compare("eq", "retried", "true"), is_failed())), 0),
        (filtered(&query, is_failed()), 1),
    ] {
        let traces: Vec<TracesData> = caller.call(FIND, Find { query: Some(query.clone()) }).await?;
        ensure!(traces.len() == found, "{query:?}: {traces:?}");
        let ids: Vec<Ids> = caller
            .call("/jaeger.storage.v2.TraceReader/FindTraceIDs", Find { query: Some(query.clone()) })
            .await?;
        ensure!(ids.len() == 1 && ids[0].ids.len() == found, "{query:?}: {ids:?}");
        for one in &ids[0].ids {
            let expected = Id { id: id.clone(), start: Time::of(now_ns), end: Time::of(now_ns + 2_000_000) };
            ensure!(*one == expected, "{one:?}");
        }
    }
    let path = "/jaeger.storage.v2.TraceReader/FindTraceSummaries";
    let found: Vec<Summaries> = caller.call(path, Find { query: Some(query.clone()) }).await?;
    let expected = Summary {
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
    ensure!(found == [Summaries { summaries: vec![expected] }], "{found:?}");

    let stranger = Caller::new(tricord.http(), "another").await?;
    let theirs: Vec<TracesData> = stranger.call(FIND, Find { query: Some(query.clone()) }).await?;
    ensure!(theirs.is_empty(), "another tenant sees {theirs:?}");
    let many = Find { query: Some(Query { depth: 1_000_000, ..query }) };
    let error = caller.call::<_, TracesData>(FIND, many).await.err().context("it is taken")?;
    ensure!(error.code() == Code::InvalidArgument && error.message().contains("search_depth"), "{error:?}");
    Ok(())
}

/// Returns `query` with a structured filter instead of the service name.
fn filtered(query: &Query, filter: Call) -> Query {
    Query { service: String::new(), filter: Some(filter), ..query.clone() }
}

fn words(first: &str, second: &str) -> Option<Words> {
    Some(Words { first: first.to_owned(), second: second.to_owned() })
}

fn compare(op: &str, attribute: &str, value: &str) -> Call {
    let attribute = Expression { attribute: words(attribute, ""), ..Expression::default() };
    let constant = Expression { constant: words(value, ""), ..Expression::default() };
    Call { op: op.to_owned(), args: vec![attribute, constant] }
}

fn is_failed() -> Call {
    let field = Expression { field: words("status", "span"), ..Expression::default() };
    let constant = Expression { constant: words("error", ""), ..Expression::default() };
    Call { op: "eq".to_owned(), args: vec![field, constant] }
}

fn both(one: Call, other: Call) -> Call {
    let call = |call| Expression { call: Some(call), ..Expression::default() };
    Call { op: "and".to_owned(), args: vec![call(one), call(other)] }
}

fn hex(text: &str) -> Result<Vec<u8>> {
    let byte = |at: usize| u8::from_str_radix(&text[at..at + 2], 16);
    Ok((0..text.len()).step_by(2).map(byte).collect::<Result<_, _>>()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn large_traces_come_in_messages_that_follow_each_other() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    // Three traces. The middle one has a root span and 60 children of 100 kB each in another service; the
    // other two have one small span.
    let span = |trace: u8, span: usize, parent: usize, bytes: usize| {
        json!({
            "traceId": format!("{trace:032x}"), "spanId": format!("{:016x}", span + 1), "name": "call",
            "parentSpanId": if parent == 0 { String::new() } else { format!("{parent:016x}") },
            "startTimeUnixNano": (now_ns - u64::from(trace) * 1_000_000 + span as u64).to_string(),
            "endTimeUnixNano": now_ns.to_string(),
            "attributes": [{ "key": "text", "value": { "stringValue": "x".repeat(bytes) } }],
        })
    };
    let group = |service: &str, spans: Vec<Value>| {
        let attributes = json!([{ "key": "service.name", "value": { "stringValue": service } }]);
        json!({ "resource": { "attributes": attributes }, "scopeSpans": [{ "spans": spans }] })
    };
    let shop = vec![span(1, 0, 0, 1), span(2, 0, 0, 1), span(3, 0, 0, 1)];
    let stock = (1..=60).map(|at| span(2, at, 1, 100_000)).collect();
    let body = json!({ "resourceSpans": [group("shop", shop), group("stock", stock)] }).to_string();
    client.post("/v1/traces", &[("Content-Type", "application/json")], body).await?.success()?;

    let caller = Caller::new(tricord.http(), "default").await?;
    let found: Vec<TracesData> = caller.call(FIND, Find::default()).await?;
    let one = |id: u8| Id { id: [[0; 15].as_slice(), &[id]].concat(), start: None, end: None };
    let asked = GetTraces { query: vec![one(1), one(9), one(2), one(3)] };
    let got: Vec<TracesData> = caller.call(GET, asked).await?;
    for messages in [found, got] {
        let spans = messages.iter().map(spans).collect::<Result<Vec<_>>>()?;
        ensure!(spans.iter().all(|(_, spans)| !spans.is_empty()), "a message is empty");
        ensure!(messages.iter().all(|message| message.encoded_len() < super::MAX_MESSAGE_BYTES), "too large");
        let traces: Vec<(u8, usize)> = spans
            .chunk_by(|(one, _), (next, _)| one == next)
            .map(|run| (run[0].0[15], run.iter().map(|(_, spans)| spans.len()).sum()))
            .collect();
        ensure!(traces == [(1, 1), (2, 61), (3, 1)], "{traces:?}");
        ensure!(messages.len() > 6, "the large one came in {} messages", messages.len() - 2);
    }

    let range = GetDependencies { start: Time::of(now_ns - 60_000_000_000), end: Time::of(now_ns) };
    let path = "/jaeger.storage.v2.DependencyReader/GetDependencies";
    let calls: Vec<Dependencies> = caller.call(path, range).await?;
    let expected = Dependency { parent: "shop".into(), child: "stock".into(), calls: 60 };
    ensure!(calls[0].dependencies == [expected], "{calls:?}");

    let short = GetTraces { query: vec![Id { id: vec![1; 8], start: None, end: None }] };
    let error = caller.call::<_, TracesData>(GET, short).await.err().context("it is taken")?;
    ensure!(error.code() == Code::InvalidArgument && error.message().contains("8 bytes"), "{error:?}");
    Ok(())
}
