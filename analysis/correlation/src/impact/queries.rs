//! Builds and runs the TraceQL queries of an impact analysis.

use std::collections::{BTreeMap, BTreeSet};

use tricord_engine::Error;
use tricord_model::text::quote;
use tricord_traceql::value::Value;

use crate::period::Period;
use crate::resource::{ENVIRONMENT_ATTRIBUTES, ServiceId};
use crate::session::CorrelationSession;

/// Selects root spans. Unlike `nestedSetParent < 0`, this does not require reading whole traces.
pub(super) const ROOT_SPAN: &str = r#"span:parentID = "0000000000000000""#;
/// Selects the spans through which a call enters a service, even if the service does not set span kinds.
pub(super) const ENTRY_SPAN: &str = "(kind = server || kind = consumer || nestedSetParent < 0 \
                                     || parent.resource.service.name != resource.service.name)";
/// The group value of spans that do not have the attribute.
pub(super) const MISSING_VALUE: &str = "nil";

/// Returns the condition that a resource attribute has `value`. An empty value also matches its absence.
fn resource_equals(attribute: &str, value: &str) -> String {
    match value {
        "" => format!(r#"!(resource.{attribute} != "")"#),
        _ => format!("resource.{attribute} = {}", quote(value)),
    }
}

/// Selects the spans with the service's name, in every namespace and environment.
pub(super) fn name_condition(service: &ServiceId) -> String {
    resource_equals("service.name", &service.name)
}

/// Selects the spans in the service's namespace and environment. An empty field is not a wildcard.
pub(super) fn scope_condition(service: &ServiceId) -> String {
    let environment =
        ENVIRONMENT_ATTRIBUTES.map(|attribute| resource_equals(attribute, &service.environment));
    let operator = if service.environment.is_empty() { " && " } else { " || " };
    format!(
        "{} && ({})",
        resource_equals("service.namespace", &service.namespace),
        environment.join(operator)
    )
}

/// Selects the spans of exactly this service.
pub(super) fn service_condition(service: &ServiceId) -> String {
    format!("{} && {}", name_condition(service), scope_condition(service))
}

/// Returns the disjunction of the distinct `conditions`, which is false if there are none.
pub(super) fn any_condition(conditions: impl Iterator<Item = String>) -> String {
    let distinct: BTreeSet<String> = conditions.map(|condition| format!("({condition})")).collect();
    if distinct.is_empty() {
        return "false".to_owned();
    }
    format!("({})", Vec::from_iter(distinct).join(" || "))
}

/// Returns a search for the spans that satisfy `roots`, in the traces that match the spanset expression
/// `spans`. The data nodes find candidate traces by the last operand of `&&`.
pub(super) fn roots_with(roots: &str, spans: &str) -> String {
    format!("({{ {roots} }} && {spans}) | {{ {ROOT_SPAN} }}")
}

/// Counts the spans that start in a window and match a TraceQL search.
pub(super) struct SpanCounter<'a> {
    pub(super) session: &'a CorrelationSession<'a>,
    pub(super) window: Period,
    /// The suffix for a condition that excludes DeepFlow's captures. Empty if the window has none.
    pub(super) exclusion: &'a str,
}

impl SpanCounter<'_> {
    pub(super) async fn count(&self, search: &str) -> Result<u64, Error> {
        Ok(self.count_by(search, "").await?.into_values().sum())
    }

    /// Groups by the values of the comma-separated `attributes`. Omits groups without spans.
    pub(super) async fn count_by(
        &self,
        search: &str,
        attributes: &str,
    ) -> Result<BTreeMap<Vec<Value<'static>>, u64>, Error> {
        let grouping = if attributes.is_empty() { String::new() } else { format!(" by ({attributes})") };
        let query = format!("{search} | count_over_time(){grouping}");
        let mut counts = BTreeMap::new();
        for series in self.session.evaluate_traceql(&query, self.window).await? {
            let count = series.points.iter().sum::<f64>() as u64;
            if count > 0 {
                counts.insert(series.labels.into_iter().map(|(_, value)| value).collect(), count);
            }
        }
        Ok(counts)
    }

    pub(super) async fn count_by_service(&self, search: &str) -> Result<BTreeMap<ServiceId, u64>, Error> {
        let mut counts = BTreeMap::new();
        for (values, count) in self.count_by(search, &service_attributes()).await? {
            *counts.entry(parse_service(&values)).or_insert(0) += count;
        }
        Ok(counts)
    }

    /// Groups by service and span name.
    pub(super) async fn count_by_operation(
        &self,
        search: &str,
    ) -> Result<BTreeMap<(ServiceId, String), u64>, Error> {
        let mut counts = BTreeMap::new();
        for (values, count) in self.count_by(search, &format!("{}, name", service_attributes())).await? {
            let name = values.last().map(Value::to_unquoted_string).unwrap_or_default();
            *counts.entry((parse_service(&values), name)).or_insert(0) += count;
        }
        Ok(counts)
    }
}

fn service_attributes() -> String {
    let [environment, deprecated] = ENVIRONMENT_ATTRIBUTES;
    format!(
        "resource.service.name, resource.service.namespace, resource.{environment}, resource.{deprecated}"
    )
}

/// Builds a service ID from a group's values. The first values must be those of [`service_attributes`], in
/// that order.
fn parse_service(values: &[Value<'_>]) -> ServiceId {
    let [name, namespace, environment, deprecated] = [0_usize, 1, 2, 3].map(|index| {
        values
            .get(index)
            .map(Value::to_unquoted_string)
            .filter(|text| text != MISSING_VALUE)
            .unwrap_or_default()
    });
    ServiceId { environment: if environment.is_empty() { deprecated } else { environment }, namespace, name }
}
