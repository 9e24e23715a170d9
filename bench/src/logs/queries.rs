//! The queries of the log benchmark: typical searches and dashboard panels, in LogQL and in VictoriaLogs'
//! LogsQL.

use super::push::LogLoadSpec;
use crate::comparison::peer::ServerVendor;

/// Maximum number of lines in a result.
const LINE_LIMIT: &str = "100";
/// Stream selectors. The first matches all streams. Each of the others matches one service, which logs JSON,
/// logfmt or plain text.
const ALL_STREAMS: &str = r#"{cluster="eu"}"#;
const JSON_STREAMS: &str = r#"{service="catalog"}"#;
const LOGFMT_STREAMS: &str = r#"{service="cart"}"#;
const PLAIN_STREAMS: &str = r#"{service="payment"}"#;

/// The kind of result that a query returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResultKind {
    /// The most recent log lines.
    Lines,
    /// A range of samples per series, with this step in seconds.
    Range(i64),
    /// One sample per series, computed over the entire time range.
    Instant,
    /// The values of this label.
    LabelValues(&'static str),
}

/// A query in both LogQL and LogsQL.
#[derive(Clone, Debug)]
pub(crate) struct LogQuery {
    pub(crate) name: &'static str,
    pub(crate) kind: ResultKind,
    logql: String,
    logsql: String,
}

/// The URL path and parameters of a query.
pub(crate) type QueryRequest = (String, Vec<(&'static str, String)>);

impl LogQuery {
    fn new(name: &'static str, kind: ResultKind, logql: String, logsql: String) -> Self {
        Self { name, kind, logql, logsql }
    }

    /// Builds the request for the API of `vendor`.
    pub(crate) fn request_for(&self, vendor: ServerVendor, spec: LogLoadSpec) -> QueryRequest {
        if vendor == ServerVendor::Victoria {
            self.victoria_logs_request(spec)
        } else {
            self.loki_request(spec)
        }
    }

    fn loki_request(&self, spec: LogLoadSpec) -> QueryRequest {
        let (start, end, query) = (spec.start_ns, spec.end_ns, ("query", self.logql.clone()));
        let mut parameters = vec![query, ("end", end.to_string())];
        let path = match self.kind {
            ResultKind::Lines => {
                parameters.extend([("start", start.to_string()), ("limit", LINE_LIMIT.to_owned())]);
                "query_range".to_owned()
            }
            // Each step covers the interval that ends at its timestamp.
            ResultKind::Range(step) => {
                let first_step_ns = start + step * 1_000_000_000;
                parameters.extend([("start", first_step_ns.to_string()), ("step", step.to_string())]);
                "query_range".to_owned()
            }
            ResultKind::Instant => {
                parameters = vec![("query", self.logql.clone()), ("time", end.to_string())];
                "query".to_owned()
            }
            ResultKind::LabelValues(label) => {
                parameters = vec![("start", start.to_string()), ("end", end.to_string())];
                format!("label/{label}/values")
            }
        };
        (format!("/loki/api/v1/{path}"), parameters)
    }

    fn victoria_logs_request(&self, spec: LogLoadSpec) -> QueryRequest {
        let seconds = |time_ns: i64| (time_ns / 1_000_000_000).to_string();
        // VictoriaLogs includes the entire last second of the range.
        let (start, end) = (seconds(spec.start_ns), seconds(spec.end_ns - 1));
        let mut parameters = vec![("query", self.logsql.clone()), ("start", start), ("end", end)];
        let path = match self.kind {
            ResultKind::Lines => {
                parameters.push(("limit", LINE_LIMIT.to_owned()));
                "query"
            }
            ResultKind::Range(step) => {
                parameters.push(("step", format!("{step}s")));
                "stats_query_range"
            }
            ResultKind::Instant => "stats_query",
            ResultKind::LabelValues(label) => {
                parameters.push(("field", label.to_owned()));
                "stream_field_values"
            }
        };
        (format!("/select/logsql/{path}"), parameters)
    }
}

/// Returns three basic queries followed by ten dashboard queries. `trace_id` must occur in the data.
pub(crate) fn build_queries(trace_id: &str, hours: usize) -> Vec<LogQuery> {
    [basic_queries(), line_queries(trace_id), metric_queries(hours)].concat()
}

fn owned(text: &str) -> String {
    text.to_owned()
}

fn basic_queries() -> Vec<LogQuery> {
    let new = LogQuery::new;
    vec![
        new(
            "string with no matches",
            ResultKind::Lines,
            format!(r#"{ALL_STREAMS} |= "no route to host 10.1.2.3""#),
            owned(r#""no route to host 10.1.2.3""#),
        ),
        new(
            "last 100 lines with a word",
            ResultKind::Lines,
            format!(r#"{ALL_STREAMS} |= "timeout""#),
            owned("timeout"),
        ),
        new(
            "volume by level",
            ResultKind::Range(60),
            format!("sum by (level) (count_over_time({ALL_STREAMS}[1m]))"),
            owned("* | stats by (level) count()"),
        ),
    ]
}

/// Returns the dashboard queries for log lines and label values.
fn line_queries(trace_id: &str) -> Vec<LogQuery> {
    let new = LogQuery::new;
    vec![
        new(
            "lines of a trace",
            ResultKind::Lines,
            format!(r#"{ALL_STREAMS} |= "{trace_id}""#),
            owned(trace_id),
        ),
        new("last lines of a service", ResultKind::Lines, owned(PLAIN_STREAMS), owned(PLAIN_STREAMS)),
        new(
            "errors of a service",
            ResultKind::Lines,
            format!(r#"{PLAIN_STREAMS} | level="error""#),
            format!(r#"{PLAIN_STREAMS} level:="error""#),
        ),
        new(
            "case-insensitive search",
            ResultKind::Lines,
            format!(r#"{ALL_STREAMS} |~ "(?i)No Invoice left""#),
            owned(r#"i("No Invoice left")"#),
        ),
        new("values of a label", ResultKind::LabelValues("pod"), String::new(), owned("*")),
    ]
}

/// Returns the dashboard queries that compute metrics from log lines.
fn metric_queries(hours: usize) -> Vec<LogQuery> {
    let new = LogQuery::new;
    vec![
        new(
            "lines with a word, by service",
            ResultKind::Range(300),
            format!(r#"sum by (service) (count_over_time({ALL_STREAMS} |= "timeout" [5m]))"#),
            owned("timeout | stats by (service) count()"),
        ),
        new(
            "bytes by service",
            ResultKind::Range(300),
            format!("sum by (service) (bytes_over_time({ALL_STREAMS}[5m]))"),
            owned("* | stats by (service) sum_len(_msg)"),
        ),
        new(
            "requests by status, JSON",
            ResultKind::Range(300),
            format!(r#"sum by (status) (count_over_time({JSON_STREAMS} | json status="status" [5m]))"#),
            format!("{JSON_STREAMS} | unpack_json fields (status) | stats by (status) count()"),
        ),
        new(
            "time spent by method, logfmt",
            ResultKind::Range(300),
            format!(
                "sum by (method) (sum_over_time({LOGFMT_STREAMS} | logfmt method, duration_ms | unwrap duration_ms [5m]))"
            ),
            format!(
                "{LOGFMT_STREAMS} | unpack_logfmt fields (method, duration_ms) | stats by (method) sum(duration_ms)"
            ),
        ),
        new(
            "slow requests by path, JSON",
            ResultKind::Instant,
            format!(
                r#"sum by (path) (count_over_time({JSON_STREAMS} | json path="path", ms="duration_ms" | ms > 2000 [{hours}h]))"#
            ),
            format!(
                "{JSON_STREAMS} | unpack_json fields (path, duration_ms) | filter duration_ms:>2000 | stats by (path) count()"
            ),
        ),
    ]
}
