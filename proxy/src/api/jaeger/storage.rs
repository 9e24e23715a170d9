//! Version 2 of Jaeger's remote storage gRPC API. A separate Jaeger server reads traces through this API and
//! writes them over OTLP. Queries behave as in the JSON API.

use std::collections::{BTreeMap, HashSet};

use futures::{StreamExt, TryStreamExt};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use prost::Message;
use prost_types::{Duration, Timestamp};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};
use tricord_fragment::trace::TraceSummary;
use tricord_model::{SpanRecord, TraceId};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::scatter::MissingShard;
use tricord_proxy_engine::traceql::Search;

use super::conditions::{MAX_CONCURRENT_LOADS, MAX_TRACES, Wanted, all_of, filtered, limit};
use super::pb::capabilities_server::{Capabilities, CapabilitiesServer};
use super::pb::dependency_reader_server::{DependencyReader, DependencyReaderServer};
use super::pb::trace_reader_server::{TraceReader, TraceReaderServer};
use super::search::calls;
use super::service_name::{root_service, service_names, shown_service};
use super::v3::operations_of;
use super::{filter, pb};
use crate::api::context::RequestContext;
use crate::api::grpc::{self, MESSAGE_BYTES, Messages, Outbox, parts};
use crate::state::Proxy;
use crate::stored_spans::grouped;

/// Returns the routes of the gRPC services.
pub(in crate::api) fn routes(proxy: &Proxy) -> axum::Router {
    let storage = Storage(proxy.clone());
    let (gzip, zstd) = (CompressionEncoding::Gzip, CompressionEncoding::Zstd);
    let traces = TraceReaderServer::new(storage.clone()).accept_compressed(gzip).accept_compressed(zstd);
    let calls = DependencyReaderServer::new(storage.clone()).accept_compressed(gzip).accept_compressed(zstd);
    let abilities = CapabilitiesServer::new(storage).accept_compressed(gzip).accept_compressed(zstd);
    grpc::route(traces).merge(grpc::route(calls)).merge(grpc::route(abilities))
}

#[derive(Clone)]
struct Storage(Proxy);

/// Returns the context from the request's metadata. It has no parameters, because the query is in the
/// message.
fn context<T>(request: &Request<T>) -> Result<RequestContext, Status> {
    RequestContext::of_grpc(request.metadata(), [])
}

/// Converts a timestamp to Unix nanoseconds. A time before 1970, such as Go's zero time, means unset.
fn nanos(time: Option<Timestamp>) -> u64 {
    let time = time.unwrap_or_default();
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(u64::try_from(time.nanos).unwrap_or(0))
}

fn timestamp(nanos: u64) -> Option<Timestamp> {
    let (seconds, nanos) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
    Some(Timestamp { seconds: seconds as i64, nanos: nanos as i32 })
}

/// Converts a duration limit to nanoseconds. Returns `None` if it is not positive, which means no limit.
fn duration(duration: Option<Duration>) -> Option<i64> {
    let Duration { seconds, nanos } = duration?;
    let nanos = seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(nanos));
    (nanos > 0).then_some(nanos)
}

/// Converts attribute values to strings, which a search compares with stored values of any type.
fn attributes(given: Vec<KeyValue>) -> Result<BTreeMap<String, String>, Error> {
    let text = |attribute: KeyValue| {
        let text = match attribute.value.and_then(|value| value.value) {
            None => String::new(),
            Some(Any::StringValue(text)) => text,
            Some(Any::BoolValue(truth)) => truth.to_string(),
            Some(Any::IntValue(number)) => number.to_string(),
            // `Debug` keeps the decimal point (`2.0`), which is how stored floats are formatted.
            Some(Any::DoubleValue(number)) => format!("{number:?}"),
            Some(_) => {
                let why = format!("{:?} is a list, a map or bytes: give it as text", attribute.key);
                return Err(Error::parameter("attributes", why));
            }
        };
        Ok((attribute.key, text))
    };
    given.into_iter().map(text).collect()
}

fn search(request: pb::FindRequest) -> Result<Search, Error> {
    let query = request.query.unwrap_or_default();
    let range = (nanos(query.start_time_min), nanos(query.start_time_max));
    if range.1 > 0 && range.0 > range.1 {
        return Err(Error::parameter("start_time_max", "it must not be before start_time_min"));
    }
    let wanted = Wanted {
        service: &query.service_name,
        operation: &query.operation_name,
        tags: attributes(query.attributes)?,
        min_duration: duration(query.duration_min),
        max_duration: duration(query.duration_max),
    };
    let limit = limit("search_depth", u64::try_from(query.search_depth).unwrap_or(0))?;
    match &query.filter {
        Some(filter) => filtered(filter, &wanted, range, limit),
        None => Ok(Search::Older(all_of(wanted.conditions()?, range, limit))),
    }
}

fn trace_ids(request: pb::GetTracesRequest) -> Result<Vec<TraceId>, Error> {
    if request.query.len() as u64 > MAX_TRACES {
        return Err(Error::parameter("query", format!("at most {MAX_TRACES} traces are allowed")));
    }
    let id = |of: pb::TraceParameters| match <[u8; 16]>::try_from(&*of.trace_id) {
        Ok(id) => Ok(TraceId(id)),
        Err(_) => Err(Error::parameter("trace_id", format!("it has {} bytes, not 16", of.trace_id.len()))),
    };
    request.query.into_iter().map(id).collect()
}

/// Sends the traces in the order of `ids`. They are loaded in batches, so memory use does not grow with the
/// number of IDs.
async fn send_traces(
    proxy: &Proxy,
    context: &RequestContext,
    ids: &[TraceId],
    outbox: &Outbox<pb::TracesData>,
) -> Result<Vec<MissingShard>, Error> {
    let mut missing = Vec::new();
    for ids in ids.chunks(MAX_CONCURRENT_LOADS) {
        let queries = proxy.span_queries(context).await?;
        let loads = futures::stream::iter(ids.iter().copied().map(|id| queries.trace_with_memory(id)));
        let loaded: Vec<_> = loads.buffered(MAX_CONCURRENT_LOADS).try_collect().await?;
        missing = queries.missing_shards(missing);
        outbox.leave_out(queries.left_out());
        // Release the query permit, so that a slow client does not block other queries.
        drop(queries);
        for (trace, _memory) in loaded {
            for part in cut(&trace.spans) {
                outbox.send(traces_data(part)).await?;
            }
        }
    }
    Ok(missing)
}

/// Splits the spans of a trace into batches that each fit in a message. An oversized span gets its own
/// message, which clients with a higher size limit can still read.
fn cut(spans: &[SpanRecord]) -> Vec<&[SpanRecord]> {
    let (mut parts, mut begin, mut size) = (Vec::new(), 0, 0);
    let mut contexts = HashSet::new();
    for (at, record) in spans.iter().enumerate() {
        // Each resource and scope is encoded once per message. The constants allow for protobuf framing.
        let context = (&record.resource, &record.scope);
        let context_size = record.resource.len() + record.scope.len() + 256;
        let more = record.span.len() + 8 + if contexts.contains(&context) { 0 } else { context_size };
        if at > begin && size + more > MESSAGE_BYTES {
            parts.push(&spans[begin..at]);
            (begin, size) = (at, 0);
            contexts.clear();
        }
        size += record.span.len() + 8 + if contexts.insert(context) { context_size } else { 0 };
    }
    if begin < spans.len() {
        parts.push(&spans[begin..]);
    }
    parts
}

/// Groups spans by resource and scope, as in OTLP, without decoding them.
fn traces_data(spans: &[SpanRecord]) -> pb::TracesData {
    let resource_spans = grouped(spans).into_iter().map(|group| {
        let scope_spans = group.scopes.into_iter().map(|group| pb::ScopeSpans {
            scope: group.scope,
            spans: group.spans,
            schema_url: group.schema_url,
        });
        let scope_spans = scope_spans.collect();
        pb::ResourceSpans { resource: group.resource, scope_spans, schema_url: group.schema_url }
    });
    pb::TracesData { resource_spans: resource_spans.collect() }
}

fn summary(trace: TraceSummary) -> pb::TraceSummary {
    let count = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    let services = trace.services.iter().map(|(name, spans, errors)| pb::ServiceSummary {
        name: shown_service(name).to_owned(),
        span_count: count(*spans),
        error_span_count: count(*errors),
    });
    pb::TraceSummary {
        trace_id: trace.trace_id.to_vec().into(),
        min_start_time_unix_nano: trace.start_ns,
        max_end_time_unix_nano: trace.start_ns.saturating_add(trace.duration_ns),
        span_count: count(trace.spans),
        error_span_count: count(trace.errors),
        orphan_span_count: count(trace.orphans),
        services: services.collect(),
        root_service_name: root_service(&trace).to_owned(),
        root_operation_name: trace.root_name,
    }
}

#[tonic::async_trait]
impl TraceReader for Storage {
    type GetTracesStream = Messages<pb::TracesData>;
    type FindTracesStream = Messages<pb::TracesData>;
    type FindTraceSummariesStream = Messages<pb::FindTraceSummariesResponse>;

    async fn get_traces(
        &self,
        request: Request<pb::GetTracesRequest>,
    ) -> Result<Response<Self::GetTracesStream>, Status> {
        let (context, proxy) = (context(&request)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let ids = trace_ids(request.into_inner())?;
            send_traces(&proxy, &context, &ids, &outbox).await
        }))
    }

    async fn find_traces(
        &self,
        request: Request<pb::FindRequest>,
    ) -> Result<Response<Self::FindTracesStream>, Status> {
        let (context, proxy) = (context(&request)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let search = search(request.into_inner())?;
            let found = search.run(&proxy.span_queries(&context).await?).await?;
            let ids: Vec<TraceId> = found.items.iter().map(|trace| TraceId(trace.trace_id)).collect();
            let mut missing = send_traces(&proxy, &context, &ids, &outbox).await?;
            missing.extend(found.missing);
            Ok(missing)
        }))
    }

    async fn get_services(
        &self,
        request: Request<pb::GetServicesRequest>,
    ) -> Result<Response<pb::GetServicesResponse>, Status> {
        let context = context(&request)?;
        let services = async {
            let found = self.0.span_queries(&context).await?.services().await?;
            let services = service_names(&found.items).into_iter().map(str::to_owned).collect();
            Ok((pb::GetServicesResponse { services }, found.missing))
        };
        grpc::answer_once(&self.0, services).await
    }

    async fn get_operations(
        &self,
        request: Request<pb::GetOperationsRequest>,
    ) -> Result<Response<pb::GetOperationsResponse>, Status> {
        let (context, asked) = (context(&request)?, request.get_ref());
        let operations = async {
            let found = operations_of(&self.0, &context, &asked.service, (&asked.span_kind, "")).await?;
            let operations =
                found.items.into_iter().map(|(name, span_kind)| pb::Operation { name, span_kind });
            Ok((pb::GetOperationsResponse { operations: operations.collect() }, found.missing))
        };
        grpc::answer_once(&self.0, operations).await
    }

    async fn find_trace_i_ds(
        &self,
        request: Request<pb::FindRequest>,
    ) -> Result<Response<pb::FindTraceIdsResponse>, Status> {
        let context = context(&request)?;
        let ids = async {
            let search = search(request.into_inner())?;
            let found = search.run(&self.0.span_queries(&context).await?).await?;
            let trace_ids = found.items.iter().map(|trace| pb::FoundTraceId {
                trace_id: trace.trace_id.to_vec().into(),
                start: timestamp(trace.start_ns),
                end: timestamp(trace.start_ns.saturating_add(trace.duration_ns)),
            });
            Ok((pb::FindTraceIdsResponse { trace_ids: trace_ids.collect() }, found.missing))
        };
        grpc::answer_once(&self.0, ids).await
    }

    async fn find_trace_summaries(
        &self,
        request: Request<pb::FindRequest>,
    ) -> Result<Response<Self::FindTraceSummariesStream>, Status> {
        let (context, proxy) = (context(&request)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let search = search(request.into_inner())?;
            let found = search.run(&proxy.span_queries(&context).await?).await?;
            for summaries in parts(found.items.into_iter().map(summary), Message::encoded_len) {
                outbox.send(pb::FindTraceSummariesResponse { summaries }).await?;
            }
            Ok(found.missing)
        }))
    }
}

#[tonic::async_trait]
impl DependencyReader for Storage {
    async fn get_dependencies(
        &self,
        request: Request<pb::GetDependenciesRequest>,
    ) -> Result<Response<pb::GetDependenciesResponse>, Status> {
        let (context, asked) = (context(&request)?, request.get_ref());
        let dependencies = async {
            let queries = self.0.span_queries(&context).await?;
            let calls = calls(&queries, (nanos(asked.start_time), nanos(asked.end_time))).await?;
            let dependencies = calls.items.into_iter().map(|((parent, child), call_count)| pb::Dependency {
                parent,
                child,
                call_count,
            });
            Ok((pb::GetDependenciesResponse { dependencies: dependencies.collect() }, calls.missing))
        };
        grpc::answer_once(&self.0, dependencies).await
    }
}

#[tonic::async_trait]
impl Capabilities for Storage {
    async fn get_capabilities(
        &self,
        _: Request<pb::GetCapabilitiesRequest>,
    ) -> Result<Response<pb::GetCapabilitiesResponse>, Status> {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        let filter = pb::FilterCapabilities {
            levels: words(&filter::LEVELS.map(|(level, _)| level)),
            operators: words(&filter::OPERATORS),
        };
        let search = pb::SearchCapabilities {
            without_service_name: true,
            same_span_conjunction: true,
            filter: Some(filter),
        };
        Ok(Response::new(pb::GetCapabilitiesResponse { search: Some(search) }))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue};
    use opentelemetry_proto::tonic::trace::v1::TracesData;
    use tricord_fragment::trace::{Comparison, Field, SearchQuery};

    use super::*;
    use crate::http_status::HttpStatus;
    use crate::stored_spans::resource_spans;

    fn record(id: u16, bytes: usize, resource: &'static [u8]) -> SpanRecord {
        let span = opentelemetry_proto::tonic::trace::v1::Span {
            span_id: [[0; 6].as_slice(), &id.to_be_bytes()].concat(),
            name: "x".repeat(bytes),
            ..Default::default()
        };
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: [id as u8; 8],
            start_ns: u64::from(id),
            end_ns: 0,
            resource: Bytes::from_static(resource),
            resource_schema_url: "https://a".into(),
            scope: Bytes::new(),
            scope_schema_url: String::new(),
            span: span.encode_to_vec().into(),
        }
    }

    #[test]
    fn a_large_trace_is_cut_and_its_messages_are_those_of_otlp() {
        let sizes = [10, 600_000, 600_000, 10, 5_000_000, 10, 10];
        let resources: [&[u8]; 2] = [b"", b"\x10\x07"];
        let records: Vec<SpanRecord> = sizes
            .iter()
            .enumerate()
            .map(|(at, bytes)| record(at as u16 + 1, *bytes, resources[at % 2]))
            .collect();
        let parts = cut(&records);
        assert_eq!(parts.iter().map(|part| part.len()).collect::<Vec<_>>(), [2, 2, 1, 2]);
        for part in parts {
            let message = TracesData::decode(traces_data(part).encode_to_vec().as_slice()).unwrap();
            let mut expected = resource_spans(part).unwrap();
            // Empty resources and scopes are not encoded.
            for group in &mut expected {
                group.resource = group.resource.take().filter(|resource| *resource != Default::default());
                group.scope_spans.iter_mut().for_each(|group| group.scope = None);
            }
            assert_eq!(message.resource_spans, expected);
        }
        assert!(cut(&[]).is_empty());
        let many: Vec<SpanRecord> = (1..=9999).map(|id| record(id, 1000, resources[0])).collect();
        let parts = cut(&many);
        assert!((9..14).contains(&parts.len()), "{} parts", parts.len());
        assert!(parts.iter().all(|part| traces_data(part).encoded_len() <= MESSAGE_BYTES));
    }

    fn older(search: Search) -> SearchQuery {
        match search {
            Search::Older(query) => query,
            Search::Traceql(query) => panic!("{query:?}"),
        }
    }

    fn ask(query: pb::TraceQuery) -> Result<SearchQuery, Error> {
        search(pb::FindRequest { query: Some(query) }).map(older)
    }

    #[test]
    fn queries_are_read_as_those_of_the_json_api() {
        let attribute = |key: &str, value| KeyValue {
            key: key.into(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        };
        let query = pb::TraceQuery {
            service_name: "shop".into(),
            attributes: vec![attribute("a", Any::IntValue(5)), attribute("b", Any::DoubleValue(2.0))],
            start_time_min: Some(Timestamp { seconds: -62_135_596_800, nanos: 0 }),
            start_time_max: timestamp(5_000_000_007),
            duration_min: Some(Duration { seconds: 1, nanos: 5 }),
            duration_max: Some(Duration::default()),
            search_depth: 7,
            ..pb::TraceQuery::default()
        };
        let found = ask(query.clone()).unwrap();
        assert_eq!((found.start_ns, found.end_ns, found.limit), (0, 5_000_000_007, 7));
        let shown: Vec<String> =
            found.conditions.iter().map(|c| format!("{:?} {:?} {:?}", c.field, c.op, c.value)).collect();
        let expected = [
            r#"Resource("service.name") Equal Text("shop")"#,
            r#"Anywhere("a") Equal Text("5")"#,
            r#"Anywhere("b") Equal Text("2.0")"#,
            "Duration GreaterOrEqual Int(1000000005)",
        ];
        assert_eq!(shown, expected);
        let nameless =
            ask(pb::TraceQuery { service_name: crate::api::traces::NO_SERVICE.into(), ..Default::default() });
        let condition = &nameless.unwrap().conditions[0];
        assert_eq!(
            (&condition.field, condition.op),
            (&Field::Resource("service.name".into()), Comparison::NotExists)
        );
        assert_eq!(older(search(pb::FindRequest::default()).unwrap()).limit, 100);

        let list = attribute("list", Any::ArrayValue(ArrayValue::default()));
        for wrong in [
            pb::TraceQuery { attributes: vec![list], ..query.clone() },
            pb::TraceQuery { search_depth: 9999, ..query.clone() },
            pb::TraceQuery { start_time_min: timestamp(6_000_000_000), ..query.clone() },
            // A filter cannot be combined with other criteria.
            pb::TraceQuery { filter: Some(pb::Call::default()), ..query.clone() },
        ] {
            assert_eq!(ask(wrong.clone()).unwrap_err().kind().status(), 400, "{wrong:?}");
        }
    }
}
