//! The `query` tool: runs PromQL, LogQL, TraceQL or SQL and summarizes the result.

mod logs;
mod series;
mod traces;

use serde_json::{Value, json};
use tricord_api::Endpoint;
use tricord_api::client::ApiRequest;
use tricord_api::client::prometheus::QueryResult;
use tricord_api::client::tempo::TraceqlResult;
use tricord_api::routes::{loki, prometheus, tempo};
use tricord_model::parse_duration_ms;
use tricord_traceql::ast::Body;

use super::{END, START, ToolDefinition, query_screen, sql};
use crate::api::ApiSession;
use crate::arguments::{Arguments, Parameter, ParameterType};
use crate::error::Error;
use crate::json::items;
use crate::output::ToolOutput;
use crate::time::{HOUR_MS, TimeRange, format_seconds};

pub(super) static TOOL: ToolDefinition = ToolDefinition {
    name: "query",
    description: "Runs a query. Returns series as min, max, avg, last and a few points; logs as patterns with \
                  counts and examples; the newest traces as summaries; and SQL rows. In SQL, filter time by \
                  $start and $end.",
    parameters: &[
        Parameter::new("language", ParameterType::Choice(&["promql", "logql", "traceql", "sql"]), "")
            .required(),
        QUERY,
        START,
        END,
        STEP,
        Parameter::new("instant", ParameterType::Flag, "For series: return one value, evaluated at end"),
        Parameter::new("raw", ParameterType::Flag, "For logs: return the newest lines with all labels"),
        Parameter::new(
            "limit",
            ParameterType::Count(1, 200),
            "Traces or raw lines (default 10), or rows (100)",
        ),
    ],
    examples: &[EXAMPLES[0], EXAMPLES[1], EXAMPLES[2], SQL_EXAMPLE],
    run: |arguments, api| Box::pin(run(arguments, api)),
};

pub(super) const QUERY: Parameter = Parameter::text(
    "query",
    "Such as sum by (job) (rate(m_total[5m])), {service_name=\"a\"} |= \"error\" or { status = error }",
)
.required();
pub(super) const STEP: Parameter =
    Parameter::text("step", "Resolution of series. Default: 1/60 of the range");
pub(super) const EXAMPLES: &[&str] = &[
    r#"{"language": "promql", "query": "sum by (job) (rate(http_requests_total{code=~\"5..\"}[5m]))"}"#,
    r#"{"language": "logql", "query": "{service_name=\"shop\"} |= \"error\" | json | status >= 500"}"#,
    r#"{"language": "traceql", "query": "{ resource.service.name = \"shop\" && status = error }"}"#,
];
const SQL_EXAMPLE: &str = r#"{"language": "sql", "query": "SELECT service_name, count(*) FROM spans WHERE time BETWEEN $start AND $end GROUP BY 1"}"#;

const DEFAULT_STEPS: u64 = 60;
const DEFAULT_LIMIT: usize = 10;
/// Maximum number of series that a PromQL query returns. The API warns if there are more.
const MAX_SERIES: usize = 1000;

const SERIES_HINT: &str = "Series are sorted by their maximum. The statistics cover the evaluated steps, so set a \
                           shorter step to see short spikes.";
const EMPTY_HINT: &str =
    "Nothing matched. Check the names and values with discover, or widen the time range.";

/// The data of a result, and its hint.
type QuerySummary = (Value, &'static str);

async fn run(arguments: &Arguments, api: &ApiSession) -> Result<ToolOutput, Error> {
    let (language, range) = (arguments.text("language"), arguments.range(HOUR_MS)?);
    let (data, hint) = match language {
        "promql" => run_promql(arguments, api, range).await?,
        "logql" => run_logql(arguments, api, range).await?,
        "sql" => return sql::run_query(arguments, api, range).await,
        _ => run_traceql(arguments, api, range).await?,
    };
    let has_results =
        data.as_object().is_some_and(|fields| fields.values().any(|list| !items(list).is_empty()));
    let screen = query_screen(language, arguments.text("query"));
    Ok(ToolOutput::new(range, data, screen, if has_results { hint } else { EMPTY_HINT }))
}

async fn run_promql(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<QuerySummary, Error> {
    let request = if arguments.flag("instant") {
        instant_request(&prometheus::QUERY, arguments, range)
    } else {
        range_request(&prometheus::QUERY_RANGE, arguments, range)?
    };
    let response = fetch_result(api, request.param("limit", MAX_SERIES)).await?;
    Ok((json!({"series": series::summarize_prometheus(&response)}), SERIES_HINT))
}

async fn run_logql(arguments: &Arguments, api: &ApiSession, range: TimeRange) -> Result<QuerySummary, Error> {
    let is_raw = arguments.flag("raw");
    let limit = if is_raw { arguments.count("limit").unwrap_or(DEFAULT_LIMIT) } else { logs::SAMPLED_LINES };
    let request = if arguments.flag("instant") {
        instant_request(&loki::QUERY, arguments, range)
    } else {
        // One more line shows whether the limit cut off the result.
        range_request(&loki::QUERY_RANGE, arguments, range)?.param("limit", limit + 1)
    };
    let response = fetch_result(api, request).await?;
    let QueryResult::Streams(streams) = &response else {
        return Ok((json!({"series": series::summarize_prometheus(&response)}), SERIES_HINT));
    };

    let mut lines = logs::read_lines(streams);
    let has_older_lines = lines.len() > limit;
    lines.truncate(limit);
    let (mut data, hint) = if is_raw {
        (logs::list_lines(&lines), "Lines are newest first. To read older lines, set end to the last time.")
    } else {
        let hint = "Patterns count all matching lines, with errors first; <_> is a wildcard. other_lines are recent \
                    lines that fit no pattern. Set raw for all labels, or pass a trace_id to get_trace.";
        (logs::summarize_patterns(api, arguments.text("query"), range, &lines).await?, hint)
    };
    data["has_older_lines"] = Value::from(has_older_lines);
    Ok((data, hint))
}

async fn run_traceql(
    arguments: &Arguments,
    api: &ApiSession,
    range: TimeRange,
) -> Result<QuerySummary, Error> {
    // The search reports the error of an invalid query.
    let parsed = tricord_traceql::parse(arguments.text("query")).ok();
    if parsed.as_ref().is_some_and(|query| matches!(query.body, Body::Series(_))) {
        let endpoint = if arguments.flag("instant") { &tempo::QUERY } else { &tempo::QUERY_RANGE };
        let response: TraceqlResult = api.get_bare(range_request(endpoint, arguments, range)?).await?;
        if let Some(message) = &response.message {
            api.warn(message.clone());
        }
        return Ok((json!({"series": series::summarize_tempo(&response)}), SERIES_HINT));
    }
    let limit = arguments.count("limit").unwrap_or(DEFAULT_LIMIT);
    let search = parsed.map_or_else(|| arguments.text("query").to_owned(), traces::select_span_identity);
    let request = tempo::SEARCH.request(&()).param("q", search.as_str()).params(&range.to_pairs());
    let response: TraceqlResult =
        api.get_bare(request.param("limit", limit + 1).param("spss", traces::SPANS_PER_SET)).await?;
    let found = response.traces.unwrap_or_default();
    let summaries: Vec<Value> = found.iter().take(limit).map(traces::summarize_trace).collect();
    let hint = "Traces are newest first. Pass a trace_id to get_trace. To count spans, append \
                `| count_over_time()` and set instant.";
    Ok((json!({"traces": summaries, "has_older_traces": found.len() > limit}), hint))
}

async fn fetch_result(api: &ApiSession, request: ApiRequest) -> Result<QueryResult, Error> {
    Ok(QueryResult::from_body(&api.get_body(request.target).await?)?)
}

fn instant_request(endpoint: &'static Endpoint, arguments: &Arguments, range: TimeRange) -> ApiRequest {
    endpoint.request(&()).param("query", arguments.text("query")).param("time", format_seconds(range.end_ms))
}

/// Returns a request with the query, the time range and the step.
pub(super) fn range_request(
    endpoint: &'static Endpoint,
    arguments: &Arguments,
    mut range: TimeRange,
) -> Result<ApiRequest, Error> {
    let step_ms = match arguments.text("step") {
        "" => Some(range.duration_ms().unsigned_abs().div_ceil(DEFAULT_STEPS * 1000) * 1000),
        text => parse_duration_ms(text).or_else(|| parse_duration_ms(&format!("{text}s"))),
    };
    let Some(step_ms) = step_ms.and_then(|ms| i64::try_from(ms).ok()).filter(|ms| *ms > 0) else {
        return Err(Error::InvalidArgument("invalid step: expected a duration such as 30s or 5m".to_owned()));
    };
    if arguments.text("language") == "promql" {
        // PromQL counts steps from the start. Move the start so that the last step has the newest data.
        range.start_ms += range.duration_ms() % step_ms;
    }
    let request = endpoint.request(&()).param("query", arguments.text("query"));
    Ok(request.params(&range.to_pairs()).param("step", format_seconds(step_ms)))
}
