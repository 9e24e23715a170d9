//! The queries of the trace benchmark: typical searches and Grafana views. Each is written in TraceQL for the
//! Tempo API, and for VictoriaTraces as a Jaeger API request or in LogsQL.

use anyhow::{Context, Result};
use serde_json::{Deserializer, Value};

use super::spans::Load;
use crate::comparison::peer::Role;
use crate::comparison::result_digest::Said;

/// Maximum number of traces in a result.
const LIMIT: &str = "20";
const MINUTE_S: u64 = 60;

/// The URL path and parameters of a query.
type Ask = (String, Vec<(&'static str, String)>);

/// The kind of result that a query returns, which determines how results are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Spans,
    Traces,
    /// Series of span counts. The number of series and the total must match.
    Counts,
    /// Series of values that servers approximate differently. Only the number of series must match.
    Series,
    Values,
}

/// A query as requests for both the Tempo API and VictoriaTraces.
#[derive(Clone, Debug)]
pub(crate) struct Query {
    pub(crate) name: &'static str,
    shape: Shape,
    tempo: Ask,
    victoria: Ask,
}

/// Returns all queries. `trace_id` must occur in the data.
pub(crate) fn all(load: Load, trace: &str) -> Vec<Query> {
    // Align the range to full minutes, and extend its end by at least a minute.
    let (start, end) =
        (load.start_ns / 60_000_000_000 * MINUTE_S, (load.end_ns / 60_000_000_000 + 2) * MINUTE_S);
    let seconds = || [("start", start.to_string()), ("end", end.to_string())];
    let search = |query: &str| -> Ask {
        let limit = [("q", query.to_owned()), ("limit", LIMIT.to_owned())];
        ("/api/search".to_owned(), limit.into_iter().chain(seconds()).collect())
    };
    let metrics = |query: &str| -> Ask {
        let step = [("q", query.to_owned()), ("step", format!("{MINUTE_S}s"))];
        ("/api/metrics/query_range".to_owned(), step.into_iter().chain(seconds()).collect())
    };
    let jaeger = |more: &[(&'static str, &str)]| -> Ask {
        let micros = [("start", start), ("end", end)].map(|(name, time)| (name, format!("{time}000000")));
        let common = [("service", "cart".to_owned()), ("limit", LIMIT.to_owned())];
        let more = more.iter().map(|(name, value)| (*name, (*value).to_owned()));
        ("/select/jaeger/api/traces".to_owned(), common.into_iter().chain(micros).chain(more).collect())
    };
    let logsql = |path: &str, query: &str, more: (&'static str, &str)| -> Ask {
        let own = [("query", query.to_owned()), (more.0, more.1.to_owned())];
        (format!("/select/logsql/{path}"), own.into_iter().chain(seconds()).collect())
    };
    let steps = |query: &str| logsql("stats_query_range", query, ("step", "60s"));
    let new = |name, shape, tempo, victoria| Query { name, shape, tempo, victoria };
    let services = "/api/v2/search/tag/resource.service.name/values";
    vec![
        new(
            "a trace by its id",
            Shape::Spans,
            (format!("/api/traces/{trace}"), vec![]),
            (format!("/select/jaeger/api/traces/{trace}"), vec![]),
        ),
        new(
            "newest traces of a service",
            Shape::Traces,
            search(r#"{ resource.service.name = "cart" }"#),
            jaeger(&[]),
        ),
        new(
            "its errors",
            Shape::Traces,
            search(r#"{ resource.service.name = "cart" && status = error }"#),
            jaeger(&[("tags", r#"{"error":"true"}"#)]),
        ),
        new(
            "its slow spans",
            Shape::Traces,
            search(r#"{ resource.service.name = "cart" && duration > 250ms }"#),
            jaeger(&[("minDuration", "250ms")]),
        ),
        new(
            "traces of a user",
            Shape::Traces,
            search(r#"{ span.user.id = "user-4711" }"#),
            logsql("query", r#""span_attr:user.id":="user-4711" | uniq by (trace_id)"#, ("limit", LIMIT)),
        ),
        new(
            "an attribute that no span has",
            Shape::Traces,
            search(r#"{ span.user.id = "nobody" }"#),
            logsql("query", r#""span_attr:user.id":="nobody" | uniq by (trace_id)"#, ("limit", LIMIT)),
        ),
        new(
            "spans by service",
            Shape::Counts,
            metrics("{} | count_over_time() by (resource.service.name)"),
            steps(
                r#"{"resource_attr:service.name"!=""} | stats by ("resource_attr:service.name") count() spans"#,
            ),
        ),
        new(
            "errors by route",
            Shape::Counts,
            metrics("{ status = error } | count_over_time() by (span.http.route)"),
            steps(r#"status_code:=2 | stats by ("span_attr:http.route") count() spans"#),
        ),
        new(
            "p99 of a service by name",
            Shape::Series,
            metrics(r#"{ resource.service.name = "cart" } | quantile_over_time(duration, .99) by (name)"#),
            steps(
                r#"{"resource_attr:service.name"="cart"} | stats by (name) quantile(0.99, duration) duration"#,
            ),
        ),
        new(
            "all services",
            Shape::Values,
            (services.to_owned(), seconds().to_vec()),
            ("/select/jaeger/api/services".to_owned(), vec![]),
        ),
    ]
}

impl Query {
    /// Returns the request for the API of `vendor`.
    pub(crate) fn of(&self, role: Role) -> Ask {
        let (path, parameters) = if role == Role::Victoria { &self.victoria } else { &self.tempo };
        let before = if role == Role::Tricord { "/tempo" } else { "" };
        (format!("{before}{path}"), parameters.clone())
    }

    /// Parses a response and returns the digest of its result.
    ///
    /// # Errors
    /// Fails if the response is not valid JSON.
    pub(crate) fn read(&self, body: &[u8]) -> Result<Said> {
        let values = Deserializer::from_slice(body).into_iter::<Value>().collect::<Result<Vec<_>, _>>();
        let values = values.with_context(|| format!("not JSON: {}", String::from_utf8_lossy(body)))?;
        let of_list = |names: &[&str]| {
            let list = |value: &Value| names.iter().find_map(|name| value.pointer(name)?.as_array().cloned());
            values.first().and_then(list).unwrap_or_default()
        };
        let count = |items: usize| Said { items, sum: 0.0 };
        Ok(match self.shape {
            Shape::Spans => count(values.iter().map(spans).sum()),
            // A LogsQL response has one JSON line per trace.
            Shape::Traces if self.victoria.0.contains("logsql") && values.iter().all(is_row) => {
                count(values.len())
            }
            Shape::Traces => count(of_list(&["/traces", "/data"]).len()),
            Shape::Series => count(of_list(&["/series", "/data/result"]).len()),
            Shape::Values => count(of_list(&["/tagValues", "/data"]).len()),
            Shape::Counts => {
                let series = of_list(&["/series", "/data/result"]);
                let total = series.iter().flat_map(samples).sum();
                Said { items: series.len(), sum: total }
            }
        })
    }
}

fn is_row(value: &Value) -> bool {
    value["trace_id"].is_string()
}

/// Recursively counts the JSON objects that have a span ID and a span name.
fn spans(value: &Value) -> usize {
    match value {
        Value::Array(values) => values.iter().map(spans).sum(),
        Value::Object(fields) => {
            let is_span = ["spanId", "spanID"].iter().any(|id| fields.contains_key(*id))
                && ["name", "operationName"].iter().any(|name| fields.contains_key(*name));
            usize::from(is_span) + fields.values().map(spans).sum::<usize>()
        }
        _ => 0,
    }
}

/// Returns the sample values of a series in Tempo's or Prometheus' response format.
fn samples(series: &Value) -> Vec<f64> {
    let list = |name: &str| series[name].as_array().cloned().unwrap_or_default();
    let of_tempo = list("samples").into_iter().filter_map(|sample| sample["value"].as_f64());
    let of_prometheus = list("values").into_iter().filter_map(|pair| pair[1].as_str()?.parse().ok());
    of_tempo.chain(of_prometheus).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_all_forms_are_counted() {
        let load = Load { spans: 1, services: 1, start_ns: 0, end_ns: 1 };
        let queries = all(load, "aa");
        let read = |name: &str, body: &str| {
            let query = queries.iter().find(|query| query.name == name).unwrap();
            let said = query.read(body.as_bytes()).unwrap();
            (said.items, said.sum)
        };
        let span = r#"{"batches":[{"scopeSpans":[{"spans":[{"spanId":"x","name":"y"}]}]}]}"#;
        assert_eq!(read("a trace by its id", span).0, 1);
        assert_eq!(read("traces of a user", "{\"trace_id\":\"a\"}\n{\"trace_id\":\"b\"}\n").0, 2);
        assert_eq!(read("traces of a user", r#"{"traces":[{"traceID":"a"}]}"#).0, 1);
        assert_eq!(read("traces of a user", "").0, 0);
        let tempo = r#"{"series":[{"samples":[{"timestampMs":"1","value":2},{"value":3}]}]}"#;
        let prometheus = r#"{"data":{"result":[{"values":[[1,"2"],[2,"3"]]}]}}"#;
        assert_eq!(read("spans by service", tempo), read("spans by service", prometheus));
    }
}
