//! The languages of the queries that responses contain.

use serde::Serialize;

/// The language of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum QueryLanguage {
    /// PromQL
    Promql,
    /// LogQL
    Logql,
    /// TraceQL
    Traceql,
}
