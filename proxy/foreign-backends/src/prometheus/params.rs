//! Formats the parameters of the Prometheus API.

use tricord_fragment::LabelQuery;
use tricord_model::Matcher;
use tricord_promql::ast::VectorSelector;

use crate::request::ApiRequest;

/// Times beyond this distance from the Unix epoch mean that a range is unbounded.
pub(super) const MAX_TIME_MS: i64 = 9_000_000_000_000;

/// Formats a time as seconds.
pub(super) fn format_time(time_ms: i64) -> String {
    let (sign, magnitude) = (if time_ms < 0 { "-" } else { "" }, time_ms.unsigned_abs());
    format!("{sign}{}.{:03}", magnitude / 1000, magnitude % 1000)
}

/// Formats a selector. Prometheus rejects one whose matchers all match the empty string, so such a selector
/// also requires a metric name.
pub(super) fn format_selector(matchers: &[Matcher]) -> String {
    let text = VectorSelector { matchers: matchers.to_vec(), ..VectorSelector::default() }.to_string();
    if !matchers.iter().all(Matcher::matches_empty) {
        return text;
    }
    text.replacen('{', if matchers.is_empty() { "{__name__!=\"\"" } else { "{__name__!=\"\"," }, 1)
}

/// Returns the selectors of a query, or one selector for all series if it has none.
pub(super) fn format_selectors(query: &LabelQuery) -> Vec<String> {
    if query.matchers.is_empty() {
        return vec![format_selector(&[])];
    }
    query.matchers.iter().map(|matchers| format_selector(matchers)).collect()
}

/// Adds `start` and `end`, unless they are unbounded.
pub(super) fn with_range(request: ApiRequest, query: &LabelQuery) -> ApiRequest {
    let bound = |time_ms: i64| (-MAX_TIME_MS..=MAX_TIME_MS).contains(&time_ms).then(|| format_time(time_ms));
    request.params("start", bound(query.start_ms)).params("end", bound(query.end_ms))
}
