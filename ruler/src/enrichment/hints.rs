//! Looks up troubleshooting hints for a service at the time of an alert: an example trace, error logs, new
//! versions and resource attributes. Hints are best effort, so a failed lookup only omits its hint.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use reqwest::Url;
use tricord_model::{Tenant, escape_regexp};
use tricord_promql::value::Grid;
use tricord_rules::{Expression, Language, elements_at};

use crate::incidents::Place;
use crate::outside::{Failure, Queries, Trace};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// How far before the alert to search for traces and logs.
const BEFORE_MS: i64 = 10 * MINUTE_MS;
/// If no trace failed, the hint links to the slowest among this number of recent traces.
const TRACES: u32 = 20;
const MAX_CHARS: usize = 240;
/// Maximum number of versions to check against older spans.
const MAX_VERSIONS: usize = 3;

/// Resource attributes, as label names, and the annotation that each one provides. The first match wins. The
/// version is queried, but is not an annotation.
const ATTRIBUTES: [(&str, &str); 8] = [
    ("service_owner", "owner"),
    ("owner", "owner"),
    ("team", "owner"),
    ("service_runbook_url", "runbook_url"),
    ("runbook_url", "runbook_url"),
    ("runbook", "runbook_url"),
    ("service_criticality", "urgency"),
    ("service_version", ""),
];
const VERSION: &str = "service_version";

/// The parameters of a hint lookup.
pub(super) struct Question {
    pub(super) tenants: Vec<Tenant>,
    pub(super) place: Place,
    /// When the alert started firing, in milliseconds.
    pub(super) at_ms: i64,
    /// The number of log lines to include.
    pub(super) lines: u32,
    /// The base URL for links.
    pub(super) external_url: String,
}

/// The troubleshooting hints for one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Hints {
    /// Values by annotation name.
    pub(super) annotations: BTreeMap<String, String>,
    /// A description of the versions that appeared within the last hour.
    pub(super) change: Option<String>,
}

/// Resource attributes, keyed by their label names.
type Resource = BTreeMap<String, String>;

/// Quotes `text` as a string literal that is valid in PromQL, LogQL and TraceQL.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Searches traces, `target_info` and logs concurrently, and then checks for new versions.
pub(super) async fn look(queries: Arc<dyn Queries>, question: Question) -> Hints {
    let look = Look { queries: &*queries, question: &question };
    let at_ms = question.at_ms;
    let now = at_ms.saturating_sub(BEFORE_MS)..at_ms.saturating_add(MINUTE_MS);
    let (failed, newest, resources, lines) = tokio::join!(
        look.traces("&& status = error", now.clone(), 1),
        look.traces("", now.clone(), TRACES),
        look.resources(at_ms),
        look.lines(now),
    );
    let (failed, newest) = (found(failed), found(newest));
    let mut hints = Hints::default();
    let slowest = newest.iter().max_by_key(|trace| trace.duration_ms);
    if let Some(trace) = failed.first().or(slowest) {
        hints.set("trace_url", look.link(&format!("api/v1/traces/{}/analysis", trace.id), &[]));
    }
    if let Some((query, range, lines)) = lines {
        let [start, end] = [range.start, range.end].map(|ms| format!("{ms}000000"));
        let params = [("query", query.as_str()), ("start", start.as_str()), ("end", end.as_str())];
        hints.set("logs_url", look.link("loki/api/v1/query_range", &params));
        if question.lines > 0 {
            hints.set("log_lines", lines.join("\n"));
        }
    }
    let of_spans: Vec<Resource> = failed.iter().chain(&newest).map(resource).collect();
    for (attribute, annotation) in ATTRIBUTES {
        let value = resources.iter().chain(&of_spans).find_map(|resource| resource.get(attribute));
        if let Some(value) = value.filter(|_| !annotation.is_empty()) {
            hints.set(annotation, value.clone());
        }
    }
    let (of_resources, of_spans) = (versions(&resources), versions(&of_spans));
    let new = match of_resources.is_empty() {
        false => look.new_resources(of_resources).await,
        true => look.new_in_spans(of_spans).await,
    };
    if !new.is_empty() {
        let new = new.into_iter().collect::<Vec<_>>().join(", ");
        let service = &question.place.service;
        hints.change = Some(cut(&format!("{service} has version {new} since less than an hour")));
    }
    hints
}

impl Hints {
    fn set(&mut self, name: &str, text: String) {
        self.annotations.entry(name.to_owned()).or_insert(text);
    }
}

struct Look<'a> {
    queries: &'a dyn Queries,
    question: &'a Question,
}

impl Look<'_> {
    fn link(&self, path: &str, params: &[(&str, &str)]) -> String {
        let query = Url::parse_with_params("http://here", params).ok();
        let query = query.as_ref().and_then(Url::query).filter(|query| !query.is_empty());
        let query = query.map(|query| format!("?{query}")).unwrap_or_default();
        format!("{}/{path}{query}", self.question.external_url.trim_end_matches('/'))
    }

    async fn traces(&self, more: &str, time_ms: Range<i64>, limit: u32) -> Result<Vec<Trace>, Failure> {
        let Place { service, environment } = &self.question.place;
        let environment = environment.as_deref().map(quoted).map(|name| {
            format!(
                " && (resource.deployment.environment.name = {name} || resource.deployment.environment = {name})"
            )
        });
        let query = format!(
            "{{ resource.service.name = {}{} {more} }} | select(resource.service.version, \
             resource.service.criticality, resource.service.owner, resource.owner, resource.team, \
             resource.service.runbook_url, resource.runbook_url, resource.runbook)",
            quoted(service),
            environment.unwrap_or_default(),
        );
        self.queries.traces(&self.question.tenants, &query, time_ms, limit).await
    }

    /// Returns the query for the service's error logs, its time range and the newest matching lines, or
    /// `None` if there are no such lines.
    async fn lines(&self, time_ms: Range<i64>) -> Option<(String, Range<i64>, Vec<String>)> {
        let Place { service, environment } = &self.question.place;
        let mut query =
            format!("{{service_name={}}} | detected_level=~\"error|critical|fatal\"", quoted(service));
        if let Some(environment) = environment {
            // Also match lines without an environment, because they may belong to any.
            let name = quoted(&format!("|{}", escape_regexp(environment)));
            query += &format!(" | deployment_environment_name=~{name} | deployment_environment=~{name}");
        }
        // Fetch at least one line, to find out whether there are any errors.
        let limit = self.question.lines.max(1);
        let lines = self.queries.lines(&self.question.tenants, &query, time_ms.clone(), limit).await;
        let lines: Vec<String> = found(lines).iter().map(|line| cut(line)).collect();
        (!lines.is_empty()).then_some((query, time_ms, lines))
    }

    /// Returns the service's resource attributes from `target_info` at `time_ms`.
    async fn resources(&self, time_ms: i64) -> Vec<Resource> {
        let Place { service, environment } = &self.question.place;
        let job = quoted(&format!("(.+/)?{}", escape_regexp(service)));
        let environment = environment.as_ref().map(|name| {
            let name = quoted(&format!("|{}", escape_regexp(name)));
            format!(",deployment_environment_name=~{name},deployment_environment=~{name}")
        });
        let names = ATTRIBUTES.map(|(attribute, _)| attribute).join(", ");
        let query =
            format!("group by ({names}) (target_info{{job=~{job}{}}})", environment.unwrap_or_default());
        let Ok(expression) = Expression::read(&query, Some(Language::PromQl)) else { return Vec::new() };
        let value = self.queries.ask(&self.question.tenants, &expression, Grid::instant(time_ms)).await;
        let Ok(value) = value else { return Vec::new() };
        let pairs = |labels: tricord_model::Labels| {
            labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let elements = elements_at(&value, 0).unwrap_or_default();
        elements.into_iter().map(|element| pairs(element.labels)).collect()
    }

    /// Returns the `versions` that were not in `target_info` an hour before the alert. Returns an empty set
    /// if `target_info` had no versions then.
    async fn new_resources(&self, versions: BTreeSet<String>) -> BTreeSet<String> {
        let before = self::versions(&self.resources(self.question.at_ms.saturating_sub(HOUR_MS)).await);
        if before.is_empty() { before } else { versions.difference(&before).cloned().collect() }
    }

    /// Returns the `versions` that no span had between two hours and one hour before the alert. Returns an
    /// empty set if the service had no spans then.
    async fn new_in_spans(&self, versions: BTreeSet<String>) -> BTreeSet<String> {
        let until_ms = self.question.at_ms.saturating_sub(HOUR_MS);
        let before = until_ms.saturating_sub(HOUR_MS)..until_ms;
        let mut new = BTreeSet::new();
        // If a query fails, the version does not count as new.
        let is_there =
            async |more: &str| self.traces(more, before.clone(), 1).await.map(|all| !all.is_empty());
        if versions.is_empty() || !matches!(is_there("").await, Ok(true)) {
            return new;
        }
        for version in versions.into_iter().take(MAX_VERSIONS) {
            let of_version = format!("&& resource.service.version = {}", quoted(&version));
            if matches!(is_there(&of_version).await, Ok(false)) {
                new.insert(version);
            }
        }
        new
    }
}

/// Logs a failed lookup and treats it as an empty result.
fn found<T>(answer: Result<Vec<T>, Failure>) -> Vec<T> {
    answer.unwrap_or_else(|error| {
        tracing::debug!(%error, "an alert goes out without a part of what is known of its service");
        Vec::new()
    })
}

fn resource(trace: &Trace) -> Resource {
    trace.attributes.iter().map(|(name, value)| (name.replace('.', "_"), value.clone())).collect()
}

fn versions(resources: &[Resource]) -> BTreeSet<String> {
    resources.iter().filter_map(|resource| resource.get(VERSION)).cloned().collect()
}

/// Truncates `text` to [`MAX_LINE_CHARS`] and replaces control characters with spaces.
fn cut(text: &str) -> String {
    let mut chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let begin: String = chars.by_ref().take(MAX_CHARS).collect();
    if chars.next().is_some() { begin + "…" } else { begin }
}
