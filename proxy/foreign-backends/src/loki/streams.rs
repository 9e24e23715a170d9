//! Lists Loki's streams, their labels and their sizes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_fragment::log::{LogStreamSummary, LogStreamsQuery, LogTotals, StreamDetail};
use tricord_fragment::{Partial, PartialBody};
use tricord_logql::ast::LogExpr;
use tricord_model::text::is_plain_label;
use tricord_model::{Labels, Matcher};

use super::format_time;
use crate::backend_limits::RangeSplitter;
use crate::envelope::{ResultSeries, fetch_result, parse_data, to_labels};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes, check_series};

/// Loki's default for `volume_max_series`.
const MAX_VOLUMES: usize = 1000;

#[derive(Deserialize)]
struct IndexStats {
    entries: u64,
    bytes: u64,
}

pub(super) async fn execute(
    session: &mut BackendSession<'_>,
    query: &LogStreamsQuery,
) -> Result<Partial, Error> {
    let selectors = format_selectors(&query.matchers)?;
    if matches!(query.detail, StreamDetail::Totals | StreamDetail::Sums(_)) {
        session.warn("Loki estimates sizes and line counts from its index");
    }

    match &query.detail {
        StreamDetail::Labels => {
            let streams = fetch_streams(session, query, &selectors).await?;
            session.list_partial(streams, 0, PartialBody::Series).await
        }
        StreamDetail::Names => list_strings(session, "/loki/api/v1/labels", query, &selectors).await,
        StreamDetail::Values(name) if is_plain_label(name) => {
            list_strings(session, &format!("/loki/api/v1/label/{name}/values"), query, &selectors).await
        }
        StreamDetail::Values(_) => Ok(Partial::new(PartialBody::Names(vec![]))),
        StreamDetail::Totals => fetch_totals(session, query, &selectors).await,
        StreamDetail::Sums(names) => fetch_volumes(session, names, query, &selectors).await,
        StreamDetail::Counts => {
            Err(Error::Unsupported("Loki members cannot aggregate log volume by label name".to_owned()))
        }
    }
}

/// Formats the selectors. Returns none if they select all streams.
fn format_selectors(selectors: &[Vec<Matcher>]) -> Result<Vec<String>, Error> {
    if selectors.iter().any(Vec::is_empty) {
        return Ok(vec![]);
    }
    selectors.iter().flatten().try_for_each(|matcher| check_label_name(&matcher.name))?;
    let format = |matchers: &Vec<Matcher>| LogExpr { matchers: matchers.clone(), stages: vec![] }.to_string();
    Ok(selectors.iter().map(format).collect())
}

/// LogQL has no quoting for label names.
fn check_label_name(name: &str) -> Result<(), Error> {
    if is_plain_label(name) {
        Ok(())
    } else {
        Err(Error::Unsupported(format!("{name:?} is not a valid label name for Loki members")))
    }
}

fn with_range(request: ApiRequest, range_ns: Range<i64>) -> ApiRequest {
    request.param("start", format_time(range_ns.start)).param("end", format_time(range_ns.end))
}

/// Fetches the distinct items of a list for the query's time range.
async fn fetch_list<T: DeserializeOwned + Ord + Send + 'static>(
    session: &mut BackendSession<'_>,
    query: &LogStreamsQuery,
    request: ApiRequest,
) -> Result<Vec<T>, Error> {
    let start_ns = query.start_ns.max(0);
    let mut splitter = RangeSplitter::newest_first(start_ns..query.end_ns.max(start_ns.saturating_add(1)));
    let request = |slice: Range<i64>| with_range(request.clone(), slice);

    let mut items = BTreeSet::new();
    while let Some((_, response)) = splitter.send_next(session, request).await? {
        // Loki omits the data of an empty list.
        items.extend(parse_data::<Vec<T>>(session, response).await?.unwrap_or_default());
        check_bytes(&session.limits, session.received_bytes)?;
    }
    Ok(Vec::from_iter(items))
}

/// Returns the only selector, for the endpoints whose results cannot be added up without counting a stream
/// twice.
fn single_selector(selectors: &[String]) -> Result<Option<&str>, Error> {
    match selectors {
        [] | [_] => Ok(selectors.first().map(String::as_str)),
        _ => Err(Error::Unsupported("Loki members report the size of only one selector".to_owned())),
    }
}

async fn fetch_streams(
    session: &mut BackendSession<'_>,
    query: &LogStreamsQuery,
    selectors: &[String],
) -> Result<Vec<Labels>, Error> {
    let request = ApiRequest::post_form("/loki/api/v1/series").params("match[]", selectors);
    fetch_list(session, query, request).await
}

/// Lists label names or values. These endpoints accept one selector per request.
async fn list_strings(
    session: &mut BackendSession<'_>,
    path: &str,
    query: &LogStreamsQuery,
    selectors: &[String],
) -> Result<Partial, Error> {
    let mut strings = Vec::new();
    for index in 0..selectors.len().max(1) {
        let request = ApiRequest::get(path).params("query", selectors.get(index));
        strings.extend(fetch_list::<String>(session, query, request).await?);
    }
    session.list_partial(strings, 0, PartialBody::Names).await
}

async fn fetch_totals(
    session: &mut BackendSession<'_>,
    query: &LogStreamsQuery,
    selectors: &[String],
) -> Result<Partial, Error> {
    let request = with_range(ApiRequest::get("/loki/api/v1/index/stats"), query.start_ns..query.end_ns)
        .params("query", single_selector(selectors)?);
    let stats: IndexStats = session.fetch_json(request).await?;
    // The engine counts streams by the hashes of their labels.
    let streams = fetch_streams(session, query, selectors).await?;
    check_series(&session.limits, streams.len())?;
    let streams: BTreeSet<u64> = streams.iter().map(|labels| labels.fingerprint() as u64).collect();
    Ok(Partial::new(PartialBody::LogTotals(LogTotals { streams, lines: stats.entries, bytes: stats.bytes })))
}

/// Fetches the bytes of the streams, summed by the labels `names`. Loki reports no line counts for them.
async fn fetch_volumes(
    session: &mut BackendSession<'_>,
    names: &[String],
    query: &LogStreamsQuery,
    selectors: &[String],
) -> Result<Partial, Error> {
    names.iter().try_for_each(|name| check_label_name(name))?;
    // By default, Loki groups by the labels of the selector. With `targetLabels`, it omits the streams that
    // lack one of those labels.
    let has_matcher = |name: &String| query.matchers.iter().flatten().any(|matcher| matcher.name == *name);
    let target_labels = (!names.iter().all(has_matcher)).then(|| names.join(","));
    let request = with_range(ApiRequest::get("/loki/api/v1/index/volume"), query.start_ns..query.end_ns)
        .param("query", single_selector(selectors)?.unwrap_or("{}"))
        .param("limit", MAX_VOLUMES)
        .params("targetLabels", target_labels);
    let volumes: Vec<ResultSeries> = fetch_result(session, request).await?;
    check_series(&session.limits, volumes.len())?;
    if volumes.len() >= MAX_VOLUMES {
        session.mark_incomplete("only the largest log volumes were returned");
    }
    let mut sums: BTreeMap<Labels, f64> = BTreeMap::new();
    for volume in &volumes {
        let labels = to_labels(&volume.metric).filtered(|label| names.iter().any(|name| name == label));
        *sums.entry(labels).or_default() += volume.points().map(|(_, bytes)| bytes).sum::<f64>();
    }
    let summaries =
        sums.into_iter().map(|(labels, bytes)| LogStreamSummary { labels, lines: 0, bytes: bytes as u64 });
    Ok(Partial::new(PartialBody::LogStreams(summaries.collect())))
}
