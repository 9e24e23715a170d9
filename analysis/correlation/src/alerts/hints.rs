//! Looks up troubleshooting hints for a service at the time of an alert: an example trace, error logs, and the
//! owner and other properties from tag tables and resource attributes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::join5;
use tricord_engine::Error;
use tricord_engine::catalog::ResourceIdentity;
use tricord_engine::tags::table::TagTable;
use tricord_fragment::trace::TraceSummary;
use tricord_model::logs::level::ERROR_LEVELS;
use tricord_model::text::quote;
use tricord_model::{Labels, TraceId, escape_regexp, protobuf};
use tricord_promql::value::EvalGrid;

use crate::period::{MINUTE_MS, Period};
use crate::resource::{ServiceId, ServiceSelectors, any_of};
use crate::session::CorrelationSession;
/// How far before the alert to search for traces and logs.
const LOOKBACK_MS: i64 = 10 * MINUTE_MS;
/// How old the latest sample of a series may be.
const SAMPLE_LOOKBACK_MS: i64 = 5 * MINUTE_MS;
/// Number of recent traces to search. If no trace has an error, the hint is the slowest of them.
const MAX_TRACES: u32 = 20;
/// The tags that name a service's owner, in order of precedence.
const OWNER_TAGS: [&str; 2] = ["team", "owner"];
/// Pairs of a resource attribute and the annotation that it provides. For each annotation, the first
/// attribute that is present wins.
const ATTRIBUTE_ANNOTATIONS: [(&str, &str); 7] = [
    ("service.owner", "owner"),
    ("owner", "owner"),
    ("team", "owner"),
    ("service.runbook_url", "runbook_url"),
    ("runbook_url", "runbook_url"),
    ("runbook", "runbook_url"),
    ("service.criticality", "urgency"),
];

/// The parameters of a hint lookup.
#[derive(Clone, Debug)]
pub struct HintRequest {
    /// The service, which is the key for tag tables.
    pub service: ServiceId,
    /// The fields of the service that select its traces, logs and series.
    pub selector: ServiceId,
    /// When the alert started firing, in Unix milliseconds.
    pub time_ms: i64,
    /// Maximum number of log lines, at least 1.
    pub max_lines: u32,
}

/// The troubleshooting hints for one service.
#[derive(Debug, Default)]
pub struct AlertHints {
    /// The newest failed trace, or else the slowest of the newest traces.
    pub trace: Option<TraceId>,
    /// The service's error logs, if it has any.
    pub error_lines: Option<ErrorLines>,
    /// The values of `owner`, `runbook_url` and `urgency`.
    pub annotations: BTreeMap<&'static str, String>,
    /// The errors of the lookups whose hints are missing.
    pub errors: Vec<Error>,
}

/// A query for error logs, and its result.
#[derive(Debug)]
pub struct ErrorLines {
    /// The LogQL query.
    pub query: String,
    /// The time range of the query, in Unix milliseconds.
    pub range_ms: Range<i64>,
    /// The newest lines.
    pub lines: Vec<String>,
}

/// Returns the grid of an instant query, with the lookback that the session takes from the step.
pub(super) fn instant_grid(time_ms: i64) -> EvalGrid {
    EvalGrid { step_ms: SAMPLE_LOOKBACK_MS, ..EvalGrid::instant(time_ms) }
}

/// Searches traces, logs, `target_info` and tag tables concurrently. A failed lookup only omits its hint.
#[tricord_runtime::boxed_future]
pub async fn find_hints(session: &CorrelationSession<'_>, request: &HintRequest) -> AlertHints {
    let (service, selector, time_ms) = (&request.service, &request.selector, request.time_ms);
    let range_ms = time_ms.saturating_sub(LOOKBACK_MS)..time_ms.saturating_add(MINUTE_MS);
    let period = match Period::new("period of an alert", range_ms.start, range_ms.end) {
        Ok(period) => period,
        Err(error) => return AlertHints { errors: vec![error.into()], ..AlertHints::default() },
    };
    let [failed_query, newest_query] = [" && status = error", ""].map(|filter| trace_query(selector, filter));
    let (log_query, target_query) = (error_log_query(selector), target_info_query(selector));
    let (failed, newest, lines, targets, tables) = join5(
        session.search_traces(&failed_query, period, 1),
        session.search_traces(&newest_query, period, MAX_TRACES),
        session.newest_line_texts(&log_query, period, request.max_lines),
        session.evaluate_promql(&target_query, instant_grid(time_ms)),
        session.load_tag_tables(),
    )
    .await;
    let mut errors = Vec::new();
    let (failed, newest) = (ok_or_default(failed, &mut errors), ok_or_default(newest, &mut errors));
    let (lines, targets) = (ok_or_default(lines, &mut errors), ok_or_default(targets, &mut errors));
    let owner = find_owner(&ok_or_default(tables, &mut errors), service, time_ms);

    let targets = targets.into_iter().map(|series| series.labels);
    let mut resources: Vec<Labels> = targets.filter(|target| is_in_namespace(target, selector)).collect();
    resources.extend(failed.iter().chain(&newest).map(selected_attributes));
    let mut annotations: BTreeMap<&'static str, String> =
        owner.map(|owner| ("owner", owner)).into_iter().collect();
    for (attribute, annotation) in ATTRIBUTE_ANNOTATIONS {
        let label = to_label_name(attribute);
        if let Some(value) = resources.iter().find_map(|resource| resource.get(&label)) {
            annotations.entry(annotation).or_insert_with(|| value.to_owned());
        }
    }
    let trace = failed.first().or(newest.iter().max_by_key(|trace| trace.duration_ns));
    AlertHints {
        trace: trace.map(|trace| TraceId(trace.trace_id)),
        error_lines: (!lines.is_empty()).then_some(ErrorLines { query: log_query, range_ms, lines }),
        annotations,
        errors,
    }
}

fn ok_or_default<T: Default>(result: Result<T, Error>, errors: &mut Vec<Error>) -> T {
    result.map_err(|error| errors.push(error)).unwrap_or_default()
}

/// Returns the owner that a tag table defines for `service` at `time_ms`.
fn find_owner(tables: &[Arc<TagTable>], service: &ServiceId, time_ms: i64) -> Option<String> {
    let resource = ResourceIdentity {
        environment: service.environment.clone(),
        namespace: service.namespace.clone(),
        service: service.name.clone(),
        ..ResourceIdentity::default()
    };
    OWNER_TAGS.into_iter().find_map(|tag| {
        tables.iter().find_map(|table| {
            let index = table.tags.iter().position(|name| name == tag)?;
            table.find_row(&resource, time_ms)?.values.get(index).filter(|value| !value.is_empty()).cloned()
        })
    })
}

fn to_label_name(attribute: &str) -> String {
    attribute.replace('.', "_")
}

fn trace_query(service: &ServiceId, filter: &str) -> String {
    let attributes = ATTRIBUTE_ANNOTATIONS.map(|(attribute, _)| format!("resource.{attribute}")).join(", ");
    format!("{{ {}{filter} }} | select({attributes})", service.span_condition())
}

/// Returns matchers that exclude other environments. Data without an environment may belong to any.
fn environment_matchers(service: &ServiceId) -> Vec<String> {
    if service.environment.is_empty() {
        return Vec::new();
    }
    let values = any_of(["", service.environment.as_str()]);
    vec![format!("deployment_environment_name=~{values}"), format!("deployment_environment=~{values}")]
}

/// Filters the scope after the stream selector, because it may be structured metadata.
fn error_log_query(service: &ServiceId) -> String {
    let mut stages = vec![
        format!("{{service_name={}}}", quote(&service.name)),
        format!("detected_level=~{}", any_of(ERROR_LEVELS)),
    ];
    stages.extend(environment_matchers(service));
    if !service.namespace.is_empty() {
        stages.push(format!("service_namespace=~{}", any_of(["", service.namespace.as_str()])));
    }
    stages.join(" | ")
}

fn target_info_query(service: &ServiceId) -> String {
    let mut matchers = environment_matchers(service);
    matchers.push(format!("job=~{}", quote(&format!("(.+/)?{}", escape_regexp(&service.name)))));
    let labels = ATTRIBUTE_ANNOTATIONS.map(|(attribute, _)| to_label_name(attribute)).join(", ");
    format!("group by (job, service_namespace, {labels}) (target_info{{{}}})", matchers.join(", "))
}

/// Returns whether a `target_info` series can be in the namespace of `service`.
fn is_in_namespace(target: &Labels, service: &ServiceId) -> bool {
    let prefix = target.get("job").and_then(|job| job.strip_suffix(service.name.as_str())?.strip_suffix('/'));
    let namespace = target.get("service_namespace").or(prefix);
    service.namespace.is_empty() || namespace.is_none_or(|namespace| namespace == service.namespace)
}

/// Returns the attributes that the query selected from the first matching span, under their label names.
fn selected_attributes(trace: &TraceSummary) -> Labels {
    let span = trace.sets.first().and_then(|set| set.spans.first());
    let mut labels = Labels::empty().to_builder();
    for pair in span.into_iter().flat_map(|span| &span.attributes) {
        if let Some(value) = protobuf::value_text(pair) {
            labels.set(&to_label_name(protobuf::text(pair, 1)), &value);
        }
    }
    labels.finish()
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::{ParserOptions, parse};

    use super::*;

    #[test]
    fn queries_parse_for_names_with_special_characters() {
        let text = "a\"} | \\.*\n\u{1}é".to_owned();
        let service = ServiceId { environment: text.clone(), namespace: text.clone(), name: text };
        tricord_traceql::parse(&trace_query(&service, " && status = error")).unwrap();
        tricord_logql::parse(&error_log_query(&service)).unwrap();
        parse(&target_info_query(&service), &ParserOptions::default()).unwrap();
    }

    #[test]
    fn log_query_accepts_lines_without_an_environment() {
        let service =
            ServiceId { environment: "live".to_owned(), namespace: String::new(), name: "shop".to_owned() };
        let expected = "{service_name=\"shop\"} | detected_level=~\"error|critical|fatal|SEVERE\" \
                        | deployment_environment_name=~\"|live\" | deployment_environment=~\"|live\"";
        assert_eq!(error_log_query(&service), expected);
    }
}
