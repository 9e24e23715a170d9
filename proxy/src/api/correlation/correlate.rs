//! `GET /api/v1/correlate`: finds the data that is related to a starting point.

use tricord_agent_control::CountSource;
use tricord_api::time::DurationParam;
use tricord_api::types::correlate::{CorrelateParams, CorrelateReport, Relation};
use tricord_correlation::Period;
use tricord_correlation::correlate::{self, CorrelateRequest, StartingPoint, TraceReference, parse_hex_id};
use tricord_engine::Error;
use tricord_model::time_units::MINUTE_MS;
use tricord_model::{Labels, MatchOp, Signal};
use tricord_promql::parser::parse_selector;

use super::request::{reply, source_link_overrides, start_session};
use crate::api::traces::parse_trace_reference;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};

const DEFAULT_WINDOW_MINUTES: i64 = 2;
const MAX_WINDOW_MINUTES: i64 = 12 * 60;
const DEFAULT_LOOKBACK_MINUTES: i64 = 60;
const MAX_LOOKBACK_MINUTES: i64 = 31 * 24 * 60;
const DEFAULT_EXAMPLES: u64 = 3;
const MAX_EXAMPLES: u64 = 20;
const MAX_LABELS: usize = 1_000;

pub(super) async fn correlate(call: ApiCall, params: CorrelateParams) -> ApiResult<CorrelateReport> {
    let request = parse_request(&params, &call);
    let query = async {
        let request = request?;
        let session = start_session(&call.proxy, &call.context)?;
        let report = correlate::correlate(&session, &request).await?;

        let warning = match find_counted_period(&report) {
            Some(period) => call.proxy.sampling_warning(&call.context, CountSource::Spans, period).await,
            None => None,
        };
        reply(&report, session, &call.context).map(|reply| reply.with_warning(warning))
    };
    call.proxy.observe("correlation", query).await.map(TypedReply::from_rendered)
}

/// Returns the earliest period whose spans were counted. The count of a single trace is not extrapolated.
fn find_counted_period(report: &CorrelateReport) -> Option<Period> {
    let spans = report.neighbors.iter().filter(|neighbor| neighbor.signal == Signal::Traces);
    let counted = spans.filter(|neighbor| neighbor.relation != Relation::Trace);
    counted.map(|neighbor| neighbor.period).min_by_key(|period| period.start_ms)
}

fn parse_request(params: &CorrelateParams, call: &ApiCall) -> Result<CorrelateRequest, Error> {
    let max_examples = params.limit.unwrap_or(DEFAULT_EXAMPLES);
    if max_examples > MAX_EXAMPLES {
        return Err(Error::invalid_parameter("limit", format!("must be at most {MAX_EXAMPLES}")));
    }
    let source_links = source_link_overrides(&call.proxy, &call.context)?;
    Ok(CorrelateRequest {
        start: parse_start(params)?,
        time_ms: params.time.map(|time| time.0),
        now_ms: call.context.now_ms,
        window_ms: resolve_duration_ms(params.window, "window", DEFAULT_WINDOW_MINUTES, MAX_WINDOW_MINUTES)?,
        lookback_ms: resolve_duration_ms(
            params.lookback,
            "lookback",
            DEFAULT_LOOKBACK_MINUTES,
            MAX_LOOKBACK_MINUTES,
        )?,
        environment: params.environment.clone(),
        signals: parse_signals(&params.signals)?,
        max_examples: max_examples as usize,
        source_links,
        definitions: call.proxy.entity_definitions(),
    })
}

fn parse_start(params: &CorrelateParams) -> Result<StartingPoint, Error> {
    let candidates = [
        ("alert", &params.alert),
        ("series", &params.series),
        ("exemplar", &params.exemplar),
        ("log", &params.log),
        ("trace_id", &params.trace_id),
        ("span_id", &params.span_id),
        ("id", &params.id),
    ];
    let (given, values): (Vec<&str>, Vec<&String>) =
        candidates.into_iter().filter(|(_, value)| !value.is_empty()).unzip();

    match given.as_slice() {
        ["alert" | "series" | "exemplar" | "log"] | ["series", "exemplar"] => {
            let sets = given.iter().zip(values).map(|(name, value)| parse_labels(name, value));
            let sets = sets.collect::<Result<Vec<Labels>, Error>>()?;
            let labels = Labels::from_pairs(sets.iter().flat_map(|labels| labels.iter()));
            if labels.len() > MAX_LABELS {
                return Err(Error::invalid_parameter(
                    given[0],
                    format!("must have at most {MAX_LABELS} labels"),
                ));
            }
            Ok(StartingPoint::Labels { labels, line: params.line.clone() })
        }
        ["trace_id"] | ["trace_id", "span_id"] => {
            let span_id = match params.span_id.as_str() {
                "" => None,
                text => Some(parse_hex_id(text).ok_or_else(|| {
                    Error::invalid_parameter("span_id", "expected up to 16 hex digits, not all zero")
                })?),
            };
            Ok(StartingPoint::Trace(TraceReference { span_id, ..parse_trace_reference(&params.trace_id)? }))
        }
        ["id"] => match params.id.split_once('=') {
            Some((name, value)) => Ok(StartingPoint::Id { name: name.to_owned(), value: value.to_owned() }),
            None => Err(Error::invalid_parameter("id", "expected NAME=VALUE, such as order.id=1234")),
        },
        _ => Err(Error::BadData(
            "set exactly one starting point: alert, series, exemplar, log, trace_id or id".to_owned(),
        )),
    }
}

/// Parses a label set that is written as a selector or as a JSON object.
fn parse_labels(name: &str, text: &str) -> Result<Labels, Error> {
    if let Ok(labels) = serde_json::from_str::<Labels>(text) {
        return Ok(labels);
    }
    let invalid = |reason: String| {
        Error::invalid_parameter(
            name,
            format!("expected labels such as {{job=\"cart\"}} or a JSON object: {reason}"),
        )
    };
    let matchers = parse_selector(text).map_err(|error| invalid(error.to_string()))?;
    if let Some(matcher) = matchers.iter().find(|matcher| matcher.op != MatchOp::Equal) {
        return Err(invalid(format!("{matcher} is not an equality")));
    }
    Ok(Labels::from_pairs(matchers.iter().map(|matcher| (matcher.name.as_str(), matcher.value.as_str()))))
}

fn resolve_duration_ms(
    duration: Option<DurationParam>,
    name: &str,
    default_minutes: i64,
    max_minutes: i64,
) -> Result<i64, Error> {
    let duration_ms = duration.map_or(default_minutes * MINUTE_MS, |duration| duration.0);
    if !(1..=max_minutes * MINUTE_MS).contains(&duration_ms) {
        return Err(Error::invalid_parameter(
            name,
            format!("must be positive and at most {}h", max_minutes / 60),
        ));
    }
    Ok(duration_ms)
}

fn parse_signals(text: &str) -> Result<Vec<Signal>, Error> {
    if text.is_empty() {
        return Ok(Signal::ALL.to_vec());
    }
    let parse = |name: &str| match name.trim() {
        "metrics" => Ok(Signal::Metrics),
        "logs" => Ok(Signal::Logs),
        "traces" => Ok(Signal::Traces),
        "profiles" => Ok(Signal::Profiles),
        other => Err(Error::invalid_parameter(
            "signals",
            format!("expected metrics, logs, traces or profiles, got {other:?}"),
        )),
    };
    text.split(',').map(parse).collect()
}
