//! Turns the hints that the backend finds for a service into annotations.

use std::collections::BTreeMap;

use reqwest::Url;

use crate::backend::ServiceHints;

const MAX_LINE_CHARS: usize = 240;

/// Annotation values by name.
pub(super) type HintAnnotations = BTreeMap<&'static str, String>;

/// Returns the annotations for `hints`. Links start with `external_url`.
pub(super) fn to_annotations(
    hints: ServiceHints,
    external_url: &str,
    includes_lines: bool,
) -> HintAnnotations {
    let mut annotations = hints.annotations;
    if let Some(id) = hints.trace_id {
        annotations
            .insert("trace_url", build_url(external_url, &format!("api/v1/traces/{id}/analysis"), &[]));
    }
    if let Some(logs) = hints.error_logs {
        let [start, end] = [logs.range_ms.start, logs.range_ms.end].map(|ms| format!("{ms}000000"));
        let params = [("query", logs.query.as_str()), ("start", start.as_str()), ("end", end.as_str())];
        annotations.insert("logs_url", build_url(external_url, "loki/api/v1/query_range", &params));
        if includes_lines {
            annotations.insert("log_lines", join_lines(&logs.lines));
        }
    }
    annotations
}

fn build_url(external_url: &str, path: &str, params: &[(&str, &str)]) -> String {
    let query = Url::parse_with_params("http://here", params).ok();
    let query = query.as_ref().and_then(Url::query).filter(|query| !query.is_empty());
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}/{path}{query}", external_url.trim_end_matches('/'))
}

/// Truncates each line and joins the lines with line breaks.
pub(super) fn join_lines(lines: &[String]) -> String {
    lines.iter().map(|line| truncate_line(line)).collect::<Vec<_>>().join("\n")
}

/// Truncates `text` to [`MAX_LINE_CHARS`] and replaces control characters with spaces.
fn truncate_line(text: &str) -> String {
    let mut chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let prefix: String = chars.by_ref().take(MAX_LINE_CHARS).collect();
    if chars.next().is_some() { prefix + "…" } else { prefix }
}
