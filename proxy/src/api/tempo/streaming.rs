//! Tempo's streaming gRPC API, which Grafana uses for searches unless the data source disables streaming.
//!
//! Requests are converted to HTTP parameters and then parsed and executed by the same code as HTTP requests.
//! Unlike over HTTP, results are sent incrementally.

use prost::Message;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response, Status};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::scatter::{MissingShard, missing_text};
use tricord_proxy_engine::traceql::{IncrementalSearch, Search};

use super::messages::{self, pb};
use super::metrics::MetricsQuery;
use super::{search, tags};
use crate::api::context::RequestContext;
use crate::api::grpc::{self, MAX_MESSAGE_BYTES, Messages, Outbox, parts};
use crate::state::Proxy;
use pb::streaming_querier_server::{StreamingQuerier, StreamingQuerierServer};

/// Returns the service's route. The path has no prefix, because gRPC clients use only the host and port of a
/// URL.
pub(in crate::api) fn route(proxy: &Proxy) -> axum::Router {
    let service = StreamingQuerierServer::new(Streaming(proxy.clone()))
        .accept_compressed(CompressionEncoding::Gzip)
        .accept_compressed(CompressionEncoding::Zstd);
    grpc::route(service)
}

struct Streaming(Proxy);

/// Formats a number as a parameter value. 0 means unset.
fn number(number: u64) -> String {
    if number == 0 { String::new() } else { number.to_string() }
}

/// Formats a duration as a parameter value in seconds. 0 means unset.
fn seconds(nanos: u64) -> String {
    if nanos == 0 { String::new() } else { (nanos as f64 / 1e9).to_string() }
}

fn milliseconds(ms: u32) -> String {
    if ms == 0 { String::new() } else { format!("{ms}ms") }
}

/// Formats tags as the value of the `tags` parameter.
fn logfmt<'a>(tags: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    let pair = |(key, value): (&String, &String)| {
        format!("{key}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
    };
    tags.into_iter().map(pair).collect::<Vec<_>>().join(" ")
}

fn tags_context(request: &Request<pb::TagsRequest>) -> Result<RequestContext, Status> {
    let asked = request.get_ref();
    let params = [
        ("scope", asked.scope.clone()),
        ("q", asked.query.clone()),
        ("start", number(asked.start.into())),
        ("end", number(asked.end.into())),
    ];
    RequestContext::of_grpc(request.metadata(), params)
}

fn values_context(request: &Request<pb::ValuesRequest>) -> Result<RequestContext, Status> {
    let asked = request.get_ref();
    let params = [
        ("q", asked.query.clone()),
        ("start", number(asked.start.into())),
        ("end", number(asked.end.into())),
        ("limit", number(asked.max_tag_values.into())),
    ];
    RequestContext::of_grpc(request.metadata(), params)
}

/// Returns the status and message of a metrics response. Missing shards take precedence over `estimate`, the
/// warning that values are extrapolated.
fn completeness(missing: &[MissingShard], estimate: Option<&str>) -> (i32, String) {
    match missing.is_empty() {
        true => (pb::Status::Complete.into(), estimate.unwrap_or_default().to_owned()),
        false => (pb::Status::Partial.into(), missing_text(missing)),
    }
}

const ALL_DONE: Option<pb::Progress> = Some(pb::Progress { completed_jobs: 1, total_jobs: 1 });

#[tonic::async_trait]
impl StreamingQuerier for Streaming {
    type SearchStream = Messages<pb::SearchResponse>;
    type SearchTagsStream = Messages<pb::TagsResponse>;
    type SearchTagsV2Stream = Messages<pb::ScopedTagsResponse>;
    type SearchTagValuesStream = Messages<pb::ValuesResponse>;
    type SearchTagValuesV2Stream = Messages<pb::TypedValuesResponse>;
    type MetricsQueryRangeStream = Messages<pb::RangeResponse>;
    type MetricsQueryInstantStream = Messages<pb::InstantResponse>;

    async fn search(
        &self,
        request: Request<pb::SearchRequest>,
    ) -> Result<Response<Self::SearchStream>, Status> {
        let asked = request.get_ref();
        let params = [
            ("q", asked.query.clone()),
            ("tags", logfmt(&asked.tags)),
            ("minDuration", milliseconds(asked.min_duration_ms)),
            ("maxDuration", milliseconds(asked.max_duration_ms)),
            ("limit", number(asked.limit.into())),
            ("spss", number(asked.spans_per_set.into())),
            ("start", number(asked.start.into())),
            ("end", number(asked.end.into())),
        ];
        let (context, proxy) = (RequestContext::of_grpc(request.metadata(), params)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let search = search::read(&context)?;
            send_traces(&proxy, &context, search, &outbox).await
        }))
    }

    async fn search_tags(
        &self,
        request: Request<pb::TagsRequest>,
    ) -> Result<Response<Self::SearchTagsStream>, Status> {
        let (context, proxy) = (tags_context(&request)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let (names, missing) = tags::names(&proxy, &context).await?;
            for tag_names in parts(names, String::len) {
                outbox.send(pb::TagsResponse { tag_names }).await?;
            }
            Ok(missing)
        }))
    }

    async fn search_tags_v2(
        &self,
        request: Request<pb::TagsRequest>,
    ) -> Result<Response<Self::SearchTagsV2Stream>, Status> {
        let (context, proxy) = (tags_context(&request)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let (scopes, missing) = tags::scopes(&proxy, &context).await?;
            let scopes = scopes.into_iter().flat_map(|(name, tags)| {
                let parts = parts(tags, String::len).into_iter();
                parts.map(move |tags| pb::Scope { name: name.clone(), tags })
            });
            for scopes in parts(scopes, Message::encoded_len) {
                outbox.send(pb::ScopedTagsResponse { scopes }).await?;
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
        Ok(grpc::answer(&self.0, |outbox| async move {
            let (values, missing) = tags::plain_values(&proxy, &context, tag).await?;
            for tag_values in parts(values, String::len) {
                outbox.send(pb::ValuesResponse { tag_values }).await?;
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
        Ok(grpc::answer(&self.0, |outbox| async move {
            let found = tags::scoped_values(&proxy, &context, &tag).await?;
            let values = found.items.into_iter().map(|(r#type, value)| pb::TypedValue { r#type, value });
            for tag_values in parts(values, Message::encoded_len) {
                outbox.send(pb::TypedValuesResponse { tag_values }).await?;
            }
            Ok(found.missing)
        }))
    }

    async fn metrics_query_range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::MetricsQueryRangeStream>, Status> {
        let asked = request.get_ref();
        let params = [
            ("q", asked.query.clone()),
            ("start", number(asked.start)),
            ("end", number(asked.end)),
            ("step", seconds(asked.step)),
            ("exemplars", asked.exemplars.to_string()),
            ("maxSeries", number(asked.max_series.into())),
        ];
        let (context, proxy) = (RequestContext::of_grpc(request.metadata(), params)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let query = MetricsQuery::range(&context)?;
            let queries = proxy.span_queries(&context).await?;
            let found = query.run(&queries).await?;
            let estimate = queries.estimate();
            let _memory = queries.into_memory();
            let (status, message) = completeness(&found.missing, estimate);
            let series = found.items.iter().map(|line| messages::series(&query.grid, line));
            // Clients merge the series of successive messages, but never replace a value that they already
            // have.
            for series in parts(series, Message::encoded_len) {
                let message = message.clone();
                outbox.send(pb::RangeResponse { series, progress: ALL_DONE, status, message }).await?;
            }
            Ok(found.missing)
        }))
    }

    async fn metrics_query_instant(
        &self,
        request: Request<pb::InstantRequest>,
    ) -> Result<Response<Self::MetricsQueryInstantStream>, Status> {
        let asked = request.get_ref();
        let params = [("q", asked.query.clone()), ("start", number(asked.start)), ("end", number(asked.end))];
        let (context, proxy) = (RequestContext::of_grpc(request.metadata(), params)?, self.0.clone());
        Ok(grpc::answer(&self.0, |outbox| async move {
            let query = MetricsQuery::instant(&context)?;
            let queries = proxy.span_queries(&context).await?;
            let found = query.run(&queries).await?;
            let estimate = queries.estimate();
            let _memory = queries.into_memory();
            let series = found.items.iter().map(messages::instant).collect();
            outbox.send(instant_response(series, &found.missing, estimate)).await?;
            Ok(found.missing)
        }))
    }
}

/// Sends the traces of a search as soon as they are final. Each step sends at least one message, to report
/// progress.
async fn send_traces(
    proxy: &Proxy,
    context: &RequestContext,
    search: Search,
    outbox: &Outbox<pb::SearchResponse>,
) -> Result<Vec<MissingShard>, Error> {
    let now_ns = u64::try_from(context.now_ms).unwrap_or(0).saturating_mul(1_000_000);
    let (mut steps, mut missing) = (IncrementalSearch::new(search, now_ns), Vec::new());
    while let Some(step) = steps.next_step() {
        let queries = proxy.span_queries(context).await?;
        let found = step.run(&queries).await?;
        let _memory = queries.into_memory();
        missing.extend(found.missing);
        let ready = steps.take(found.items);
        let (completed_jobs, total_jobs) = steps.progress();
        let progress = Some(pb::Progress { completed_jobs, total_jobs });
        let traces = ready.iter().map(|trace| fitting(messages::trace(trace)));
        for traces in parts(traces, Message::encoded_len) {
            outbox.send(pb::SearchResponse { traces, progress }).await?;
        }
    }
    missing.sort_unstable();
    missing.dedup();
    Ok(missing)
}

/// Drops matched spans until the trace fits in one message. `matched` still reports the original count.
fn fitting(mut trace: pb::Trace) -> pb::Trace {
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
    estimate: Option<&str>,
) -> pb::InstantResponse {
    let (mut status, mut message) = completeness(missing, estimate);
    let (mut room, found) = (MAX_MESSAGE_BYTES, series.len());
    let fits = |series: &pb::InstantSeries| {
        // Includes the field's tag and length prefix.
        let bytes = series.encoded_len() + 6;
        let fits = bytes <= room;
        room = room.saturating_sub(bytes);
        fits
    };
    let fitting = series.iter().map(fits).take_while(|fits| *fits).count();
    if fitting < found {
        series.truncate(fitting);
        status = pb::Status::Partial.into();
        message = format!("the first {fitting} of {found} series: the others do not fit a message");
    }
    pb::InstantResponse { series, progress: ALL_DONE, status, message }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::KeyValue;

    use super::*;

    fn labelled(bytes: usize) -> Vec<KeyValue> {
        vec![KeyValue { key: "x".repeat(bytes), ..KeyValue::default() }]
    }

    #[test]
    fn messages_stay_below_what_clients_take() {
        let span = pb::Span { attributes: labelled(50_000), ..pb::Span::default() };
        let set = |spans| pb::SpanSet { spans: vec![span.clone(); spans], matched: 500, attributes: vec![] };
        let small = pb::Trace { span_sets: vec![set(3)], ..pb::Trace::default() };
        assert_eq!(fitting(small.clone()), small);
        let large = fitting(pb::Trace { span_sets: vec![set(300), set(10)], ..pb::Trace::default() });
        assert!(large.encoded_len() <= MAX_MESSAGE_BYTES && large.span_sets[0].spans.len() > 30);
        assert_eq!((large.span_sets[1].spans.len(), large.span_sets[0].matched), (10, 500));

        let series = vec![pb::InstantSeries { labels: labelled(50_000), value: 1.0 }; 100];
        let whole = instant_response(series[..50].to_vec(), &[], None);
        assert_eq!((whole.series.len(), whole.status, whole.message.as_str()), (50, 0, ""));
        let cut = instant_response(series, &[], None);
        assert!(cut.encoded_len() < 4 << 20 && cut.series.len() > 70 && cut.status == 1);
        assert!(cut.message.contains("of 100 series"), "{}", cut.message);
    }

    #[test]
    fn fields_become_the_parameters_that_they_stand_for() {
        let tags = [("a".to_owned(), "b \"c\\".to_owned()), ("d".to_owned(), "e".to_owned())];
        let text = logfmt(tags.iter().map(|(key, value)| (key, value)));
        assert_eq!(text, r#"a="b \"c\\" d="e""#);
        assert_eq!(crate::api::tempo::legacy_tags::legacy_tags(&text).unwrap().len(), 2);
        assert_eq!([seconds(15_000_000_000), seconds(50_000_000), seconds(0)], ["15", "0.05", ""]);
    }
}
