//! Fetches the lines before and after a match in its stream, without the query's filters.

use anyhow::Result;

use super::ask;
use super::lines::{Labels, Line};
use crate::cli::client::Server;

/// How far before and after a match to search for context: one day.
const REACH_NS: i64 = 86_400_000_000_000;
/// Maximum number of lines fetched for one timestamp. This is Loki's default limit per query.
const MAX_OF_MOMENT: usize = 5000;

/// A matching line with its context.
pub(super) struct ContextWindow {
    /// Lines of the same stream and timestamp that precede the window.
    pub(super) skipped: Vec<Line>,
    /// The window's lines, oldest first.
    pub(super) lines: Vec<Line>,
}

/// Returns `line` with `count` lines before and after it. `later_matches` are the query's matches after
/// `line`; they determine which of several equal lines it is.
pub(super) async fn around(
    server: &Server,
    line: &Line,
    later_matches: &[Line],
    count: usize,
    allow_partial: bool,
) -> Result<ContextWindow> {
    let (selector, at_ns) = (selector(&line.stream), line.time_ns);
    let within = async |start_ns: i64, end_ns: i64, limit: usize, is_forward: bool| -> Result<Vec<Line>> {
        if limit == 0 {
            return Ok(vec![]);
        }
        let form = [
            ("query", selector.clone()),
            ("start", start_ns.to_string()),
            ("end", end_ns.to_string()),
            ("limit", limit.to_string()),
            ("direction", if is_forward { "forward" } else { "backward" }.to_owned()),
        ];
        let (answer, lines) = ask(server, &form, is_forward).await?;
        answer.whole(allow_partial)?;
        Ok(lines)
    };
    let mut moment = within(at_ns, at_ns + 1, MAX_OF_MOMENT, true).await?;
    // Count from the end, because the query's limit cuts off the oldest matches.
    let same_time = later_matches.iter().take_while(|other| other.time_ns == at_ns);
    let later_copies = same_time.filter(|other| other.stream == line.stream && other.is_like(line)).count();
    let at =
        (0..moment.len()).rev().filter(|at| moment[*at].is_like(line)).nth(later_copies).unwrap_or_default();
    moment.truncate(at + count + 1);
    let behind = (at + count + 1).saturating_sub(moment.len());
    let mut around = within(at_ns - REACH_NS, at_ns, count.saturating_sub(at), false).await?;
    around.extend(moment.split_off(at.saturating_sub(count)));
    around.extend(within(at_ns + 1, at_ns + REACH_NS, behind, true).await?);
    Ok(ContextWindow { skipped: moment, lines: around })
}

/// Returns a selector that matches all of a stream's labels.
fn selector(labels: &Labels) -> String {
    let matcher = |(name, value): (&String, &String)| format!("{name}={}", serde_json::json!(value));
    let matchers: Vec<String> = labels.iter().map(matcher).collect();
    format!("{{{}}}", matchers.join(","))
}
