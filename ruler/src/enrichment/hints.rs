//! Looks up troubleshooting hints for a service at the time of an alert: an example trace, error logs, new
//! versions and resource attributes. Hints are best effort, so a failed lookup only omits its hint.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use reqwest::Url;
use tricord_model::{Tenant, escape_regexp};
use tricord_promql::value::EvalGrid;
use tricord_rules::{QueryLanguage, RuleExpression, samples_at_step};

use crate::backend::{BackendError, QueryBackend, TraceMatch};
use crate::incidents::ServiceId;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// How far before the alert to search for traces and logs.
const LOOKBACK_MS: i64 = 10 * MINUTE_MS;
/// Number of recent traces to search. If no trace has an error, the hint links to the slowest of them.
const MAX_TRACES: u32 = 20;
const MAX_LINE_CHARS: usize = 240;
/// Maximum number of versions to check against older spans.
const MAX_VERSIONS: usize = 3;

/// Pairs of a resource attribute, as a label name, and the annotation that it provides. For each annotation,
/// the first attribute that is present wins. `service_version` is listed only so that it is queried.
const ATTRIBUTE_ANNOTATIONS: [(&str, &str); 8] = [
    ("service_owner", "owner"),
    ("owner", "owner"),
    ("team", "owner"),
    ("service_runbook_url", "runbook_url"),
    ("runbook_url", "runbook_url"),
    ("runbook", "runbook_url"),
    ("service_criticality", "urgency"),
    ("service_version", ""),
];
const VERSION_LABEL: &str = "service_version";

/// The parameters of a hint lookup.
pub(super) struct HintRequest {
    pub(super) tenants: Vec<Tenant>,
    pub(super) service_id: ServiceId,
    /// When the alert started firing, in milliseconds.
    pub(super) time_ms: i64,
    /// The number of log lines to include.
    pub(super) log_lines: u32,
    /// The base URL for links.
    pub(super) external_url: String,
}

/// The troubleshooting hints for one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServiceHints {
    /// Values by annotation name.
    pub(super) annotations: BTreeMap<String, String>,
    /// A description of the versions that appeared within the last hour.
    pub(super) recent_change: Option<String>,
}

/// Resource attributes, keyed by their label names.
type ResourceAttributes = BTreeMap<String, String>;

/// Quotes `text` as a string literal that is valid in PromQL, LogQL and TraceQL.
pub(super) fn quote_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Searches traces, `target_info` and logs concurrently, and then checks for new versions.
pub(super) async fn find_hints(queries: Arc<dyn QueryBackend>, request: HintRequest) -> ServiceHints {
    let lookup = HintLookup { queries: &*queries, request: &request };
    let time_ms = request.time_ms;
    let time_range = time_ms.saturating_sub(LOOKBACK_MS)..time_ms.saturating_add(MINUTE_MS);
    let (failed, newest, resources, lines) = tokio::join!(
        lookup.search_traces("&& status = error", time_range.clone(), 1),
        lookup.search_traces("", time_range.clone(), MAX_TRACES),
        lookup.target_resources(time_ms),
        lookup.error_logs(time_range),
    );
    let (failed, newest) = (ok_or_empty(failed), ok_or_empty(newest));
    let mut hints = ServiceHints::default();
    let slowest = newest.iter().max_by_key(|trace| trace.duration_ms);
    if let Some(trace) = failed.first().or(slowest) {
        hints.set_if_missing(
            "trace_url",
            lookup.build_url(&format!("api/v1/traces/{}/analysis", trace.id), &[]),
        );
    }
    if let Some((query, range, lines)) = lines {
        let [start, end] = [range.start, range.end].map(|ms| format!("{ms}000000"));
        let params = [("query", query.as_str()), ("start", start.as_str()), ("end", end.as_str())];
        hints.set_if_missing("logs_url", lookup.build_url("loki/api/v1/query_range", &params));
        if request.log_lines > 0 {
            hints.set_if_missing("log_lines", lines.join("\n"));
        }
    }
    let span_resources: Vec<ResourceAttributes> = failed.iter().chain(&newest).map(trace_resource).collect();
    for (attribute, annotation) in ATTRIBUTE_ANNOTATIONS {
        let value = resources.iter().chain(&span_resources).find_map(|resource| resource.get(attribute));
        if let Some(value) = value.filter(|_| !annotation.is_empty()) {
            hints.set_if_missing(annotation, value.clone());
        }
    }
    let (target_versions, span_versions) = (versions(&resources), versions(&span_resources));
    let new_versions = match target_versions.is_empty() {
        false => lookup.new_versions_in_target_info(target_versions).await,
        true => lookup.new_versions_in_spans(span_versions).await,
    };
    if !new_versions.is_empty() {
        let new_versions = new_versions.into_iter().collect::<Vec<_>>().join(", ");
        let service = &request.service_id.service;
        hints.recent_change =
            Some(truncate_line(&format!("{service} changed to version {new_versions} within the last hour")));
    }
    hints
}

impl ServiceHints {
    fn set_if_missing(&mut self, name: &str, text: String) {
        self.annotations.entry(name.to_owned()).or_insert(text);
    }
}

struct HintLookup<'a> {
    queries: &'a dyn QueryBackend,
    request: &'a HintRequest,
}

impl HintLookup<'_> {
    fn build_url(&self, path: &str, params: &[(&str, &str)]) -> String {
        let query = Url::parse_with_params("http://here", params).ok();
        let query = query.as_ref().and_then(Url::query).filter(|query| !query.is_empty());
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        format!("{}/{path}{query}", self.request.external_url.trim_end_matches('/'))
    }

    async fn search_traces(
        &self,
        extra_filter: &str,
        range_ms: Range<i64>,
        limit: u32,
    ) -> Result<Vec<TraceMatch>, BackendError> {
        let ServiceId { service, environment } = &self.request.service_id;
        let environment = environment.as_deref().map(quote_string).map(|name| {
            format!(
                " && (resource.deployment.environment.name = {name} || resource.deployment.environment = {name})"
            )
        });
        let query = format!(
            "{{ resource.service.name = {}{} {extra_filter} }} | select(resource.service.version, \
             resource.service.criticality, resource.service.owner, resource.owner, resource.team, \
             resource.service.runbook_url, resource.runbook_url, resource.runbook)",
            quote_string(service),
            environment.unwrap_or_default(),
        );
        self.queries.search_traces(&self.request.tenants, &query, range_ms, limit).await
    }

    /// Returns the query for the service's error logs, its time range and the newest matching lines, or
    /// `None` if there are no such lines.
    async fn error_logs(&self, range_ms: Range<i64>) -> Option<(String, Range<i64>, Vec<String>)> {
        let ServiceId { service, environment } = &self.request.service_id;
        let mut query =
            format!("{{service_name={}}} | detected_level=~\"error|critical|fatal\"", quote_string(service));
        if let Some(environment) = environment {
            // Also match lines without an environment, because they may belong to any.
            let name = quote_string(&format!("|{}", escape_regexp(environment)));
            query += &format!(" | deployment_environment_name=~{name} | deployment_environment=~{name}");
        }
        // Fetch at least one line, to find out whether there are any errors.
        let limit = self.request.log_lines.max(1);
        let lines = self.queries.search_logs(&self.request.tenants, &query, range_ms.clone(), limit).await;
        let lines: Vec<String> = ok_or_empty(lines).iter().map(|line| truncate_line(line)).collect();
        (!lines.is_empty()).then_some((query, range_ms, lines))
    }

    /// Returns the service's resource attributes from `target_info` at `time_ms`.
    async fn target_resources(&self, time_ms: i64) -> Vec<ResourceAttributes> {
        let ServiceId { service, environment } = &self.request.service_id;
        let job = quote_string(&format!("(.+/)?{}", escape_regexp(service)));
        let environment = environment.as_ref().map(|name| {
            let name = quote_string(&format!("|{}", escape_regexp(name)));
            format!(",deployment_environment_name=~{name},deployment_environment=~{name}")
        });
        let names = ATTRIBUTE_ANNOTATIONS.map(|(attribute, _)| attribute).join(", ");
        let query =
            format!("group by ({names}) (target_info{{job=~{job}{}}})", environment.unwrap_or_default());
        let Ok(expression) = RuleExpression::parse(&query, Some(QueryLanguage::PromQl)) else {
            return Vec::new();
        };
        let value =
            self.queries.evaluate_query(&self.request.tenants, &expression, EvalGrid::instant(time_ms)).await;
        let Ok(value) = value else { return Vec::new() };
        let pairs = |labels: tricord_model::Labels| {
            labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let samples = samples_at_step(&value, 0).unwrap_or_default();
        samples.into_iter().map(|sample| pairs(sample.labels)).collect()
    }

    /// Returns the `versions` that were not in `target_info` an hour before the alert. Returns an empty set
    /// if `target_info` had no versions then.
    async fn new_versions_in_target_info(&self, versions: BTreeSet<String>) -> BTreeSet<String> {
        let earlier_versions =
            self::versions(&self.target_resources(self.request.time_ms.saturating_sub(HOUR_MS)).await);
        if earlier_versions.is_empty() {
            earlier_versions
        } else {
            versions.difference(&earlier_versions).cloned().collect()
        }
    }

    /// Returns the `versions` that no span had between two hours and one hour before the alert. Returns an
    /// empty set if the service had no spans then.
    async fn new_versions_in_spans(&self, versions: BTreeSet<String>) -> BTreeSet<String> {
        let until_ms = self.request.time_ms.saturating_sub(HOUR_MS);
        let earlier_range_ms = until_ms.saturating_sub(HOUR_MS)..until_ms;
        let mut new_versions = BTreeSet::new();
        // If a query fails, the version does not count as new.
        let has_spans = async |extra_filter: &str| {
            self.search_traces(extra_filter, earlier_range_ms.clone(), 1)
                .await
                .map(|traces| !traces.is_empty())
        };
        if versions.is_empty() || !matches!(has_spans("").await, Ok(true)) {
            return new_versions;
        }
        for version in versions.into_iter().take(MAX_VERSIONS) {
            let version_filter = format!("&& resource.service.version = {}", quote_string(&version));
            if matches!(has_spans(&version_filter).await, Ok(false)) {
                new_versions.insert(version);
            }
        }
        new_versions
    }
}

/// Logs a failed lookup and treats it as an empty result.
fn ok_or_empty<T>(result: Result<Vec<T>, BackendError>) -> Vec<T> {
    result.unwrap_or_else(|error| {
        tracing::debug!(%error, "hint lookup failed; sending the alert without this hint");
        Vec::new()
    })
}

fn trace_resource(trace: &TraceMatch) -> ResourceAttributes {
    trace.attributes.iter().map(|(name, value)| (name.replace('.', "_"), value.clone())).collect()
}

fn versions(resources: &[ResourceAttributes]) -> BTreeSet<String> {
    resources.iter().filter_map(|resource| resource.get(VERSION_LABEL)).cloned().collect()
}

/// Truncates `text` to [`MAX_LINE_CHARS`] and replaces control characters with spaces.
fn truncate_line(text: &str) -> String {
    let mut chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let prefix: String = chars.by_ref().take(MAX_LINE_CHARS).collect();
    if chars.next().is_some() { prefix + "…" } else { prefix }
}
