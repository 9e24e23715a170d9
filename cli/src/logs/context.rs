//! Fetches the lines before and after a match in its stream, without the query's filters.

use anyhow::Result;
use tricord_api::client::LabelMap;

use super::fetch_lines;
use super::lines::LogLine;
use crate::client::ApiClient;

/// How far before and after a match to search for context: one day.
const SEARCH_RANGE_NS: i64 = 86_400_000_000_000;
/// Maximum number of lines fetched for one timestamp. This is Loki's default limit per query.
const MAX_LINES_PER_TIMESTAMP: usize = 5000;

/// A matching line with its context.
pub(super) struct ContextWindow {
    /// Lines of the same stream and timestamp that precede the window.
    pub(super) skipped: Vec<LogLine>,
    /// The window's lines, oldest first.
    pub(super) lines: Vec<LogLine>,
}

/// Returns `line` with `count` lines before and after it. `later_matches` are the query's matches after
/// `line`. If the stream has several identical lines at that timestamp, they determine which copy `line`
/// refers to.
pub(super) async fn fetch_window(
    server: &ApiClient,
    line: &LogLine,
    later_matches: &[LogLine],
    count: usize,
    allow_partial: bool,
) -> Result<ContextWindow> {
    let (selector, time_ns) = (stream_selector(&line.stream), line.time_ns);
    let fetch_range =
        async |start_ns: i64, end_ns: i64, limit: usize, is_forward: bool| -> Result<Vec<LogLine>> {
            if limit == 0 {
                return Ok(vec![]);
            }
            let params = [
                ("query", selector.clone()),
                ("start", start_ns.to_string()),
                ("end", end_ns.to_string()),
                ("limit", limit.to_string()),
                ("direction", if is_forward { "forward" } else { "backward" }.to_owned()),
            ];
            let (response, lines) = fetch_lines(server, &params, is_forward).await?;
            response.ensure_complete(allow_partial)?;
            Ok(lines)
        };
    let mut same_timestamp = fetch_range(time_ns, time_ns + 1, MAX_LINES_PER_TIMESTAMP, true).await?;
    // Count from the end, because the query's limit cuts off the oldest matches.
    let later_at_same_time = later_matches.iter().take_while(|other| other.time_ns == time_ns);
    let later_copies =
        later_at_same_time.filter(|other| other.stream == line.stream && other.is_duplicate_of(line)).count();
    let index = (0..same_timestamp.len())
        .rev()
        .filter(|index| same_timestamp[*index].is_duplicate_of(line))
        .nth(later_copies)
        .unwrap_or_default();
    same_timestamp.truncate(index + count + 1);
    let missing_after = (index + count + 1).saturating_sub(same_timestamp.len());
    let mut lines =
        fetch_range(time_ns - SEARCH_RANGE_NS, time_ns, count.saturating_sub(index), false).await?;
    lines.extend(same_timestamp.split_off(index.saturating_sub(count)));
    lines.extend(fetch_range(time_ns + 1, time_ns + SEARCH_RANGE_NS, missing_after, true).await?);
    Ok(ContextWindow { skipped: same_timestamp, lines })
}

/// Returns a selector that matches all of a stream's labels.
fn stream_selector(labels: &LabelMap) -> String {
    let matcher = |(name, value): (&String, &String)| format!("{name}={}", serde_json::json!(value));
    let matchers: Vec<String> = labels.iter().map(matcher).collect();
    format!("{{{}}}", matchers.join(","))
}
