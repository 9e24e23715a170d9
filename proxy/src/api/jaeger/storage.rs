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
use tricord_engine::Error;
use tricord_engine::scatter::MissingShard;
use tricord_engine::traceql::TraceSearchRequest;
use tricord_fragment::trace::TraceSummary;
use tricord_model::{SpanRecord, TraceId};

use super::conditions::{
    MAX_CONCURRENT_LOADS, MAX_TRACES, SearchCriteria, build_filter_search, build_search_query, resolve_limit,
};
use super::dependencies::load_dependencies;
use super::pb::capabilities_server::{Capabilities, CapabilitiesServer};
use super::pb::dependency_reader_server::{DependencyReader, DependencyReaderServer};
use super::pb::trace_reader_server::{TraceReader, TraceReaderServer};
use super::service_name::{root_service, service_names, to_jaeger_service};
use super::v3::fetch_operations;
use super::{filter, pb};
use crate::api::context::RequestContext;
use crate::api::grpc::{self, MessageStream, ResponseSender, TARGET_MESSAGE_BYTES, split_into_batches};
use crate::api::traces::load_trace_with_memory;
use crate::state::Proxy;
use crate::stored_spans::group_spans;

/// Returns the routes of the gRPC services.
pub(in crate::api) fn routes(proxy: &Proxy) -> axum::Router {
    let storage = RemoteStorageService(proxy.clone());
    let (gzip, zstd) = (CompressionEncoding::Gzip, CompressionEncoding::Zstd);
    let traces = TraceReaderServer::new(storage.clone()).accept_compressed(gzip).accept_compressed(zstd);
    let dependencies =
        DependencyReaderServer::new(storage.clone()).accept_compressed(gzip).accept_compressed(zstd);
    let capabilities = CapabilitiesServer::new(storage).accept_compressed(gzip).accept_compressed(zstd);
    grpc::route(proxy, traces).merge(grpc::route(proxy, dependencies)).merge(grpc::route(proxy, capabilities))
}

#[derive(Clone)]
struct RemoteStorageService(Proxy);

/// Returns the context from the request's metadata. It has no parameters, because the query is in the
/// message.
fn request_context<T>(request: &Request<T>) -> Result<RequestContext, Status> {
    RequestContext::from_grpc(request, [])
}

/// Converts a timestamp to Unix nanoseconds. A time before 1970, such as Go's zero time, means unset.
fn timestamp_to_nanos(time: Option<Timestamp>) -> u64 {
    let time = time.unwrap_or_default();
    let seconds = u64::try_from(time.seconds).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(u64::try_from(time.nanos).unwrap_or(0))
}

fn nanos_to_timestamp(nanos: u64) -> Option<Timestamp> {
    let (seconds, nanos) = (nanos / 1_000_000_000, nanos % 1_000_000_000);
    Some(Timestamp { seconds: seconds as i64, nanos: nanos as i32 })
}

/// Converts a duration limit to nanoseconds. Returns `None` if it is not positive, which means no limit.
fn duration_to_nanos(duration: Option<Duration>) -> Option<i64> {
    let Duration { seconds, nanos } = duration?;
    let nanos = seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(nanos));
    (nanos > 0).then_some(nanos)
}

/// Converts attribute values to strings, which a search compares with stored values of any type.
fn stringify_attributes(attributes: Vec<KeyValue>) -> Result<BTreeMap<String, String>, Error> {
    let to_pair = |attribute: KeyValue| {
        let text = match attribute.value.and_then(|value| value.value) {
            None => String::new(),
            Some(Any::StringValue(text)) => text,
            Some(Any::BoolValue(flag)) => flag.to_string(),
            Some(Any::IntValue(number)) => number.to_string(),
            // `Debug` keeps the decimal point (`2.0`), which is how stored floats are formatted.
            Some(Any::DoubleValue(number)) => format!("{number:?}"),
            Some(_) => {
                let reason = format!(
                    "{:?} is a list, a map or bytes, which is not supported; send it as a string",
                    attribute.key
                );
                return Err(Error::invalid_parameter("attributes", reason));
            }
        };
        Ok((attribute.key, text))
    };
    attributes.into_iter().map(to_pair).collect()
}

fn parse_search(request: pb::FindRequest) -> Result<TraceSearchRequest, Error> {
    let query = request.query.unwrap_or_default();
    let range = (timestamp_to_nanos(query.start_time_min), timestamp_to_nanos(query.start_time_max));
    if range.1 > 0 && range.0 > range.1 {
        return Err(Error::invalid_parameter("start_time_max", "must not be before start_time_min"));
    }
    let criteria = SearchCriteria {
        service: &query.service_name,
        operation: &query.operation_name,
        tags: stringify_attributes(query.attributes)?,
        min_duration: duration_to_nanos(query.duration_min),
        max_duration: duration_to_nanos(query.duration_max),
    };
    let limit = resolve_limit("search_depth", u64::try_from(query.search_depth).unwrap_or(0))?;
    match &query.filter {
        Some(filter) => build_filter_search(filter, &criteria, range, limit),
        None => {
            Ok(TraceSearchRequest::Conditions(build_search_query(criteria.into_conditions()?, range, limit)))
        }
    }
}

fn parse_trace_ids(request: pb::GetTracesRequest) -> Result<Vec<TraceId>, Error> {
    if request.query.len() as u64 > MAX_TRACES {
        return Err(Error::invalid_parameter("query", format!("at most {MAX_TRACES} traces are allowed")));
    }
    let parse_id = |parameters: pb::TraceParameters| match <[u8; 16]>::try_from(&*parameters.trace_id) {
        Ok(id) => Ok(TraceId(id)),
        Err(_) => Err(Error::invalid_parameter(
            "trace_id",
            format!("expected 16 bytes, got {} bytes", parameters.trace_id.len()),
        )),
    };
    request.query.into_iter().map(parse_id).collect()
}

/// Sends the traces in the order of `ids`. They are loaded in batches, so memory use does not grow with the
/// number of IDs.
async fn send_traces(
    proxy: &Proxy,
    context: &RequestContext,
    ids: &[TraceId],
    sender: &ResponseSender<pb::TracesData>,
) -> Result<Vec<MissingShard>, Error> {
    let mut missing = Vec::new();
    for ids in ids.chunks(MAX_CONCURRENT_LOADS) {
        let executor = proxy.start_trace_query(context).await?;
        let loads =
            futures::stream::iter(ids.iter().copied().map(|id| load_trace_with_memory(proxy, &executor, id)));
        let loaded: Vec<_> = loads.buffered(MAX_CONCURRENT_LOADS).try_collect().await?;
        missing = executor.missing_shards(missing);
        sender.add_omitted_spans(executor.omitted_spans());
        // Release the query permit, so that a slow client does not block other queries.
        drop(executor);
        for (trace, _memory) in loaded {
            if let Some(warning) = trace.warning() {
                sender.warn(warning);
            }
            for part in split_trace(&trace.spans) {
                sender.send(to_traces_data(part)).await?;
            }
        }
    }
    Ok(missing)
}

/// Splits the spans of a trace into batches that each fit in a message. An oversized span gets its own
/// message, which clients with a higher size limit can still read.
fn split_trace(spans: &[SpanRecord]) -> Vec<&[SpanRecord]> {
    let (mut parts, mut start, mut size) = (Vec::new(), 0, 0);
    let mut contexts = HashSet::new();
    for (index, record) in spans.iter().enumerate() {
        // Each resource and scope is encoded once per message. The constants allow for protobuf framing.
        let context = (&record.resource, &record.scope);
        let context_size = record.resource.len() + record.scope.len() + 256;
        let added_bytes = record.span.len() + 8 + if contexts.contains(&context) { 0 } else { context_size };
        if index > start && size + added_bytes > TARGET_MESSAGE_BYTES {
            parts.push(&spans[start..index]);
            (start, size) = (index, 0);
            contexts.clear();
        }
        size += record.span.len() + 8 + if contexts.insert(context) { context_size } else { 0 };
    }
    if start < spans.len() {
        parts.push(&spans[start..]);
    }
    parts
}

/// Groups spans by resource and scope, as in OTLP, without decoding them.
fn to_traces_data(spans: &[SpanRecord]) -> pb::TracesData {
    let resource_spans = group_spans(spans).into_iter().map(|group| {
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

fn convert_summary(trace: TraceSummary) -> pb::TraceSummary {
    let count = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
    let services = trace.services.iter().map(|(name, spans, errors)| pb::ServiceSummary {
        name: to_jaeger_service(name).to_owned(),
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
impl TraceReader for RemoteStorageService {
    type GetTracesStream = MessageStream<pb::TracesData>;
    type FindTracesStream = MessageStream<pb::TracesData>;
    type FindTraceSummariesStream = MessageStream<pb::FindTraceSummariesResponse>;

    async fn get_traces(
        &self,
        request: Request<pb::GetTracesRequest>,
    ) -> Result<Response<Self::GetTracesStream>, Status> {
        let (context, proxy) = (request_context(&request)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let ids = parse_trace_ids(request.into_inner())?;
            send_traces(&proxy, &context, &ids, &sender).await
        }))
    }

    async fn find_traces(
        &self,
        request: Request<pb::FindRequest>,
    ) -> Result<Response<Self::FindTracesStream>, Status> {
        let (context, proxy) = (request_context(&request)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let search = parse_search(request.into_inner())?;
            let result = search.run(&proxy.start_trace_query(&context).await?).await?;
            let ids: Vec<TraceId> = result.items.iter().map(|trace| TraceId(trace.trace_id)).collect();
            let mut missing = send_traces(&proxy, &context, &ids, &sender).await?;
            missing.extend(result.missing);
            Ok(missing)
        }))
    }

    async fn get_services(
        &self,
        request: Request<pb::GetServicesRequest>,
    ) -> Result<Response<pb::GetServicesResponse>, Status> {
        let context = request_context(&request)?;
        let services = async {
            let result = self.0.start_trace_query(&context).await?.list_services().await?;
            let services = service_names(&result.items).into_iter().map(str::to_owned).collect();
            Ok((pb::GetServicesResponse { services }, result.missing))
        };
        grpc::respond_unary(&self.0, &context, services).await
    }

    async fn get_operations(
        &self,
        request: Request<pb::GetOperationsRequest>,
    ) -> Result<Response<pb::GetOperationsResponse>, Status> {
        let (context, params) = (request_context(&request)?, request.get_ref());
        let operations = async {
            let result =
                fetch_operations(&self.0, &context, &params.service, (&params.span_kind, "")).await?;
            let operations =
                result.items.into_iter().map(|(name, span_kind)| pb::Operation { name, span_kind });
            Ok((pb::GetOperationsResponse { operations: operations.collect() }, result.missing))
        };
        grpc::respond_unary(&self.0, &context, operations).await
    }

    async fn find_trace_i_ds(
        &self,
        request: Request<pb::FindRequest>,
    ) -> Result<Response<pb::FindTraceIdsResponse>, Status> {
        let context = request_context(&request)?;
        let ids = async {
            let search = parse_search(request.into_inner())?;
            let result = search.run(&self.0.start_trace_query(&context).await?).await?;
            let trace_ids = result.items.iter().map(|trace| pb::FoundTraceId {
                trace_id: trace.trace_id.to_vec().into(),
                start: nanos_to_timestamp(trace.start_ns),
                end: nanos_to_timestamp(trace.start_ns.saturating_add(trace.duration_ns)),
            });
            Ok((pb::FindTraceIdsResponse { trace_ids: trace_ids.collect() }, result.missing))
        };
        grpc::respond_unary(&self.0, &context, ids).await
    }

    async fn find_trace_summaries(
        &self,
        request: Request<pb::FindRequest>,
    ) -> Result<Response<Self::FindTraceSummariesStream>, Status> {
        let (context, proxy) = (request_context(&request)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let search = parse_search(request.into_inner())?;
            let result = search.summarize(&proxy.start_trace_query(&context).await?).await?;
            for summaries in
                split_into_batches(result.items.into_iter().map(convert_summary), Message::encoded_len)
            {
                sender.send(pb::FindTraceSummariesResponse { summaries }).await?;
            }
            Ok(result.missing)
        }))
    }
}

#[tonic::async_trait]
impl DependencyReader for RemoteStorageService {
    async fn get_dependencies(
        &self,
        request: Request<pb::GetDependenciesRequest>,
    ) -> Result<Response<pb::GetDependenciesResponse>, Status> {
        let (context, params) = (request_context(&request)?, request.get_ref());
        let dependencies = async {
            let start_ms = timestamp_to_nanos(params.start_time) / 1_000_000;
            let end_ms = match timestamp_to_nanos(params.end_time) {
                0 => context.now_ms.unsigned_abs(),
                end_ns => end_ns.div_ceil(1_000_000),
            };

            let found = load_dependencies(&self.0, &context, start_ms, end_ms).await?;
            let dependencies = found.calls.into_iter().map(|((parent, child), call_count)| pb::Dependency {
                parent,
                child,
                call_count,
            });
            Ok((
                pb::GetDependenciesResponse { dependencies: dependencies.collect() },
                found.missing,
                found.warning,
            ))
        };
        grpc::respond_with_warning(&self.0, dependencies).await
    }
}

#[tonic::async_trait]
impl Capabilities for RemoteStorageService {
    async fn get_capabilities(
        &self,
        _: Request<pb::GetCapabilitiesRequest>,
    ) -> Result<Response<pb::GetCapabilitiesResponse>, Status> {
        let to_strings = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        let filter = pb::FilterCapabilities {
            levels: to_strings(&filter::LEVELS.map(|(level, _)| level)),
            operators: to_strings(&filter::OPERATORS),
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
    use tricord_fragment::trace::{ComparisonOp, SearchQuery, SpanField};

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
    fn splits_large_trace_into_valid_otlp_messages() {
        let sizes = [10, 600_000, 600_000, 10, 5_000_000, 10, 10];
        let resources: [&[u8]; 2] = [b"", b"\x10\x07"];
        let records: Vec<SpanRecord> = sizes
            .iter()
            .enumerate()
            .map(|(index, bytes)| record(index as u16 + 1, *bytes, resources[index % 2]))
            .collect();
        let parts = split_trace(&records);
        assert_eq!(parts.iter().map(|part| part.len()).collect::<Vec<_>>(), [2, 2, 1, 2]);
        for part in parts {
            let message = TracesData::decode(to_traces_data(part).encode_to_vec().as_slice()).unwrap();
            let mut expected = resource_spans(part).unwrap();
            // Empty resources and scopes are not encoded.
            for group in &mut expected {
                group.resource = group.resource.take().filter(|resource| *resource != Default::default());
                group.scope_spans.iter_mut().for_each(|group| group.scope = None);
            }
            assert_eq!(message.resource_spans, expected);
        }
        assert!(split_trace(&[]).is_empty());
        let many: Vec<SpanRecord> = (1..=9999).map(|id| record(id, 1000, resources[0])).collect();
        let parts = split_trace(&many);
        assert!((9..14).contains(&parts.len()), "{} parts", parts.len());
        assert!(parts.iter().all(|part| to_traces_data(part).encoded_len() <= TARGET_MESSAGE_BYTES));
    }

    fn expect_conditions_query(search: TraceSearchRequest) -> SearchQuery {
        match search {
            TraceSearchRequest::Conditions(query) => query,
            TraceSearchRequest::Traceql(query) => panic!("{query:?}"),
        }
    }

    fn parse(query: pb::TraceQuery) -> Result<SearchQuery, Error> {
        parse_search(pb::FindRequest { query: Some(query) }).map(expect_conditions_query)
    }

    #[test]
    fn parses_queries_like_json_api() {
        let attribute = |key: &str, value| KeyValue {
            key: key.into(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        };
        let query = pb::TraceQuery {
            service_name: "shop".into(),
            attributes: vec![attribute("a", Any::IntValue(5)), attribute("b", Any::DoubleValue(2.0))],
            start_time_min: Some(Timestamp { seconds: -62_135_596_800, nanos: 0 }),
            start_time_max: nanos_to_timestamp(5_000_000_007),
            duration_min: Some(Duration { seconds: 1, nanos: 5 }),
            duration_max: Some(Duration::default()),
            search_depth: 7,
            ..pb::TraceQuery::default()
        };
        let result = parse(query.clone()).unwrap();
        assert_eq!((result.start_ns, result.end_ns, result.limit), (0, 5_000_000_007, 7));
        let conditions: Vec<String> =
            result.conditions.iter().map(|c| format!("{:?} {:?} {:?}", c.field, c.op, c.value)).collect();
        let expected = [
            r#"Resource("service.name") Equal Text("shop")"#,
            r#"Anywhere("a") Equal Text("5")"#,
            r#"Anywhere("b") Equal Text("2.0")"#,
            "Duration GreaterOrEqual Int(1000000005)",
        ];
        assert_eq!(conditions, expected);
        let nameless = parse(pb::TraceQuery {
            service_name: crate::api::traces::MISSING_SERVICE_NAME.into(),
            ..Default::default()
        });
        let condition = &nameless.unwrap().conditions[0];
        assert_eq!(
            (&condition.field, condition.op),
            (&SpanField::Resource("service.name".into()), ComparisonOp::NotExists)
        );
        assert_eq!(expect_conditions_query(parse_search(pb::FindRequest::default()).unwrap()).limit, 100);

        let list = attribute("list", Any::ArrayValue(ArrayValue::default()));
        for invalid in [
            pb::TraceQuery { attributes: vec![list], ..query.clone() },
            pb::TraceQuery { search_depth: 9999, ..query.clone() },
            pb::TraceQuery { start_time_min: nanos_to_timestamp(6_000_000_000), ..query.clone() },
            // A filter cannot be combined with other criteria.
            pb::TraceQuery { filter: Some(pb::Call::default()), ..query.clone() },
        ] {
            assert_eq!(parse(invalid.clone()).unwrap_err().kind().status(), 400, "{invalid:?}");
        }
    }
}
