//! Tempo's streaming gRPC API, which Grafana uses for searches unless the data source disables streaming.
//!
//! Requests are converted to HTTP parameters and then parsed and executed by the same code as HTTP requests.
//! Unlike over HTTP, results are sent incrementally.

use prost::Message;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};
use tricord_engine::Error;
use tricord_engine::scatter::{MissingShard, describe_missing};
use tricord_engine::traceql::{IncrementalSearch, TraceQueryExecutor, TraceSearchRequest};

use super::messages::{self, pb};
use super::metrics::{MetricsQuery, sampling_notice};
use super::{search, tags};
use crate::api::context::RequestContext;
use crate::api::grpc::{self, MAX_MESSAGE_BYTES, MessageStream, ResponseSender, split_into_batches};
use crate::state::Proxy;
use pb::streaming_querier_server::{StreamingQuerier, StreamingQuerierServer};

/// Returns the service's route. The path has no prefix, because gRPC clients use only the host and port of a
/// URL.
pub(in crate::api) fn route(proxy: &Proxy) -> axum::Router {
    let service = StreamingQuerierServer::new(StreamingQuerierService(proxy.clone()))
        .accept_compressed(CompressionEncoding::Gzip)
        .accept_compressed(CompressionEncoding::Zstd);
    grpc::route(proxy, service)
}

struct StreamingQuerierService(Proxy);

/// Formats a number as a parameter value. 0 means unset.
fn number_param(number: u64) -> String {
    if number == 0 { String::new() } else { number.to_string() }
}

/// Formats a duration as a parameter value in seconds. 0 means unset.
fn seconds_param(nanos: u64) -> String {
    if nanos == 0 { String::new() } else { (nanos as f64 / 1e9).to_string() }
}

fn milliseconds_param(ms: u32) -> String {
    if ms == 0 { String::new() } else { format!("{ms}ms") }
}

/// Formats tags as the value of the `tags` parameter.
fn logfmt_param<'a>(tags: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let pair = |(key, value): (&String, &String)| {
        format!("{key}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
    };
    tags.into_iter().map(pair).collect::<Vec<_>>().join(" ")
}

fn tags_context(request: &Request<pb::TagsRequest>) -> Result<RequestContext, Status> {
    let body = request.get_ref();
    let params = [
        ("scope", body.scope.clone()),
        ("q", body.query.clone()),
        ("start", number_param(body.start.into())),
        ("end", number_param(body.end.into())),
    ];
    RequestContext::from_grpc(request, params)
}

fn values_context(request: &Request<pb::ValuesRequest>) -> Result<RequestContext, Status> {
    let body = request.get_ref();
    let params = [
        ("q", body.query.clone()),
        ("start", number_param(body.start.into())),
        ("end", number_param(body.end.into())),
        ("limit", number_param(body.max_tag_values.into())),
    ];
    RequestContext::from_grpc(request, params)
}

/// Returns the status and message of a metrics response. The message about missing shards takes precedence
/// over `extrapolation_notice`.
fn status_and_message(missing: &[MissingShard], extrapolation_notice: Option<&str>) -> (i32, String) {
    if missing.is_empty() {
        (pb::Status::Complete.into(), extrapolation_notice.unwrap_or_default().to_owned())
    } else {
        (pb::Status::Partial.into(), describe_missing(missing))
    }
}

const COMPLETE_PROGRESS: Option<pb::Progress> = Some(pb::Progress { completed_jobs: 1, total_jobs: 1 });

#[tonic::async_trait]
impl StreamingQuerier for StreamingQuerierService {
    type SearchStream = MessageStream<pb::SearchResponse>;
    type SearchTagsStream = MessageStream<pb::TagsResponse>;
    type SearchTagsV2Stream = MessageStream<pb::ScopedTagsResponse>;
    type SearchTagValuesStream = MessageStream<pb::ValuesResponse>;
    type SearchTagValuesV2Stream = MessageStream<pb::TypedValuesResponse>;
    type MetricsQueryRangeStream = MessageStream<pb::RangeResponse>;
    type MetricsQueryInstantStream = MessageStream<pb::InstantResponse>;

    async fn search(
        &self,
        request: Request<pb::SearchRequest>,
    ) -> Result<Response<Self::SearchStream>, Status> {
        let body = request.get_ref();
        let params = [
            ("q", body.query.clone()),
            ("tags", logfmt_param(&body.tags)),
            ("minDuration", milliseconds_param(body.min_duration_ms)),
            ("maxDuration", milliseconds_param(body.max_duration_ms)),
            ("limit", number_param(body.limit.into())),
            ("spss", number_param(body.spans_per_set.into())),
            ("start", number_param(body.start.into())),
            ("end", number_param(body.end.into())),
        ];
        let (context, proxy) = (RequestContext::from_grpc(&request, params)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let search = search::parse_search(&context)?;
            send_traces(&proxy, &context, search, &sender).await
        }))
    }

    async fn search_tags(
        &self,
        request: Request<pb::TagsRequest>,
    ) -> Result<Response<Self::SearchTagsStream>, Status> {
        let (context, proxy) = (tags_context(&request)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let (names, missing) = tags::fetch_tag_names(&proxy, &context).await?;
            for tag_names in split_into_batches(names, String::len) {
                sender.send(pb::TagsResponse { tag_names }).await?;
            }
            Ok(missing)
        }))
    }

    async fn search_tags_v2(
        &self,
        request: Request<pb::TagsRequest>,
    ) -> Result<Response<Self::SearchTagsV2Stream>, Status> {
        let (context, proxy) = (tags_context(&request)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let (scopes, missing) = tags::fetch_tags_by_scope(&proxy, &context).await?;
            let scopes = scopes.into_iter().flat_map(|(name, tags)| {
                let parts = split_into_batches(tags, String::len).into_iter();
                parts.map(move |tags| pb::Scope { name: name.clone(), tags })
            });
            for scopes in split_into_batches(scopes, Message::encoded_len) {
                sender.send(pb::ScopedTagsResponse { scopes }).await?;
            }
            Ok(missing)
        }))
    }

    async fn search_tag_values(
        &self,
        request: Request<pb::ValuesRequest>,
    ) -> Result<Response<Self::SearchTagValuesStream>, Status> {
        let (context, proxy) = (values_context(&request)?, self.0.clone());
        let tag = request.into_inner().tag_name;
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let (values, missing) = tags::fetch_unscoped_values(&proxy, &context, tag).await?;
            for tag_values in split_into_batches(values, String::len) {
                sender.send(pb::ValuesResponse { tag_values }).await?;
            }
            Ok(missing)
        }))
    }

    async fn search_tag_values_v2(
        &self,
        request: Request<pb::ValuesRequest>,
    ) -> Result<Response<Self::SearchTagValuesV2Stream>, Status> {
        let (context, proxy) = (values_context(&request)?, self.0.clone());
        let tag = request.into_inner().tag_name;
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let result = tags::fetch_scoped_values(&proxy, &context, &tag).await?;
            let values = result.items.into_iter().map(|(r#type, value)| pb::TypedValue { r#type, value });
            for tag_values in split_into_batches(values, Message::encoded_len) {
                sender.send(pb::TypedValuesResponse { tag_values }).await?;
            }
            Ok(result.missing)
        }))
    }

    async fn metrics_query_range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::MetricsQueryRangeStream>, Status> {
        let body = request.get_ref();
        let params = [
            ("q", body.query.clone()),
            ("start", number_param(body.start)),
            ("end", number_param(body.end)),
            ("step", seconds_param(body.step)),
            ("exemplars", body.exemplars.to_string()),
            ("maxSeries", number_param(body.max_series.into())),
        ];
        let (context, proxy) = (RequestContext::from_grpc(&request, params)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let query = MetricsQuery::parse_range(&context)?;
            let warning = query.sampling_warning(&proxy, &context).await;
            let query_context = proxy.caching_context(&context).with_warnings(context.warnings.clone());
            let executor = TraceQueryExecutor::start(proxy.engine(), query_context).await?;
            let result = query.run(&executor).await?;
            let notice = sampling_notice(&executor, warning);
            let _memory = executor.into_memory();
            let (status, message) = status_and_message(&result.missing, notice.as_deref());
            let series = result.items.iter().map(|series| messages::to_series(&query.grid, series));
            // Clients merge the series of successive messages, but never replace a value that they already
            // have.
            for series in split_into_batches(series, Message::encoded_len) {
                let message = message.clone();
                sender
                    .send(pb::RangeResponse { series, progress: COMPLETE_PROGRESS, status, message })
                    .await?;
            }
            Ok(result.missing)
        }))
    }

    async fn metrics_query_instant(
        &self,
        request: Request<pb::InstantRequest>,
    ) -> Result<Response<Self::MetricsQueryInstantStream>, Status> {
        let body = request.get_ref();
        let params =
            [("q", body.query.clone()), ("start", number_param(body.start)), ("end", number_param(body.end))];
        let (context, proxy) = (RequestContext::from_grpc(&request, params)?, self.0.clone());
        Ok(grpc::respond_streaming(&self.0, context.warnings.clone(), |sender| async move {
            let query = MetricsQuery::parse_instant(&context)?;
            let warning = query.sampling_warning(&proxy, &context).await;
            let executor = proxy.start_trace_query(&context).await?;
            let result = query.run(&executor).await?;
            let notice = sampling_notice(&executor, warning);
            let _memory = executor.into_memory();
            let series = result.items.iter().map(messages::to_instant_series).collect();
            sender.send(instant_response(series, &result.missing, notice.as_deref())).await?;
            Ok(result.missing)
        }))
    }
}

/// Runs a search incrementally, and sends each trace as soon as it is certain to be in the result. Each step
/// sends at least one message, to report progress.
async fn send_traces(
    proxy: &Proxy,
    context: &RequestContext,
    search: TraceSearchRequest,
    sender: &ResponseSender<pb::SearchResponse>,
) -> Result<Vec<MissingShard>, Error> {
    let now_ns = u64::try_from(context.now_ms).unwrap_or(0).saturating_mul(1_000_000);
    let (mut steps, mut missing) = (IncrementalSearch::new(search, now_ns), Vec::new());
    while let Some(step) = steps.next_step() {
        let executor = proxy.start_trace_query(context).await?;
        let result = step.summarize(&executor).await?;
        let _memory = executor.into_memory();
        missing.extend(result.missing);
        let ready = steps.complete_step(result.items);
        let (completed_jobs, total_jobs) = steps.progress();
        // The message has no field for warnings, so missing data counts as an unfinished job.
        let total_jobs = total_jobs + u32::from(!missing.is_empty());
        let progress = Some(pb::Progress { completed_jobs, total_jobs });
        let traces = ready.iter().map(|trace| truncate_to_message_limit(messages::to_trace(trace)));
        for traces in split_into_batches(traces, Message::encoded_len) {
            sender.send(pb::SearchResponse { traces, progress }).await?;
        }
    }
    missing.sort_unstable();
    missing.dedup();
    Ok(missing)
}

/// Drops matched spans until the trace fits in one message. `matched` still reports the original count.
fn truncate_to_message_limit(mut trace: pb::Trace) -> pb::Trace {
    while trace.encoded_len() > MAX_MESSAGE_BYTES {
        let Some(longest) = trace.span_sets.iter_mut().max_by_key(|set| set.encoded_len()) else { break };
        if longest.spans.is_empty() {
            break;
        }
        longest.spans.truncate(longest.spans.len() / 2);
    }
    trace
}

/// Builds the response to an instant query. Clients keep only the last message, so series that do not fit in
/// one message are dropped.
fn instant_response(
    mut series: Vec<pb::InstantSeries>,
    missing: &[MissingShard],
    extrapolation_notice: Option<&str>,
) -> pb::InstantResponse {
    let (mut status, mut message) = status_and_message(missing, extrapolation_notice);
    let (mut remaining_bytes, total) = (MAX_MESSAGE_BYTES, series.len());
    let fits = |series: &pb::InstantSeries| {
        // Includes the field's tag and length prefix.
        let bytes = series.encoded_len() + 6;
        let fits = bytes <= remaining_bytes;
        remaining_bytes = remaining_bytes.saturating_sub(bytes);
        fits
    };
    let included = series.iter().map(fits).take_while(|fits| *fits).count();
    if included < total {
        series.truncate(included);
        status = pb::Status::Partial.into();
        message = format!(
            "returning the first {included} of {total} series; the rest exceed the message size limit"
        );
    }
    pb::InstantResponse { series, progress: COMPLETE_PROGRESS, status, message }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::KeyValue;

    use super::*;

    fn labels_with_size(bytes: usize) -> Vec<KeyValue> {
        vec![KeyValue { key: "x".repeat(bytes), ..KeyValue::default() }]
    }

    #[test]
    fn truncates_messages_to_client_size_limit() {
        let span = pb::Span { attributes: labels_with_size(50_000), ..pb::Span::default() };
        let set = |spans| pb::SpanSet { spans: vec![span.clone(); spans], matched: 500, attributes: vec![] };
        let small = pb::Trace { span_sets: vec![set(3)], ..pb::Trace::default() };
        assert_eq!(truncate_to_message_limit(small.clone()), small);
        let large = truncate_to_message_limit(pb::Trace {
            span_sets: vec![set(300), set(10)],
            ..pb::Trace::default()
        });
        assert!(large.encoded_len() <= MAX_MESSAGE_BYTES && large.span_sets[0].spans.len() > 30);
        assert_eq!((large.span_sets[1].spans.len(), large.span_sets[0].matched), (10, 500));

        let series = vec![pb::InstantSeries { labels: labels_with_size(50_000), value: 1.0 }; 100];
        let complete = instant_response(series[..50].to_vec(), &[], None);
        assert_eq!((complete.series.len(), complete.status, complete.message.as_str()), (50, 0, ""));
        let truncated = instant_response(series, &[], None);
        assert!(truncated.encoded_len() < 4 << 20 && truncated.series.len() > 70 && truncated.status == 1);
        assert!(truncated.message.contains("of 100 series"), "{}", truncated.message);
    }

    #[test]
    fn converts_request_fields_to_http_parameters() {
        let tags = [("a".to_owned(), "b \"c\\".to_owned()), ("d".to_owned(), "e".to_owned())];
        let text = logfmt_param(tags.iter().map(|(key, value)| (key, value)));
        assert_eq!(text, r#"a="b \"c\\" d="e""#);
        assert_eq!(crate::api::tempo::legacy_tags::parse_legacy_tags(&text).unwrap().len(), 2);
        assert_eq!(
            [seconds_param(15_000_000_000), seconds_param(50_000_000), seconds_param(0)],
            ["15", "0.05", ""]
        );
    }
}
