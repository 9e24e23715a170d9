//! The JSON document that every tool returns.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use tricord_api::client::RequestTarget;
use tricord_model::format_timestamp;

use crate::api::ApiWarnings;
use crate::link::UiAddress;
use crate::shrink::{Omissions, clip, json_bytes, record_omission, shrink};
use crate::time::TimeRange;

pub(crate) const MIN_RESULT_BYTES: usize = 2 << 10;
pub(crate) const DEFAULT_RESULT_BYTES: usize = 8 << 10;
pub(crate) const MAX_RESULT_BYTES: usize = 40 << 10;
const MAX_WARNING_BYTES: usize = 400;
const MAX_SHARD_LIST_BYTES: usize = 150;

/// The result of a tool, before the size limit applies.
#[derive(Debug)]
pub(crate) struct ToolOutput {
    pub(crate) range: TimeRange,
    /// The telemetry. Each list has its most important items first.
    pub(crate) data: Value,
    /// The screen of the web UI that shows the same data.
    pub(crate) screen: RequestTarget,
    /// Guidance for the next call. It is a constant, so that telemetry can never pose as guidance.
    pub(crate) hint: &'static str,
    /// The items that the tool itself left out.
    pub(crate) omissions: Omissions,
}

#[derive(Serialize)]
struct ResultDocument {
    start: String,
    end: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    missing_shards: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    stale_shards: String,
    warnings: Vec<String>,
    omitted: Omissions,
    data: Value,
    ui: String,
    hint: &'static str,
}

impl ToolOutput {
    pub(crate) fn new(range: TimeRange, data: Value, screen: RequestTarget, hint: &'static str) -> Self {
        Self { range, data, screen, hint, omissions: Omissions::new() }
    }

    /// Renders the result in at most `max_bytes`. Warnings and the link get up to a quarter each.
    pub(crate) fn render(self, warnings: ApiWarnings, ui: &UiAddress, max_bytes: usize) -> String {
        let Self { range, mut data, screen, hint, mut omissions } = self;
        let mut document = ResultDocument {
            start: format_timestamp(range.start_ms),
            end: format_timestamp(range.end_ms),
            missing_shards: join_shards(warnings.missing_shards),
            stale_shards: join_shards(warnings.stale_shards),
            warnings: Vec::new(),
            omitted: Omissions::new(),
            data: Value::Null,
            ui: ui.link(&screen, range, max_bytes / 4),
            hint,
        };
        let mut dropped_warnings = 0;
        for mut message in warnings.messages {
            clip(&mut message, MAX_WARNING_BYTES);
            if json_bytes(&document.warnings) + json_bytes(&message) <= max_bytes / 4 {
                document.warnings.push(message);
            } else {
                dropped_warnings += 1;
            }
        }
        record_omission(&mut omissions, "warnings", dropped_warnings);
        shrink(&mut data, &mut omissions, max_bytes.saturating_sub(json_bytes(&document)));
        document.data = data;
        document.omitted = omissions;
        serde_json::to_string(&document).unwrap_or_default()
    }
}

fn join_shards(lists: BTreeSet<String>) -> String {
    let mut joined = lists.into_iter().collect::<Vec<_>>().join(",");
    clip(&mut joined, MAX_SHARD_LIST_BYTES);
    joined
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_part_of_a_result_fits_the_limit() {
        let ui = UiAddress { base_url: "http://localhost:7300".to_owned(), tenant: String::new() };
        for max_bytes in [MIN_RESULT_BYTES, DEFAULT_RESULT_BYTES, MAX_RESULT_BYTES] {
            let output = ToolOutput::new(
                TimeRange { start_ms: 0, end_ms: 60_000 },
                json!({"lines": vec!["\"quoted\"\n".repeat(10); 1000]}),
                RequestTarget::new("/ui/logs").param("q", "x".repeat(50_000)),
                "A hint.",
            );
            let warnings = ApiWarnings {
                messages: vec!["w".repeat(1000); 100],
                missing_shards: BTreeSet::from(["0-5".to_owned()]),
                stale_shards: BTreeSet::new(),
            };
            let text = output.render(warnings, &ui, max_bytes);
            assert!((max_bytes * 9 / 10..=max_bytes).contains(&text.len()), "{} of {max_bytes}", text.len());
            let result: Value = serde_json::from_str(&text).unwrap();
            let total = |kept: &Value, name: &str| {
                kept.as_array().unwrap().len() as u64 + result["omitted"][name].as_u64().unwrap()
            };
            assert_eq!(total(&result["data"]["lines"], "lines"), 1000);
            assert_eq!(total(&result["warnings"], "warnings"), 100);
            assert_eq!(result["missing_shards"], "0-5");
            assert_eq!(result["end"], "1970-01-01T00:01:00Z");
            assert_eq!(result["ui"], "http://localhost:7300/ui/logs?from=0&to=60");
        }
    }
}
