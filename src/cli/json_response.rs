//! Reads the JSON responses of the correlation APIs, and makes their values safe to print.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use serde_json::Value;
pub(super) use tricord_mcp::items;
use tricord_mcp::seconds_to_ms;
use tricord_model::format_timestamp;

use crate::cli::client::HttpResponse;

/// Returns the body of a successful response, or the server's error.
pub(super) fn parse_response(response: &HttpResponse) -> Result<Value> {
    let HttpResponse { url, status, body, .. } = response;
    let Ok(json) = serde_json::from_str::<Value>(body) else {
        bail!("{url} responded with {status} and a body that is not JSON");
    };
    if json["status"] != "success" {
        bail!("{}", escape_control_chars(json["error"].as_str().unwrap_or(status.as_str())));
    }
    Ok(json)
}

/// Logs the warnings and infos of responses. Several responses may report the same missing shards.
pub(super) fn log_annotations(responses: &[&Value]) {
    let lists = responses.iter().flat_map(|&response| [&response["warnings"], &response["infos"]]);
    let distinct: BTreeSet<String> = lists.flat_map(items).map(text).collect();
    for annotation in distinct {
        tracing::warn!("{annotation}");
    }
}

/// Formats a time in Unix seconds.
pub(super) fn format_time(seconds: &Value) -> String {
    format_timestamp(seconds_to_ms(seconds))
}

/// Returns a JSON string as one line that is safe to print.
pub(super) fn text(value: &Value) -> String {
    escape_control_chars(value.as_str().unwrap_or_default())
}

/// Replaces control characters with `\uXXXX`, which keeps the meaning of a string literal in a query.
pub(super) fn escape_control_chars(text: &str) -> String {
    let escape = |c: char| if c.is_control() { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() };
    text.chars().map(escape).collect()
}
