//! Decides whether a request accepts a partial result.

use axum::http::HeaderMap;

use crate::client::PARTIAL_RESPONSE_HEADER;

/// Grafana sets this header when it evaluates an alert rule, whose warnings it does not show.
const GRAFANA_ALERT_HEADER: &str = "fromalert";

/// Returns whether `parameter`, the value of `partial_response`, allows a partial result with warnings. If it is
/// empty, the header decides.
///
/// # Errors
/// A user-facing message if the value is invalid.
pub fn allows_partial(parameter: &str, headers: &HeaderMap) -> Result<bool, String> {
    let value = match parameter {
        "" if !headers.contains_key(GRAFANA_ALERT_HEADER) => {
            headers.get(PARTIAL_RESPONSE_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default()
        }
        value => value,
    };

    // The numbers and booleans are for Thanos compatibility.
    match value {
        "allow" | "true" | "1" => Ok(true),
        "" | "deny" | "false" | "0" => Ok(false),
        _ => Err(format!("invalid partial_response {value:?}: use allow or deny")),
    }
}
