//! Turns the hints that the backend finds for a service into annotations, and adds the tenants to links.

use std::collections::BTreeMap;

use reqwest::Url;
use tricord_api::types::incidents::LOG_LINES_ANNOTATION;
use tricord_model::Tenant;

use crate::backend::ServiceHints;

const MAX_LINE_CHARS: usize = 240;

/// Annotation values by name.
pub(super) type HintAnnotations = BTreeMap<&'static str, String>;

/// Returns the annotations for `hints`. Links start with `external_url` and name `tenants`.
pub(super) fn to_annotations(
    hints: ServiceHints,
    external_url: &str,
    tenants: &[Tenant],
    includes_lines: bool,
) -> HintAnnotations {
    let mut annotations = hints.annotations;
    let link = |path: &str, params: &[(&str, &str)]| {
        let mut url = format!("{}/{path}", external_url.trim_end_matches('/'));
        append_params(&mut url, params);
        append_tenants(&mut url, tenants);
        url
    };

    if let Some(id) = hints.trace_id {
        annotations.insert("trace_url", link(&format!("api/v1/traces/{id}/analysis"), &[]));
    }

    if let Some(logs) = hints.error_logs {
        let [start, end] = [logs.range_ms.start, logs.range_ms.end].map(|ms| format!("{ms}000000"));
        let params = [("query", logs.query.as_str()), ("start", start.as_str()), ("end", end.as_str())];
        annotations.insert("logs_url", link("loki/api/v1/query_range", &params));
        if includes_lines {
            annotations.insert(LOG_LINES_ANNOTATION, join_lines(&logs.lines));
        }
    }
    annotations
}

/// Appends the `tenant` parameter, which selects the tenants in the web UI, unless they are only `default`.
pub(crate) fn append_tenants(url: &mut String, tenants: &[Tenant]) {
    let names = tenants.iter().map(Tenant::as_str).collect::<Vec<_>>().join("|");
    if names != Tenant::DEFAULT {
        append_params(url, &[("tenant", names.as_str())]);
    }
}

pub(crate) fn append_params(url: &mut String, params: &[(&str, &str)]) {
    let encoded = Url::parse_with_params("http://here", params).ok();
    if let Some(query) = encoded.as_ref().and_then(Url::query).filter(|query| !query.is_empty()) {
        let separator = if url.contains('?') { '&' } else { '?' };
        url.push(separator);
        url.push_str(query);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_name_all_tenants_except_a_lone_default() {
        for (names, query) in [
            (vec!["default"], ""),
            (vec!["shop"], "?tenant=shop"),
            (vec!["default", "a"], "?tenant=default%7Ca"),
        ] {
            let tenants: Vec<Tenant> = names.iter().map(|name| Tenant::new(name).unwrap()).collect();
            let hints = ServiceHints { trace_id: Some("ab".to_owned()), ..ServiceHints::default() };
            let annotations = to_annotations(hints, "http://t.example/", &tenants, false);
            assert_eq!(
                annotations["trace_url"],
                format!("http://t.example/api/v1/traces/ab/analysis{query}")
            );
        }
    }
}
