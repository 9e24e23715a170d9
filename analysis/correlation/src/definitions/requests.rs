//! The metrics that count requests and calls.

use std::collections::BTreeMap;

use serde::Deserialize;
use tricord_api::types::entities::EntityKind;
use tricord_fragment::operation_stats::OperationRole;
use tricord_model::text::{is_plain_label, is_plain_metric};

use super::{TextPattern, check_query};

/// Counters of the requests that a service serves, or of the calls that it makes. Each list of labels is in order
/// of preference.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RequestDefinition {
    pub(crate) role: OperationRole,
    /// The counter of all requests. The default is the count of the first of `durations`.
    #[serde(default)]
    pub(crate) total: String,
    /// The counter of failed requests, if a status label does not identify them.
    #[serde(default)]
    pub(crate) failures: String,
    /// Histograms or summaries of the duration, without a suffix. A name that ends in `milliseconds` has that
    /// unit, and all others have seconds.
    #[serde(default)]
    pub(crate) durations: Vec<String>,
    /// Whether `durations` are in milliseconds, whatever their names are.
    #[serde(default)]
    pub(crate) has_milliseconds: bool,
    /// Label matchers that restrict all of these metrics.
    #[serde(default)]
    pub(crate) matchers: String,
    #[serde(default)]
    pub(crate) endpoint_labels: Vec<String>,
    #[serde(default)]
    pub(crate) status_labels: Vec<String>,
    /// Matches the statuses of failed requests.
    pub(crate) failed_status: Option<TextPattern>,
    /// For some status labels, a value that is a failure only in the other labels.
    #[serde(default)]
    pub(crate) ignored_statuses: BTreeMap<String, String>,
    /// The labels that name the service, if it is not the target that exposes the metrics.
    #[serde(default)]
    pub(crate) service_labels: Vec<String>,
    /// The labels of that service's namespace and environment.
    #[serde(default)]
    pub(crate) namespace_labels: Vec<String>,
    #[serde(default)]
    pub(crate) environment_labels: Vec<String>,
    /// The labels with the name or address of the callee.
    #[serde(default)]
    pub(crate) peer_labels: Vec<String>,
    #[serde(default)]
    pub(crate) port_labels: Vec<String>,
    /// Whether the calls are those of a proxy, which sees all requests of its backends.
    #[serde(default)]
    pub(crate) is_proxy: bool,
    /// Whether the metrics are derived from spans, so that they lack the requests that sampling dropped.
    #[serde(default)]
    pub(crate) is_from_spans: bool,
    /// The kind of the callee, unless it is a service or an external API.
    pub(crate) peer_kind: Option<EntityKind>,
}

impl RequestDefinition {
    /// Returns the labels by which the counters are grouped, apart from the identity labels.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &str> {
        let lists = [
            &self.endpoint_labels,
            &self.status_labels,
            &self.service_labels,
            &self.namespace_labels,
            &self.environment_labels,
            &self.peer_labels,
            &self.port_labels,
        ];
        lists.into_iter().flatten().map(String::as_str)
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        if self.total.is_empty() && self.durations.is_empty() {
            return Err("set total or durations".to_owned());
        }
        if self.role.is_inbound() != self.peer_labels.is_empty() {
            return Err(
                "peer_labels must be set for the roles call and produce, and only for them".to_owned()
            );
        }

        let mut metrics = self.durations.iter().chain([&self.total, &self.failures]).map(String::as_str);
        let invalid_metric = metrics.find(|name| !name.is_empty() && !is_plain_metric(name));
        if let Some(name) = invalid_metric.or_else(|| self.labels().find(|name| !is_plain_label(name))) {
            return Err(format!("{name:?} is not a valid name"));
        }
        check_query(&format!("metric{{{}}}", self.matchers))
    }
}
