//! Where Kubernetes events are stored, and what their reasons mean.

use serde::Deserialize;
use tricord_api::types::entities::MetricRole;
use tricord_model::text::quote;

use super::TextPattern;
use crate::log_fields::to_field_name;
use crate::resource::any_of;

/// The log streams that may have events, and the attributes of an event.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EventSource {
    /// A LogQL stream selector.
    pub(super) selector: String,
    pub(crate) reason: String,
    /// The kind, name and namespace of the object that the event is about.
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
}

/// The meaning of a kind of event.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EventDefinition {
    /// A noun phrase, such as `a crash loop`.
    pub(crate) title: String,
    reasons: Vec<String>,
    /// The kind of the object, if only one kind counts.
    kind: Option<String>,
    message: Option<TextPattern>,
    /// From 1, the event makes its entity a suspect. A weaker event only supports other evidence.
    #[serde(default)]
    pub(crate) score: f64,
    /// The role of a metric that would show the same problem.
    pub(crate) role: Option<MetricRole>,
    /// `$name` is the name of the service or node.
    #[serde(default)]
    pub(crate) next_step: String,
}

impl EventSource {
    /// Returns a LogQL query that selects at least the events of `definitions`.
    pub(crate) fn query(&self, definitions: &[&EventDefinition]) -> String {
        let reasons = any_of(definitions.iter().flat_map(|definition| &definition.reasons));
        let query = format!("{} | {}=~{reasons}", self.selector, to_field_name(&self.reason));

        let patterns: Option<Vec<String>> = definitions
            .iter()
            .map(|definition| definition.message.as_ref().map(|pattern| format!("(?:{})", pattern.source)))
            .collect();
        match patterns {
            Some(patterns) => format!("{query} |~ {}", quote(&patterns.join("|"))),
            None => query,
        }
    }

    /// Checks that a definition is usable, and that it yields a valid query with this source.
    pub(super) fn validate(&self, definition: &EventDefinition) -> Result<(), String> {
        if definition.reasons.is_empty() || definition.reasons.iter().any(String::is_empty) {
            return Err("reasons must not be empty".to_owned());
        }
        if !(definition.score >= 0.0 && definition.score.is_finite()) {
            return Err("score must be a number that is not negative".to_owned());
        }

        let query = self.query(&[definition]);
        tricord_logql::parse(&query).map(drop).map_err(|error| format!("invalid LogQL {query}: {error}"))
    }
}

impl EventDefinition {
    pub(crate) fn matches(&self, reason: &str, kind: &str, message: &str) -> bool {
        self.reasons.iter().any(|own| own == reason)
            && self.kind.as_deref().is_none_or(|own| own == kind)
            && self.message.as_ref().is_none_or(|pattern| pattern.is_match(message))
    }
}
