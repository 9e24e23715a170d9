//! The identity of a service and of its processes, and the selectors that find their data in each signal.

pub use tricord_api::types::correlation::ServiceId;
use tricord_model::escape_regexp;
use tricord_model::text::quote;
pub(crate) use tricord_trace_analysis::span_resource::{ResourceId, resource_labels};

/// Resource attributes that name the environment: the current one, then its deprecated predecessor.
pub(crate) const ENVIRONMENT_ATTRIBUTES: [&str; 2] =
    ["deployment.environment.name", "deployment.environment"];

/// Selects the spans through which requests enter a service, in a form that roll-ups can serve. A call outside of any
/// request is a root span too, but not a request.
pub const REQUEST_SPAN: &str =
    "(kind = server || kind = consumer || (nestedSetParent < 0 && kind != client && kind != producer))";

pub(crate) type ServiceFilter<'a> = dyn Fn(&ServiceId) -> bool + Sync + 'a;

/// Builds the queries that select the data of a service.
pub trait ServiceSelectors {
    /// Returns the TraceQL condition, without braces, for the spans that [`ServiceId::matches`] accepts.
    fn span_condition(&self) -> String;

    /// Returns the LogQL selector of the service's streams.
    fn log_selector(&self) -> String;

    /// Returns the LogQL matchers, each preceded by a comma, that exclude other namespaces and environments.
    /// They accept streams without these labels, because log shippers often do not set them.
    fn log_scope_matchers(&self) -> String;
}

impl ServiceSelectors for ServiceId {
    fn span_condition(&self) -> String {
        let equals = |attribute: &str, value: &str| format!("resource.{attribute} = {}", quote(value));
        let mut conditions = vec![equals("service.name", &self.name)];
        if !self.namespace.is_empty() {
            conditions.push(equals("service.namespace", &self.namespace));
        }
        if !self.environment.is_empty() {
            let alternatives = ENVIRONMENT_ATTRIBUTES.map(|attribute| equals(attribute, &self.environment));
            conditions.push(format!("({})", alternatives.join(" || ")));
        }
        conditions.join(" && ")
    }

    fn log_selector(&self) -> String {
        format!("{{service_name={}{}}}", quote(&self.name), self.log_scope_matchers())
    }

    fn log_scope_matchers(&self) -> String {
        let scopes = [
            ("service_namespace", &self.namespace),
            ("deployment_environment_name", &self.environment),
            ("deployment_environment", &self.environment),
        ];
        let specified = scopes.into_iter().filter(|(_, value)| !value.is_empty());
        let matchers = specified.map(|(label, value)| format!(", {label}=~{}", any_of([value.as_str(), ""])));
        matchers.collect::<Vec<_>>().concat()
    }
}

/// Returns a quoted regular expression that matches exactly the given values.
pub fn any_of<T: AsRef<str>>(values: impl IntoIterator<Item = T>) -> String {
    let escaped: Vec<String> = values.into_iter().map(|value| escape_regexp(value.as_ref())).collect();
    quote(&escaped.join("|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_parse_for_names_with_special_characters() {
        let text = "a\"} | \\.*\n\u{1}é".to_owned();
        let service = ServiceId { environment: text.clone(), namespace: text.clone(), name: text };
        tricord_traceql::parse(&format!("{{ {} }}", service.span_condition())).unwrap();
        tricord_logql::parse(&service.log_selector()).unwrap();
    }
}
