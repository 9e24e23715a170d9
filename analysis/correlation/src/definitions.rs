//! Knowledge of attribute names, exporters and error messages, which is data rather than code.
//!
//! `entity-definitions.yaml` and the files in `definitions/` are compiled into the binary. An operator's file has the
//! same format, and its entries take precedence.

mod conditions;
mod events;
mod metrics;
mod requests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex_automata::meta::Regex;
use serde::{Deserialize, Deserializer};
use tricord_api::types::entities::EntityKind;
use tricord_engine::Error;
use tricord_fragment::operation_stats::OperationField;
use tricord_model::compile_search;
use tricord_model::text::is_plain_metric;
use tricord_promql::parser::{ParserOptions, parse};

pub use conditions::{CLUSTER_LABELS, ConditionDefinition, RemovalDefinition};
pub(crate) use events::{EventDefinition, EventSource};
pub use metrics::{HarmfulDirection, MetricDefinition, MetricUnit};
pub(crate) use requests::RequestDefinition;

const BUILT_IN: &str = include_str!("../entity-definitions.yaml");
/// The metrics, conditions and removals of each system.
const SYSTEMS: &[&str] = &[
    include_str!("../definitions/cert-manager.yaml"),
    include_str!("../definitions/coredns.yaml"),
    include_str!("../definitions/elasticsearch.yaml"),
    include_str!("../definitions/envoy.yaml"),
    include_str!("../definitions/etcd.yaml"),
    include_str!("../definitions/gpu.yaml"),
    include_str!("../definitions/haproxy.yaml"),
    include_str!("../definitions/kafka.yaml"),
    include_str!("../definitions/kubernetes.yaml"),
    include_str!("../definitions/linux.yaml"),
    include_str!("../definitions/memcached.yaml"),
    include_str!("../definitions/mongodb.yaml"),
    include_str!("../definitions/mysql.yaml"),
    include_str!("../definitions/nats.yaml"),
    include_str!("../definitions/nginx.yaml"),
    include_str!("../definitions/opentelemetry-collector.yaml"),
    include_str!("../definitions/postgresql.yaml"),
    include_str!("../definitions/probes.yaml"),
    include_str!("../definitions/rabbitmq.yaml"),
    include_str!("../definitions/redis.yaml"),
    include_str!("../definitions/traefik.yaml"),
    include_str!("../definitions/windows.yaml"),
];

/// The built-in definitions, together with the operator's.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EntityDefinitions {
    /// The span attributes of each field, the preferred name first.
    span_attributes: BTreeMap<OperationField, Vec<String>>,
    /// The database systems that are caches.
    pub(crate) caches: Vec<String>,
    /// The names of database spans that wait for a connection instead of running a statement.
    connection_spans: Vec<TextPattern>,
    failures: Vec<FailureDefinition>,
    /// In order of preference. A service's requests are read from the first definition that has data for it.
    pub(crate) requests: Vec<RequestDefinition>,
    /// The health metrics.
    pub metrics: Vec<MetricDefinition>,
    /// The known bad states.
    pub conditions: Vec<ConditionDefinition>,
    /// The signs that a host or a service is being removed on purpose.
    pub removals: Vec<RemovalDefinition>,
    /// The name prefixes of the metrics that only the agent of a machine sends.
    pub host_metrics: Vec<String>,
    /// The metrics that rise when a process reloads its configuration.
    pub(crate) reloads: Vec<String>,
    pub(crate) event_source: EventSource,
    /// The Kubernetes events that are evidence for causes. An event has the first definition that matches it.
    pub(crate) events: Vec<EventDefinition>,
    /// The Kubernetes events that start a deployment.
    pub(crate) rollouts: Vec<EventDefinition>,
}

/// A regular expression that may match anywhere in a text.
#[derive(Debug)]
pub(crate) struct TextPattern {
    source: String,
    regex: Regex,
}

impl TextPattern {
    pub(crate) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }
}

impl<'de> Deserialize<'de> for TextPattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let source = String::deserialize(deserializer)?;
        let regex = compile_search(&source).map_err(serde::de::Error::custom)?;
        Ok(Self { source, regex })
    }
}

/// What a failure says about its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FailureClass {
    /// The caller had no free connection in its own pool.
    Pool,
    /// The callee could not be reached.
    Unreachable,
    /// The caller stopped waiting.
    Timeout,
    /// The callee refused the request.
    Rejected,
}

/// The meaning of a kind of error message.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FailureDefinition {
    /// Matches `status CODE`, the exception type or the message.
    pattern: TextPattern,
    pub(crate) class: FailureClass,
    /// The kind of system that reports this failure, if only one kind does.
    pub(crate) entity: Option<EntityKind>,
    /// `$name` is the name of the blamed entity.
    pub(crate) next_step: String,
}

fn check_query(query: &str) -> Result<(), String> {
    parse(query, &ParserOptions::default()).map(drop).map_err(|error| format!("invalid PromQL: {error}"))
}

impl EntityDefinitions {
    /// Returns the built-in definitions, extended by the YAML text of an operator's file, which may be empty.
    ///
    /// # Errors
    /// [`Error::BadData`] with a message that names the invalid entry.
    pub fn new(extension: &str) -> Result<Self, Error> {
        let invalid = |problem| Error::BadData(format!("invalid entity definitions: {problem}"));
        let mut built_in = Self::parse(BUILT_IN).map_err(invalid)?;
        let mut all = Self::parse(extension).map_err(invalid)?;
        all.validate().map_err(invalid)?;

        let replaced: Vec<String> = all.conditions.iter().map(|own| own.title.clone()).collect();
        for text in SYSTEMS {
            let system = Self::parse(text).map_err(invalid)?;
            built_in.metrics.extend(system.metrics);
            all.conditions.extend(system.conditions.into_iter().filter(|one| !replaced.contains(&one.title)));
            all.removals.extend(system.removals);
        }

        for (field, names) in built_in.span_attributes {
            all.span_attributes.entry(field).or_default().extend(names);
        }
        all.caches.extend(built_in.caches);
        all.connection_spans.extend(built_in.connection_spans);
        all.failures.extend(built_in.failures);
        all.requests.extend(built_in.requests);
        all.host_metrics.extend(built_in.host_metrics);
        all.reloads.extend(built_in.reloads);

        let overridden: Vec<_> =
            all.metrics.iter().map(|own| (own.title.clone(), own.names.clone())).collect();
        let is_kept = |metric: &MetricDefinition| {
            !overridden.iter().any(|(title, names)| *title == metric.title && *names == metric.names)
        };
        all.metrics.extend(built_in.metrics.into_iter().filter(is_kept));

        if !all.rollouts.is_empty() {
            return Err(invalid("rollouts cannot be extended".to_owned()));
        }
        all.rollouts = built_in.rollouts;
        all.events.extend(built_in.events);
        if all.event_source.selector.is_empty() {
            all.event_source = built_in.event_source;
        }
        for event in all.events.iter().chain(&all.rollouts) {
            let result = all.event_source.validate(event);
            result.map_err(|problem| invalid(format!("event {:?}: {problem}", event.title)))?;
        }
        Ok(all)
    }

    /// Returns the definitions without an extension, for the features that have no settings.
    pub(crate) fn built_in() -> Result<&'static Self, Error> {
        static PARSED: LazyLock<Result<EntityDefinitions, String>> =
            LazyLock::new(|| EntityDefinitions::parse(BUILT_IN));
        PARSED.as_ref().map_err(|problem| Error::Internal(problem.clone()))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let parsed: Option<Self> = tricord_yaml::from_str(text).map_err(|error| error.to_string())?;
        Ok(parsed.unwrap_or_default())
    }

    fn validate(&self) -> Result<(), String> {
        for (index, request) in self.requests.iter().enumerate() {
            request.validate().map_err(|problem| format!("entry {} of requests: {problem}", index + 1))?;
        }
        for metric in &self.metrics {
            metric.validate().map_err(|problem| format!("metric {:?}: {problem}", metric.title))?;
        }
        if let Some(name) = self.reloads.iter().find(|name| !is_plain_metric(name)) {
            return Err(format!("reloads: {name:?} is not a valid name"));
        }
        for condition in &self.conditions {
            condition.validate().map_err(|problem| format!("condition {:?}: {problem}", condition.title))?;
        }
        for removal in &self.removals {
            removal.validate().map_err(|problem| format!("removal {:?}: {problem}", removal.title))?;
        }
        Ok(())
    }

    /// Returns each field with each of its span attributes.
    pub(crate) fn span_attributes(&self) -> Vec<(OperationField, String)> {
        let fields = self.span_attributes.iter();
        fields.flat_map(|(field, names)| names.iter().map(|name| (*field, name.clone()))).collect()
    }

    pub(crate) fn is_connection_span(&self, name: &str) -> bool {
        self.connection_spans.iter().any(|pattern| pattern.is_match(name))
    }

    /// Returns the first definition that matches the text of a failure.
    pub(crate) fn classify_failure(&self, text: &str) -> Option<&FailureDefinition> {
        self.failures.iter().find(|failure| failure.pattern.is_match(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extension_precedes_and_overrides_the_built_in_definitions() {
        let built_in = EntityDefinitions::new("# Nothing yet.").unwrap();
        built_in.validate().unwrap();

        let first = &built_in.metrics[0];
        let extension = format!(
            "span_attributes: {{route: [my.route]}}\n\
             metrics: [{{title: {:?}, names: {:?}, role: up, min_change: 7}}]",
            first.title, first.names
        );

        let extended = EntityDefinitions::new(&extension).unwrap();
        assert_eq!(extended.span_attributes[&OperationField::Route][..2], ["my.route", "http.route"]);
        assert_eq!((extended.metrics.len(), extended.metrics[0].min_change), (built_in.metrics.len(), 7.0));
    }

    #[test]
    fn invalid_entries_are_named() {
        for (text, expected) in [
            ("metric: []", "unknown field `metric`"),
            ("metrics: [{title: Lag, names: [a], role: backlog, min_change: 0}]", "\"Lag\": min_change"),
            (
                "metrics: [{title: a, names: [a], role: up, min_change: 1, query: '($filter'}]",
                "invalid PromQL",
            ),
            (
                "conditions: [{title: Full, names: [a], condition: a, for: 7h, severity: warning, summary: b}]",
                "\"Full\": for",
            ),
            (
                "conditions: [{title: a, names: [a], condition: a, unless: 'on (', severity: warning, summary: b}]",
                "invalid PromQL",
            ),
            ("removals: [{title: Gone, query: a}]", "\"Gone\": set name_labels"),
            ("requests: [{role: call, total: a}]", "entry 1 of requests: peer_labels"),
            ("requests: [{role: serve, total: 'a{'}]", "not a valid name"),
            ("events: [{title: Stall, reasons: []}]", "\"Stall\": reasons"),
            ("event_source: {selector: a, reason: b, kind: c, name: d, namespace: e}", "invalid LogQL"),
            ("connection_spans: ['(']", "missing closing"),
        ] {
            let error = EntityDefinitions::new(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
