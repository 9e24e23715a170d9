//! The queries of the trace benchmark: typical searches and Grafana views. Each is written in TraceQL for the
//! Tempo API, and for VictoriaTraces as a Jaeger API request or in LogsQL.

use anyhow::{Context, Result};
use serde_json::{Deserializer, Value};

use super::spans::TraceLoadSpec;
use crate::comparison::peer::ServerVendor;
use crate::comparison::result_digest::ResultDigest;

/// Maximum number of traces in a result.
const TRACE_LIMIT: &str = "20";
const MINUTE_S: u64 = 60;

/// The URL path and parameters of a query.
type QueryRequest = (String, Vec<(&'static str, String)>);

/// The kind of result that a query returns, which determines how results are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResultKind {
    Spans,
    Traces,
    /// Series of span counts. The number of series and the total must match.
    Counts,
    /// Series of values that servers approximate differently. Only the number of series must match.
    Series,
    TagValues,
}

/// A query as requests for both the Tempo API and VictoriaTraces.
#[derive(Clone, Debug)]
pub(crate) struct TraceQuery {
    pub(crate) name: &'static str,
    kind: ResultKind,
    tempo: QueryRequest,
    victoria: QueryRequest,
}

/// Returns all queries. `trace_id` must occur in the data.
pub(crate) fn build_queries(spec: TraceLoadSpec, trace_id: &str) -> Vec<TraceQuery> {
    // Align the range to full minutes, and extend its end by at least a minute.
    let (start, end) =
        (spec.start_ns / 60_000_000_000 * MINUTE_S, (spec.end_ns / 60_000_000_000 + 2) * MINUTE_S);
    let time_range = || [("start", start.to_string()), ("end", end.to_string())];
    let search = |query: &str| -> QueryRequest {
        let limit = [("q", query.to_owned()), ("limit", TRACE_LIMIT.to_owned())];
        ("/api/search".to_owned(), limit.into_iter().chain(time_range()).collect())
    };
    let metrics = |query: &str| -> QueryRequest {
        let step = [("q", query.to_owned()), ("step", format!("{MINUTE_S}s"))];
        ("/api/metrics/query_range".to_owned(), step.into_iter().chain(time_range()).collect())
    };
    let jaeger = |extra: &[(&'static str, &str)]| -> QueryRequest {
        let micros = [("start", start), ("end", end)].map(|(name, time)| (name, format!("{time}000000")));
        let common = [("service", "cart".to_owned()), ("limit", TRACE_LIMIT.to_owned())];
        let extra = extra.iter().map(|(name, value)| (*name, (*value).to_owned()));
        ("/select/jaeger/api/traces".to_owned(), common.into_iter().chain(micros).chain(extra).collect())
    };
    let logsql = |path: &str, query: &str, extra: (&'static str, &str)| -> QueryRequest {
        let parameters = [("query", query.to_owned()), (extra.0, extra.1.to_owned())];
        (format!("/select/logsql/{path}"), parameters.into_iter().chain(time_range()).collect())
    };
    let logsql_range = |query: &str| logsql("stats_query_range", query, ("step", "60s"));
    let new = |name, kind, tempo, victoria| TraceQuery { name, kind, tempo, victoria };
    let services = "/api/v2/search/tag/resource.service.name/values";
    vec![
        new(
            "trace by ID",
            ResultKind::Spans,
            (format!("/api/traces/{trace_id}"), vec![]),
            (format!("/select/jaeger/api/traces/{trace_id}"), vec![]),
        ),
        new(
            "newest traces of a service",
            ResultKind::Traces,
            search(r#"{ resource.service.name = "cart" }"#),
            jaeger(&[]),
        ),
        new(
            "errors of a service",
            ResultKind::Traces,
            search(r#"{ resource.service.name = "cart" && status = error }"#),
            jaeger(&[("tags", r#"{"error":"true"}"#)]),
        ),
        new(
            "slow spans of a service",
            ResultKind::Traces,
            search(r#"{ resource.service.name = "cart" && duration > 250ms }"#),
            jaeger(&[("minDuration", "250ms")]),
        ),
        new(
            "traces of a user",
            ResultKind::Traces,
            search(r#"{ span.user.id = "user-4711" }"#),
            logsql(
                "query",
                r#""span_attr:user.id":="user-4711" | uniq by (trace_id)"#,
                ("limit", TRACE_LIMIT),
            ),
        ),
        new(
            "attribute with no matches",
            ResultKind::Traces,
            search(r#"{ span.user.id = "nobody" }"#),
            logsql("query", r#""span_attr:user.id":="nobody" | uniq by (trace_id)"#, ("limit", TRACE_LIMIT)),
        ),
        new(
            "spans by service",
            ResultKind::Counts,
            metrics("{} | count_over_time() by (resource.service.name)"),
            logsql_range(
                r#"{"resource_attr:service.name"!=""} | stats by ("resource_attr:service.name") count() spans"#,
            ),
        ),
        new(
            "errors by route",
            ResultKind::Counts,
            metrics("{ status = error } | count_over_time() by (span.http.route)"),
            logsql_range(r#"status_code:=2 | stats by ("span_attr:http.route") count() spans"#),
        ),
        new(
            "p99 of a service by span name",
            ResultKind::Series,
            metrics(r#"{ resource.service.name = "cart" } | quantile_over_time(duration, .99) by (name)"#),
            logsql_range(
                r#"{"resource_attr:service.name"="cart"} | stats by (name) quantile(0.99, duration) duration"#,
            ),
        ),
        new(
            "list of services",
            ResultKind::TagValues,
            (services.to_owned(), time_range().to_vec()),
            ("/select/jaeger/api/services".to_owned(), vec![]),
        ),
    ]
}

impl TraceQuery {
    /// Returns the request for the API of `vendor`.
    pub(crate) fn request_for(&self, vendor: ServerVendor) -> QueryRequest {
        let (path, parameters) = if vendor == ServerVendor::Victoria { &self.victoria } else { &self.tempo };
        let prefix = if vendor == ServerVendor::Tricord { "/tempo" } else { "" };
        (format!("{prefix}{path}"), parameters.clone())
    }

    /// Parses a response and returns the digest of its result.
    ///
    /// # Errors
    /// Fails if the response is not valid JSON.
    pub(crate) fn parse_digest(&self, body: &[u8]) -> Result<ResultDigest> {
        let values = Deserializer::from_slice(body).into_iter::<Value>().collect::<Result<Vec<_>, _>>();
        let values = values
            .with_context(|| format!("response is not valid JSON: {}", String::from_utf8_lossy(body)))?;
        let first_array = |names: &[&str]| {
            let list = |value: &Value| names.iter().find_map(|name| value.pointer(name)?.as_array().cloned());
            values.first().and_then(list).unwrap_or_default()
        };
        let count = |items: usize| ResultDigest { items, sum: 0.0 };
        Ok(match self.kind {
            ResultKind::Spans => count(values.iter().map(count_spans).sum()),
            // A LogsQL response has one JSON line per trace.
            ResultKind::Traces if self.victoria.0.contains("logsql") && values.iter().all(is_logsql_row) => {
                count(values.len())
            }
            ResultKind::Traces => count(first_array(&["/traces", "/data"]).len()),
            ResultKind::Series => count(first_array(&["/series", "/data/result"]).len()),
            ResultKind::TagValues => count(first_array(&["/tagValues", "/data"]).len()),
            ResultKind::Counts => {
                let series = first_array(&["/series", "/data/result"]);
                let total = series.iter().flat_map(sample_values).sum();
                ResultDigest { items: series.len(), sum: total }
            }
        })
    }
}

fn is_logsql_row(value: &Value) -> bool {
    value["trace_id"].is_string()
}

/// Recursively counts the JSON objects that have a span ID and a span name.
fn count_spans(value: &Value) -> usize {
    match value {
        Value::Array(values) => values.iter().map(count_spans).sum(),
        Value::Object(fields) => {
            let is_span = ["spanId", "spanID"].iter().any(|id| fields.contains_key(*id))
                && ["name", "operationName"].iter().any(|name| fields.contains_key(*name));
            usize::from(is_span) + fields.values().map(count_spans).sum::<usize>()
        }
        _ => 0,
    }
}

/// Returns the sample values of a series in Tempo's or Prometheus' response format.
fn sample_values(series: &Value) -> Vec<f64> {
    let list = |name: &str| series[name].as_array().cloned().unwrap_or_default();
    let tempo_values = list("samples").into_iter().filter_map(|sample| sample["value"].as_f64());
    let prometheus_values = list("values").into_iter().filter_map(|pair| pair[1].as_str()?.parse().ok());
    tempo_values.chain(prometheus_values).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_items_in_all_response_formats() {
        let spec = TraceLoadSpec { spans: 1, services: 1, start_ns: 0, end_ns: 1 };
        let queries = build_queries(spec, "aa");
        let digest_of = |name: &str, body: &str| {
            let query = queries.iter().find(|query| query.name == name).unwrap();
            let digest = query.parse_digest(body.as_bytes()).unwrap();
            (digest.items, digest.sum)
        };
        let span = r#"{"batches":[{"scopeSpans":[{"spans":[{"spanId":"x","name":"y"}]}]}]}"#;
        assert_eq!(digest_of("trace by ID", span).0, 1);
        assert_eq!(digest_of("traces of a user", "{\"trace_id\":\"a\"}\n{\"trace_id\":\"b\"}\n").0, 2);
        assert_eq!(digest_of("traces of a user", r#"{"traces":[{"traceID":"a"}]}"#).0, 1);
        assert_eq!(digest_of("traces of a user", "").0, 0);
        let tempo = r#"{"series":[{"samples":[{"timestampMs":"1","value":2},{"value":3}]}]}"#;
        let prometheus = r#"{"data":{"result":[{"values":[[1,"2"],[2,"3"]]}]}}"#;
        assert_eq!(digest_of("spans by service", tempo), digest_of("spans by service", prometheus));
    }
}
