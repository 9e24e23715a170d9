//! The table `changes`: recorded and detected changes to services.
//!
//! The changes in a period depend on its length, because a long period combines more events into one change.
//! The table therefore reads whole UTC days, one at a time, so that its rows do not depend on the filters. The
//! resource catalog provides the first and the last day with data.

use std::ops::Range;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use tricord_correlation::changes::{Change, list_changes};
use tricord_correlation::{CorrelationSession, Period, foreign_members_warning};
use tricord_engine::Error;
use tricord_engine::catalog::{self, CatalogEntry, CatalogQuery};
use tricord_engine::resources::QueryResources;
use tricord_model::format_timestamp;
use tricord_model::time_units::DAY_MS;
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};

use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, Row, build_schema, stream_rows};
use crate::predicates::time_range;

/// Estimated size of a change without its description.
const CHANGE_BYTES: usize = 1024;

pub(super) fn schema() -> SchemaRef {
    build_schema([
        ("time", timestamp_type()),
        ("service_name", TEXT),
        ("namespace", TEXT),
        ("environment", TEXT),
        ("kind", TEXT),
        ("version", TEXT),
        ("previous_version", TEXT),
        ("image", TEXT),
        ("revision", TEXT),
        ("description", TEXT),
        ("sources", TEXT),
        ("time_ns", DataType::Int64),
    ])
}

/// The state of a scan.
struct DayReader {
    request: ScanRequest,
    /// The remaining days, counted from the Unix epoch.
    days: Range<i64>,
    /// Whether a shard was missing. Later days do not wait for it again.
    is_partial: bool,
}

pub(super) async fn fetch(request: ScanRequest) -> Result<BatchStream> {
    let (start_ns, end_ns) = time_range(&request.filters, &["time", "time_ns"]);
    let range = CatalogQuery { start_ms: start_ns.max(0) / NANOS_PER_MS, end_ms: end_ns / NANOS_PER_MS };
    if range.start_ms > range.end_ms {
        return Ok(Box::pin(stream::empty()));
    }
    foreign_members_warning(request.scope.context())
        .into_iter()
        .for_each(|warning| request.scope.warn(warning));

    let lookup = request.scope.call(move |engine, context| async move {
        let result = catalog::list_resources(&engine, &context, range).await?;
        Ok((days_with_data(&result.value, range), result.missing))
    });
    let (days, missing) = lookup.await?;
    let is_partial = !missing.is_empty();
    request.scope.report_missing(missing);
    Ok(stream::try_unfold(DayReader { request, days, is_partial }, read_next_day).try_flatten().boxed())
}

/// Returns the days of `range` from the first to the last data of `entries`.
fn days_with_data(entries: &[CatalogEntry], range: CatalogQuery) -> Range<i64> {
    let first_ms = entries.iter().map(|entry| entry.first_seen_ms).min();
    let last_ms = entries.iter().map(|entry| entry.last_seen_ms).max();
    let Some((first_ms, last_ms)) = first_ms.zip(last_ms) else { return 0..0 };
    first_ms.max(range.start_ms) / DAY_MS..last_ms.min(range.end_ms) / DAY_MS + 1
}

/// Reads the newest of the remaining days.
async fn read_next_day(mut reader: DayReader) -> Result<Option<(BatchStream, DayReader)>> {
    let Some(day) = reader.days.next_back() else { return Ok(None) };
    let (start_ms, is_partial) = (day * DAY_MS, reader.is_partial);
    let list = reader.request.scope.call(move |engine, context| async move {
        let context = if is_partial { context.without_shard_wait() } else { context };
        let session = CorrelationSession::new(&engine, context.without_foreign_members());
        let period = Period::new("time range", start_ms, start_ms + DAY_MS - 1)?;
        let changes = list_changes(&session, period).await?;
        let outcome = session.finish();
        // `list_changes` warns only if it omits changes.
        if let Some(warning) = outcome.warnings.first() {
            return Err(Error::Execution(format!(
                "cannot list all changes of the day that starts at {}; exclude that day, or use \
                 /api/v1/changes ({warning})",
                format_timestamp(start_ms)
            )));
        }
        let bytes: usize = changes.iter().map(|change| CHANGE_BYTES + change.description.len()).sum();
        let mut memory = QueryResources::default();
        memory.resize(bytes as u64, engine.memory())?;
        Ok((changes, outcome.missing, memory))
    });
    let (changes, missing, memory) = list.await?;
    reader.is_partial |= !missing.is_empty();
    reader.request.scope.report_missing(missing.into_iter().collect());
    let batches = stream_rows(&reader.request, changes.into_iter().map(change_row), memory);
    Ok(Some((batches, reader)))
}

fn change_row(change: Change) -> Row {
    vec![
        Cell::from_time_ms(change.time_ms),
        Cell::nonempty(&change.service.name),
        Cell::nonempty(&change.service.namespace),
        Cell::nonempty(&change.service.environment),
        Cell::nonempty(&change.kind),
        Cell::nonempty(&change.version),
        Cell::nonempty(&change.previous_version),
        Cell::nonempty(&change.image),
        Cell::nonempty(&change.revision),
        Cell::nonempty(&change.description),
        Cell::text(serde_json::json!(change.sources).to_string()),
        Cell::from_time_ms(change.time_ms),
    ]
}
