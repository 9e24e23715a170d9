//! Fills in the environment and namespace of entries that do not have them, if only one value is possible.

use std::collections::{HashMap, HashSet};

use tricord_model::{Signal, agreed_value, is_compatible};

use super::identity::CatalogEntry;

/// A join with more candidates than this counts as ambiguous, which keeps the cost of resolution linear.
pub(super) const MAX_CANDIDATES: usize = 128;

const ENVIRONMENT: usize = 0;
const NAMESPACE: usize = 1;

/// The environment and namespaces in which an entry's service runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ServiceScope<'a> {
    /// The environment, the namespace and the Kubernetes namespace.
    fields: [&'a str; 3],
    is_from_spans: bool,
}

impl<'a> ServiceScope<'a> {
    fn new(entry: &'a CatalogEntry) -> Self {
        let resource = &entry.resource;
        Self {
            fields: [&resource.environment, &resource.namespace, &resource.pod_namespace].map(String::as_str),
            is_from_spans: entry.signal == Signal::Traces,
        }
    }

    fn is_compatible_with(&self, other: &Self) -> bool {
        self.fields.iter().zip(&other.fields).all(|(left, right)| is_compatible(left, right))
    }

    /// Returns the value for an empty field, given all scopes of the service name.
    fn infer(&self, field: usize, scopes: &[Self]) -> Option<&'a str> {
        if !self.fields[field].is_empty() {
            return None;
        }
        let (without, with): (Vec<&Self>, Vec<&Self>) = scopes
            .iter()
            .filter(|other| self.is_compatible_with(other))
            .partition(|other| other.fields[field].is_empty());
        let value = agreed_value(with.iter().map(|other| other.fields[field]))?;
        // A scope that cannot have the value is another service that the data may belong to. Spans with and
        // without the field are different services too, as they are in TraceQL.
        let has_spans_with_value = with.iter().any(|other| other.is_from_spans);
        let is_other_service = |scope: &&Self| {
            (scope.is_from_spans && has_spans_with_value)
                || !with.iter().any(|other| scope.is_compatible_with(other))
        };
        (!without.iter().any(is_other_service)).then_some(value)
    }
}

/// Completes the environment and the namespace of every entry that can belong to only one of each.
pub(super) fn complete_scopes(entries: &mut [CatalogEntry]) {
    let mut seen = HashSet::new();
    let mut scopes_by_name: HashMap<&str, Vec<ServiceScope<'_>>> = HashMap::new();
    for entry in entries.iter().filter(|entry| !entry.resource.service.is_empty()) {
        let name = entry.resource.service.as_str();
        let scope = ServiceScope::new(entry);
        if seen.insert((name, scope)) {
            scopes_by_name.entry(name).or_default().push(scope);
        }
    }

    let mut inferred = HashMap::new();
    for (name, scopes) in scopes_by_name.iter().filter(|(_, scopes)| scopes.len() <= MAX_CANDIDATES) {
        for scope in scopes {
            let values = [ENVIRONMENT, NAMESPACE].map(|field| scope.infer(field, scopes).unwrap_or_default());
            inferred.insert((*name, *scope), values);
        }
    }

    let additions = entries.iter().map(|entry| {
        let values = inferred.get(&(entry.resource.service.as_str(), ServiceScope::new(entry)));
        values.copied().unwrap_or_default().map(str::to_owned)
    });
    let additions: Vec<[String; 2]> = additions.collect();
    for (entry, [environment, namespace]) in entries.iter_mut().zip(additions) {
        entry.resource.environment.push_str(&environment);
        entry.resource.namespace.push_str(&namespace);
    }
}
