//! Trace search, with TraceQL or the legacy parameter `tags`. `minDuration` and `maxDuration` apply to both.

use axum::extract::State;
use tricord_engine::Error;
use tricord_engine::traceql::TraceSearchRequest;
use tricord_fragment::trace::{SearchQuery, TraceqlSearch};
use tricord_traceql::ast::{Body, Stage};
use tricord_traceql::value::parse_duration_literal;

use super::error::{TempoError, invalid_query};
use super::legacy_tags::parse_legacy_tags;
use super::params::parse_time_range;
use super::render;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::api::traces::MAX_TRACES;
use crate::state::Proxy;

/// Default number of traces per search, as in Tempo.
const DEFAULT_LIMIT: u64 = 20;
const DEFAULT_SPANS_PER_SET: u64 = 3;

/// `GET|POST /api/search`
pub(super) async fn search(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let handler = async {
        let search = parse_search(&context)?;
        let executor = proxy.start_trace_query(&context).await?;
        let result = search.summarize(&executor).await?;
        let body = render::search_response(result.items, !result.missing.is_empty());
        let response = ApiResponse::streamed("application/json", body);
        let response = response.with_warning_header(context.warning());
        Ok(response.with_missing_shards(result.missing).with_resources(executor))
    };
    Ok(proxy.observe("trace", handler).await?)
}

/// Parses a query and returns the stages that select spans. For a metrics query, these are the stages before
/// the metrics function.
fn parse_span_stages(text: &str) -> Result<Vec<Stage>, Error> {
    match tricord_traceql::parse(text).map_err(invalid_query)?.body {
        Body::Spans(stages) => Ok(stages),
        Body::Series(series) => match series.metrics().as_slice() {
            [metric] => Ok(metric.spans.clone()),
            _ => Err(Error::BadData(
                "cannot search with a query that combines several metrics; use a span query".to_owned(),
            )),
        },
    }
}

/// Builds the search that data nodes run for `stages`.
pub(super) fn traceql_search(context: &RequestContext, stages: &[Stage]) -> Result<TraceqlSearch, Error> {
    let ((start_ns, end_ns), (limit, spans_per_set)) = (parse_time_range(context)?, parse_limits(context)?);
    let query = stages.iter().map(Stage::to_string).collect::<Vec<_>>().join(" | ");
    Ok(TraceqlSearch { query, start_ns, end_ns, limit, spans_per_set })
}

/// Returns the maximum number of traces (`limit`) and of spans per span set (`spss`).
fn parse_limits(context: &RequestContext) -> Result<(u32, u32), Error> {
    let count = |name: &str, default: u64, max: u64| match context.params.count(name)? {
        0 => Ok(default),
        count if count > max => Err(Error::invalid_parameter(name, format!("must be at most {max}"))),
        count => Ok(count),
    };
    let limit = count("limit", DEFAULT_LIMIT, MAX_TRACES)? as u32;
    Ok((limit, count("spss", DEFAULT_SPANS_PER_SET, 1000)? as u32))
}

/// Parses the parameters of a search.
pub(super) fn parse_search(context: &RequestContext) -> Result<TraceSearchRequest, Error> {
    let params = &context.params;
    let duration = |name: &str| match params.get(name) {
        "" => Ok(0),
        text => match parse_duration_literal(text) {
            Some(nanos) => Ok(nanos as u64),
            None => Err(Error::invalid_parameter(name, "expected a duration such as 100ms")),
        },
    };
    let (min_trace_ns, max_trace_ns) = (duration("minDuration")?, duration("maxDuration")?);
    if max_trace_ns > 0 && min_trace_ns > max_trace_ns {
        return Err(Error::invalid_parameter("maxDuration", "must not be less than minDuration"));
    }

    let (query, has_tags) = (params.get("q"), !params.get("tags").is_empty());
    if !query.is_empty() && has_tags {
        return Err(Error::BadData("q cannot be combined with tags; move all conditions into q".to_owned()));
    }
    let has_durations = ["minDuration", "maxDuration"].iter().any(|name| !params.get(name).is_empty());
    if !query.is_empty() || !(has_tags || has_durations) {
        let mut stages = parse_span_stages(query)?;
        for (operator, nanos) in [(">=", min_trace_ns), ("<=", max_trace_ns)] {
            if nanos > 0 {
                stages.extend(parse_span_stages(&format!("{{ traceDuration {operator} {nanos}ns }}"))?);
            }
        }
        return Ok(TraceSearchRequest::Traceql(traceql_search(context, &stages)?));
    }

    let ((start_ns, end_ns), (limit, spans_per_trace)) = (parse_time_range(context)?, parse_limits(context)?);
    Ok(TraceSearchRequest::Conditions(SearchQuery {
        conditions: parse_legacy_tags(params.get("tags"))?,
        start_ns,
        end_ns,
        min_trace_ns,
        max_trace_ns,
        limit,
        spans_per_trace,
        ids_only: false,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http_status::HttpStatus;

    fn parse(text: &str) -> Result<TraceSearchRequest, Error> {
        parse_search(&RequestContext::from_query_string(text))
    }

    #[test]
    fn parses_and_validates_search_parameters() {
        let TraceSearchRequest::Traceql(search) =
            parse("q=%7Bname%3D%22a%22%7D&limit=7&spss=2&start=10&end=20").unwrap()
        else {
            panic!("expected a TraceQL search");
        };
        assert_eq!((search.limit, search.spans_per_set, search.query.as_str()), (7, 2, "{ name = \"a\" }"));
        assert_eq!((search.start_ns, search.end_ns), (10_000_000_000, 20_999_999_999));
        let TraceSearchRequest::Traceql(slow) = parse("q=%7Bname%3D%22a%22%7D&minDuration=100ms").unwrap()
        else {
            panic!("expected a TraceQL search");
        };
        let expected = parse_span_stages(r#"{ name = "a" } | { traceDuration >= 100ms }"#).unwrap();
        assert_eq!(parse_span_stages(&slow.query).unwrap(), expected);
        let TraceSearchRequest::Conditions(tags) =
            parse("tags=service.name%3Dshop%20name%3Da&minDuration=100ms&maxDuration=1s").unwrap()
        else {
            panic!("expected a search by conditions");
        };
        assert_eq!((tags.conditions.len(), tags.limit, tags.spans_per_trace), (2, 20, 3));
        assert_eq!((tags.min_trace_ns, tags.max_trace_ns), (100_000_000, 1_000_000_000));
        for invalid in [
            "limit=x",
            "limit=10001",
            "minDuration=long",
            "minDuration=2s&maxDuration=1s",
            "start=20&end=10",
            "q=%7B",
            "tags=a",
            "q=%7B%7D&tags=a=b",
        ] {
            assert_eq!(parse(invalid).unwrap_err().kind().status(), 400, "{invalid}");
        }
    }
}
