//! The queries of the log benchmark: typical searches and dashboard panels, in LogQL and in VictoriaLogs'
//! LogsQL.

use super::push::Load;
use crate::comparison::peer::Role;

/// Maximum number of lines in a result.
const LIMIT: &str = "100";
/// Stream selectors: all streams, then one service each that logs JSON, logfmt and plain text.
const ALL: &str = r#"{cluster="eu"}"#;
const JSON: &str = r#"{service="catalog"}"#;
const LOGFMT: &str = r#"{service="cart"}"#;
const PLAIN: &str = r#"{service="payment"}"#;

/// The kind of result that a query returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// The most recent log lines.
    Lines,
    /// A range of samples per series, with this step in seconds.
    Steps(i64),
    /// One sample per series, computed over the entire time range.
    Whole,
    /// The values of this label.
    Values(&'static str),
}

/// A query in both LogQL and LogsQL.
#[derive(Clone, Debug)]
pub(crate) struct Query {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    logql: String,
    logsql: String,
}

/// The URL path and parameters of a query.
pub(crate) type Ask = (String, Vec<(&'static str, String)>);

impl Query {
    fn new(name: &'static str, shape: Shape, logql: String, logsql: String) -> Self {
        Self { name, shape, logql, logsql }
    }

    /// Builds the request for the API of `vendor`.
    pub(crate) fn of(&self, role: Role, load: Load) -> Ask {
        if role == Role::Victoria { self.of_victoria_logs(load) } else { self.of_loki(load) }
    }

    fn of_loki(&self, load: Load) -> Ask {
        let (start, end, query) = (load.start_ns, load.end_ns, ("query", self.logql.clone()));
        let mut parameters = vec![query, ("end", end.to_string())];
        let path = match self.shape {
            Shape::Lines => {
                parameters.extend([("start", start.to_string()), ("limit", LIMIT.to_owned())]);
                "query_range".to_owned()
            }
            // Each step covers the interval that ends at its timestamp.
            Shape::Steps(step) => {
                let first = start + step * 1_000_000_000;
                parameters.extend([("start", first.to_string()), ("step", step.to_string())]);
                "query_range".to_owned()
            }
            Shape::Whole => {
                parameters = vec![("query", self.logql.clone()), ("time", end.to_string())];
                "query".to_owned()
            }
            Shape::Values(label) => {
                parameters = vec![("start", start.to_string()), ("end", end.to_string())];
                format!("label/{label}/values")
            }
        };
        (format!("/loki/api/v1/{path}"), parameters)
    }

    fn of_victoria_logs(&self, load: Load) -> Ask {
        let seconds = |time_ns: i64| (time_ns / 1_000_000_000).to_string();
        // VictoriaLogs includes the entire last second of the range.
        let (start, end) = (seconds(load.start_ns), seconds(load.end_ns - 1));
        let mut parameters = vec![("query", self.logsql.clone()), ("start", start), ("end", end)];
        let path = match self.shape {
            Shape::Lines => {
                parameters.push(("limit", LIMIT.to_owned()));
                "query"
            }
            Shape::Steps(step) => {
                parameters.push(("step", format!("{step}s")));
                "stats_query_range"
            }
            Shape::Whole => "stats_query",
            Shape::Values(label) => {
                parameters.push(("field", label.to_owned()));
                "stream_field_values"
            }
        };
        (format!("/select/logsql/{path}"), parameters)
    }
}

/// Returns three basic queries followed by ten dashboard queries. `trace_id` must occur in the data.
pub(crate) fn all(trace: &str, hours: usize) -> Vec<Query> {
    [of_everybody(), lines(trace), numbers(hours)].concat()
}

fn text(text: &str) -> String {
    text.to_owned()
}

fn of_everybody() -> Vec<Query> {
    let new = Query::new;
    vec![
        new(
            "text that is not there",
            Shape::Lines,
            format!(r#"{ALL} |= "no route to host 10.1.2.3""#),
            text(r#""no route to host 10.1.2.3""#),
        ),
        new("last 100 lines with a word", Shape::Lines, format!(r#"{ALL} |= "timeout""#), text("timeout")),
        new(
            "volume by level",
            Shape::Steps(60),
            format!("sum by (level) (count_over_time({ALL}[1m]))"),
            text("* | stats by (level) count()"),
        ),
    ]
}

/// Returns the dashboard queries for log lines and label values.
fn lines(trace: &str) -> Vec<Query> {
    let new = Query::new;
    vec![
        new("lines of a trace", Shape::Lines, format!(r#"{ALL} |= "{trace}""#), text(trace)),
        new("last lines of a service", Shape::Lines, text(PLAIN), text(PLAIN)),
        new(
            "its errors",
            Shape::Lines,
            format!(r#"{PLAIN} | level="error""#),
            format!(r#"{PLAIN} level:="error""#),
        ),
        new(
            "words in any case",
            Shape::Lines,
            format!(r#"{ALL} |~ "(?i)No Invoice left""#),
            text(r#"i("No Invoice left")"#),
        ),
        new("values of a label", Shape::Values("pod"), String::new(), text("*")),
    ]
}

/// Returns the dashboard queries that compute metrics from log lines.
fn numbers(hours: usize) -> Vec<Query> {
    let new = Query::new;
    vec![
        new(
            "lines with a word, by service",
            Shape::Steps(300),
            format!(r#"sum by (service) (count_over_time({ALL} |= "timeout" [5m]))"#),
            text("timeout | stats by (service) count()"),
        ),
        new(
            "bytes by service",
            Shape::Steps(300),
            format!("sum by (service) (bytes_over_time({ALL}[5m]))"),
            text("* | stats by (service) sum_len(_msg)"),
        ),
        new(
            "requests by status, JSON",
            Shape::Steps(300),
            format!(r#"sum by (status) (count_over_time({JSON} | json status="status" [5m]))"#),
            format!("{JSON} | unpack_json fields (status) | stats by (status) count()"),
        ),
        new(
            "time spent by method, logfmt",
            Shape::Steps(300),
            format!(
                "sum by (method) (sum_over_time({LOGFMT} | logfmt method, duration_ms | unwrap duration_ms [5m]))"
            ),
            format!(
                "{LOGFMT} | unpack_logfmt fields (method, duration_ms) | stats by (method) sum(duration_ms)"
            ),
        ),
        new(
            "slow requests by path, JSON",
            Shape::Whole,
            format!(
                r#"sum by (path) (count_over_time({JSON} | json path="path", ms="duration_ms" | ms > 2000 [{hours}h]))"#
            ),
            format!(
                "{JSON} | unpack_json fields (path, duration_ms) | filter duration_ms:>2000 | stats by (path) count()"
            ),
        ),
    ]
}
