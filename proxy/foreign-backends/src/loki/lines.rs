//! Fetches log lines from Loki, page by page.
//!
//! The engine orders lines with equal timestamps by stream, whereas Loki's limit cuts through them in any
//! order. The lines with the last timestamp of a full page are therefore discarded, and the next page starts
//! at that timestamp. This also gives each line the same ordinal in every request, which cursors rely on.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Deserialize;
use tricord_fragment::log::{LineLabels, LogCursor, LogLine, LogLines, LogLinesQuery};
use tricord_fragment::{Partial, PartialBody};

use super::format_time;
use crate::backend_limits::RangeSplitter;
use crate::envelope::{LabelMap, parse_result, to_labels};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes};

/// Loki's default for `max_entries_limit_per_query`.
const MAX_PAGE_LINES: usize = 5000;
/// The bits of [`LogLine::stream`] that hold the shard. They are 0 for Loki.
const SHARD_BITS: u64 = 0xffff;

#[derive(Deserialize)]
struct JsonStream {
    stream: LabelMap,
    values: Vec<JsonLine>,
}

/// The timestamp in nanoseconds, the text and the line's own labels.
#[derive(Deserialize)]
struct JsonLine(String, String, #[serde(default)] CategorizedLabels);

#[derive(Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default, rename_all = "camelCase")]
struct CategorizedLabels {
    structured_metadata: LabelMap,
    parsed: LabelMap,
}

pub(super) async fn execute(
    session: &mut BackendSession<'_>,
    query: &LogLinesQuery,
) -> Result<Partial, Error> {
    let (limit, forward, cursor) = (query.limit as usize, query.forward, query.cursor);
    let (mut start_ns, mut end_ns) = (query.start_ns.max(0), query.end_ns);
    match cursor {
        Some(cursor) if forward => start_ns = start_ns.max(cursor.time_ns),
        Some(cursor) => end_ns = end_ns.min(cursor.time_ns.saturating_add(1)),
        None => {}
    }
    let (mut collected, mut bytes) = (LogLines::default(), 0);
    // One extra line usually shows that the last needed timestamp is complete.
    let mut page_size = limit.saturating_add(1).min(MAX_PAGE_LINES);
    let mut splitter = RangeSplitter::new(start_ns..end_ns, forward);
    while collected.lines.len() < limit {
        let request = move |slice: Range<i64>| build_request(query, slice, page_size);
        let Some((slice, response)) = splitter.send_next(session, request).await? else { break };
        let streams: Vec<JsonStream> = parse_result(session, response).await?;
        let mut page = session.compute(move || convert_page(streams, forward)).await?;
        if page.lines.iter().any(|line| !slice.contains(&line.time_ns)) {
            return Err(Error::malformed("a log line is outside the time range"));
        }
        let last_ns = page.lines.last().map(|line| line.time_ns).filter(|_| page.lines.len() >= page_size);
        if let Some(last_ns) = last_ns {
            let is_stuck =
                page_size == MAX_PAGE_LINES && page.lines.iter().all(|line| line.time_ns == last_ns);
            if is_stuck {
                session.mark_incomplete("too many log lines have the same timestamp; some were skipped");
            } else {
                page.lines.retain(|line| line.time_ns != last_ns);
            }
            if forward {
                splitter.remaining.start = last_ns + i64::from(is_stuck)
            } else {
                splitter.remaining.end = last_ns + i64::from(!is_stuck)
            }
        }
        apply_cursor(&mut page.lines, cursor, forward);
        page.lines.truncate(limit - collected.lines.len());
        bytes += page.lines.iter().map(|line| (size_of::<LogLine>() + line.text.len()) as u64).sum::<u64>();
        check_bytes(&session.limits, bytes)?;
        collected.append(page);
        page_size = (page_size * 4).min(MAX_PAGE_LINES);
    }
    let line_count = collected.lines.len() as u64;
    let mut partial = Partial::new(PartialBody::LogLines(collected));
    partial.stats.lines = line_count;
    Ok(partial)
}

fn build_request(query: &LogLinesQuery, range_ns: Range<i64>, limit: usize) -> ApiRequest {
    ApiRequest::post_form("/loki/api/v1/query_range")
        .header("x-loki-response-encoding-flags", "categorize-labels")
        .param("query", &query.query)
        .param("start", format_time(range_ns.start))
        .param("end", format_time(range_ns.end))
        .param("limit", limit)
        .param("direction", if query.forward { "forward" } else { "backward" })
}

/// Returns the lines of a response in query order, with their ordinals.
fn convert_page(streams: Vec<JsonStream>, forward: bool) -> Result<LogLines, Error> {
    let pairs = |labels: &LabelMap| -> Vec<(String, String)> { labels.clone().into_iter().collect() };
    let mut page = LogLines::default();
    for JsonStream { stream: stream_labels, values } in streams {
        let stream = to_labels(&stream_labels).fingerprint() as u64 & !SHARD_BITS;
        let mut label_indexes: BTreeMap<CategorizedLabels, u32> = BTreeMap::new();
        for JsonLine(time, text, line_labels) in values {
            let time_ns: i64 = time.parse().map_err(|_| Error::malformed("invalid log timestamp"))?;
            let labels_index = *label_indexes.entry(line_labels).or_insert_with_key(|line_labels| {
                page.labels.push(LineLabels {
                    stream: pairs(&stream_labels),
                    metadata: pairs(&line_labels.structured_metadata),
                    parsed: pairs(&line_labels.parsed),
                });
                page.labels.len() as u32 - 1
            });
            page.lines.push(LogLine { time_ns, stream, ordinal: 0, labels_index, text });
        }
    }
    page.sort_and_truncate(usize::MAX, forward);
    for group in page.lines.chunk_by_mut(|a, b| (a.time_ns, a.stream) == (b.time_ns, b.stream)) {
        let count = group.len();
        for (index, line) in group.iter_mut().enumerate() {
            line.ordinal = (if forward { index } else { count - 1 - index }) as u64;
        }
    }
    Ok(page)
}

/// Keeps the lines that follow the cursor in query order. Without a cursor, ordinals must be 0.
fn apply_cursor(lines: &mut Vec<LogLine>, cursor: Option<LogCursor>, forward: bool) {
    match cursor {
        Some(cursor) => lines.retain(|line| {
            let position =
                LogCursor { time_ns: line.time_ns, stream: line.stream, preceding_lines: line.ordinal };
            (position >= cursor) == forward
        }),
        None => lines.iter_mut().for_each(|line| line.ordinal = 0),
    }
}
