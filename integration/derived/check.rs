//! Compares the figures in the response to a query with those of the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use tricord_testkit::{TestClient, items};

/// Numbers by what they describe, such as `seed=7 service=web`. A missing figure equals 0.
pub(super) type Figures = BTreeMap<String, f64>;

/// A GET request to the entry point. Its tenant or the keys of its figures name the seed.
pub(super) struct Check {
    tenant: String,
    path: String,
    parameters: Vec<(&'static str, String)>,
    read: fn(&Value) -> Figures,
    /// The permitted relative error.
    tolerance: f64,
    /// A response may differ if one of its warnings contains this text.
    mark: Option<&'static str>,
    pub(super) expected: Figures,
}

impl Check {
    pub(super) fn new(tenant: &str, path: &str, read: fn(&Value) -> Figures) -> Self {
        Self {
            tenant: tenant.to_owned(),
            path: path.to_owned(),
            parameters: Vec::new(),
            read,
            tolerance: 1e-9,
            mark: None,
            expected: Figures::new(),
        }
    }

    /// Creates an instant query. The key of a figure is its `name=value` pairs, sorted and separated by spaces.
    pub(super) fn promql(tenant: &str, query: &str) -> Self {
        Self::new(tenant, "/api/v1/query", read_vector).with("query", query)
    }

    /// Creates a lookup of a trace. Its figures count the spans by `parent's name > name`.
    pub(super) fn trace(tenant: &str, trace_id: u128) -> Self {
        Self::new(tenant, &format!("/jaeger/api/traces/{trace_id:032x}"), read_tree)
    }

    pub(super) fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.parameters.push((name, value.to_string()));
        self
    }

    pub(super) fn with_time(self, name: &'static str, time_ms: i64) -> Self {
        self.with(name, time_ms / 1000)
    }

    pub(super) fn with_tolerance(self, tolerance: f64) -> Self {
        Self { tolerance, ..self }
    }

    pub(super) fn or_marked(self, mark: &'static str) -> Self {
        Self { mark: Some(mark), ..self }
    }

    pub(super) fn expecting(mut self, key: impl Into<String>, value: f64) -> Self {
        self.add(key, value);
        self
    }

    /// Adds `value` to an expected figure.
    pub(super) fn add(&mut self, key: impl Into<String>, value: f64) {
        *self.expected.entry(key.into()).or_default() += value;
    }

    /// Sends the request, and returns a line for each difference.
    pub(super) async fn run(&self, client: &TestClient) -> Vec<String> {
        let parameters = Vec::from_iter(self.parameters.iter().map(|(name, value)| (*name, value.as_str())));
        let response = match client.clone().with_tenant(&self.tenant).get_json(&self.path, &parameters).await
        {
            Ok(response) => response,
            Err(error) => return vec![format!("{error:#}")],
        };

        let warnings = response["warnings"].to_string();
        if self.mark.is_some_and(|mark| warnings.contains(mark)) {
            return Vec::new();
        }

        let figures = (self.read)(&response);
        let keys: BTreeSet<&String> = self.expected.keys().chain(figures.keys()).collect();
        let describe = |key: &String| {
            let expected = self.expected.get(key).copied().unwrap_or_default();
            let found = figures.get(key).copied().unwrap_or_default();
            let is_close = (found - expected).abs() <= expected.abs() * self.tolerance;
            (!is_close).then(|| format!("[{key}] is {found}, expected {expected}; warnings: {warnings}"))
        };
        keys.into_iter().filter_map(describe).collect()
    }
}

impl fmt::Display for Check {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "tenant {}: {}", self.tenant, self.path)?;
        self.parameters.iter().try_for_each(|(name, value)| write!(formatter, " {name}={value}"))
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns a JSON number, or 0 for any other value.
pub(super) fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_default()
}

fn read_vector(response: &Value) -> Figures {
    let to_figure = |series: &Value| {
        let labels = series["metric"].as_object().into_iter().flatten();
        let mut pairs = Vec::from_iter(labels.map(|(name, value)| format!("{name}={}", text(value))));
        pairs.sort();
        (pairs.join(" "), text(&series["value"][1]).parse().unwrap_or(f64::NAN))
    };
    items(&response["data"]["result"]).iter().map(to_figure).collect()
}

fn read_tree(response: &Value) -> Figures {
    let spans = items(&response["data"][0]["spans"]);

    let mut figures = Figures::new();
    for span in spans {
        let parent = spans.iter().find(|parent| parent["spanID"] == span["references"][0]["spanID"]);
        let parent_name = parent.map_or("", |parent| text(&parent["operationName"]));
        *figures.entry(format!("{parent_name} > {}", text(&span["operationName"]))).or_default() += 1.0;
    }
    figures
}
