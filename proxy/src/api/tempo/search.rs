//! Trace search, with TraceQL or with the legacy parameters `tags`, `minDuration` and `maxDuration`.

use axum::extract::State;
use tricord_fragment::trace::{SearchQuery, TraceqlSearch};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::traceql::Search;
use tricord_traceql::ast::{Body, Stage};
use tricord_traceql::value::read_duration;

use super::error::{Failure, wrong_query};
use super::legacy_tags::legacy_tags;
use super::params::time_range;
use super::render;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::api::traces::MAX_TRACES;
use crate::state::Proxy;

/// Default number of traces per search, as in Tempo.
const DEFAULT_LIMIT: u64 = 20;
const DEFAULT_SPANS_PER_SET: u64 = 3;

/// `GET /api/search`
pub(super) async fn search(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let search = read(&context)?;
        let queries = proxy.span_queries(&context).await?;
        let found = search.run(&queries).await?;
        let answer = ApiResponse::parts("application/json", render::search(found.items));
        Ok(answer.with_missing_shards(found.missing).holding(queries))
    };
    Ok(proxy.observe("trace", answer).await?)
}

/// Parses a query and returns the stages that select spans. For a metrics query, these are the stages before
/// the metrics function.
fn spans(text: &str) -> Result<Vec<Stage>, Error> {
    match tricord_traceql::parse(text).map_err(wrong_query)?.body {
        Body::Spans(stages) => Ok(stages),
        Body::Series(series) => match series.metrics().as_slice() {
            [metric] => Ok(metric.spans.clone()),
            _ => Err(Error::BadData("a search takes spans, not series".to_owned())),
        },
    }
}

/// Builds the search that data nodes run for `stages`.
pub(super) fn query(context: &RequestContext, stages: &[Stage]) -> Result<TraceqlSearch, Error> {
    let ((start_ns, end_ns), (limit, spans_per_set)) = (time_range(context)?, counts(context)?);
    let query = stages.iter().map(Stage::to_string).collect::<Vec<_>>().join(" | ");
    Ok(TraceqlSearch { query, start_ns, end_ns, limit, spans_per_set })
}

/// Returns the maximum number of traces (`limit`) and of spans per span set (`spss`).
fn counts(context: &RequestContext) -> Result<(u32, u32), Error> {
    let count = |name: &str, default: u64, most: u64| match context.params.count(name)? {
        0 => Ok(default),
        count if count > most => Err(Error::parameter(name, format!("at most {most} are allowed"))),
        count => Ok(count),
    };
    let limit = count("limit", DEFAULT_LIMIT, MAX_TRACES)? as u32;
    Ok((limit, count("spss", DEFAULT_SPANS_PER_SET, 1000)? as u32))
}

/// Parses the parameters of a search.
pub(super) fn read(context: &RequestContext) -> Result<Search, Error> {
    let params = &context.params;
    let older = ["tags", "minDuration", "maxDuration"];
    if older.iter().all(|name| params.get(name).is_empty()) {
        return Ok(Search::Traceql(query(context, &spans(params.get("q"))?)?));
    }
    let ((start_ns, end_ns), (limit, spans_per_trace)) = (time_range(context)?, counts(context)?);
    if !params.get("q").is_empty() {
        return Err(Error::BadData(format!("q goes without {}: put all of it into q", older.join(", "))));
    }
    let duration = |name: &str| match params.get(name) {
        "" => Ok(0),
        text => match read_duration(text) {
            Some(nanos) => Ok(nanos as u64),
            None => Err(Error::parameter(name, "give a duration such as 100ms")),
        },
    };
    let (min_trace_ns, max_trace_ns) = (duration("minDuration")?, duration("maxDuration")?);
    if max_trace_ns > 0 && min_trace_ns > max_trace_ns {
        return Err(Error::parameter("maxDuration", "must not be less than minDuration"));
    }
    Ok(Search::Older(SearchQuery {
        conditions: legacy_tags(params.get("tags"))?,
        start_ns,
        end_ns,
        min_trace_ns,
        max_trace_ns,
        limit,
        spans_per_trace,
        select: vec![],
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::context::Origin;
    use crate::api::params::Params;
    use crate::http_status::HttpStatus;

    fn ask(text: &str) -> Result<Search, Error> {
        let params = Params::parse(&[text.as_bytes()]);
        read(&RequestContext { tenants: Default::default(), params, origin: Origin::default(), now_ms: 0 })
    }

    #[test]
    fn parameters_become_a_query() {
        let Search::Traceql(found) = ask("q=%7Bname%3D%22a%22%7D&limit=7&spss=2&start=10&end=20").unwrap()
        else {
            panic!("it is TraceQL");
        };
        assert_eq!((found.limit, found.spans_per_set, found.query.as_str()), (7, 2, "{ name = \"a\" }"));
        assert_eq!((found.start_ns, found.end_ns), (10_000_000_000, 20_999_999_999));
        let Search::Older(older) =
            ask("tags=service.name%3Dshop%20name%3Da&minDuration=100ms&maxDuration=1s").unwrap()
        else {
            panic!("it has tags");
        };
        assert_eq!((older.conditions.len(), older.limit, older.spans_per_trace), (2, 20, 3));
        assert_eq!((older.min_trace_ns, older.max_trace_ns), (100_000_000, 1_000_000_000));
        for wrong in [
            "limit=x",
            "limit=10001",
            "minDuration=long",
            "minDuration=2s&maxDuration=1s",
            "start=20&end=10",
            "q=%7B",
            "tags=a",
            "q=%7B%7D&tags=a=b",
        ] {
            assert_eq!(ask(wrong).unwrap_err().kind().status(), 400, "{wrong}");
        }
    }
}
