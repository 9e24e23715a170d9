//! Scans the table `logs`.
//!
//! `query` converts the scan to a storage query, and `visitor` collects the records that storage returns into
//! blocks of `rows`.

pub(super) mod query;
mod rows;
mod visitor;

use tricord_fragment::FragmentStats;
use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan};
use tricord_logql::pipeline::TextUsage;
use tricord_model::Labels;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_sql::rows::RowSink;
use tricord_storage::StoreReader;
use tricord_storage::log_block::MINUTE_NS;
use tricord_storage::logs::LogsQuery;
use tricord_wire::Error;

use super::columns::wanted_range;
use visitor::RowCollector;

/// Pushes the log lines that `scan` selects into `sink`.
pub(super) fn scan(
    reader: &StoreReader,
    scan: &TableScan,
    mut query: LogsQuery,
    sink: &mut dyn RowSink,
) -> Result<FragmentStats, Error> {
    query.forward = sink.prefers_oldest();
    let (start_ns, last_ns) = wanted_range(scan, sink);
    let range = (start_ns.max(reader.horizon_ms().saturating_mul(1_000_000)), last_ns.saturating_add(1));
    let mut collector = RowCollector::new(scan, sink)?;

    let can_count_minutes =
        collector.counts_rows() && query.reads.text == TextUsage::Unused && query.line_filters.is_empty();
    let parts = match whole_minutes(range).filter(|_| can_count_minutes) {
        Some((from_ns, to_ns)) => {
            vec![(range.0, from_ns, false), (from_ns, to_ns, true), (to_ns, range.1, false)]
        }
        None => vec![(range.0, range.1, false)],
    };

    let result = parts.into_iter().try_for_each(|(start_ns, end_ns, by_minute)| {
        (query.start_ns, query.end_ns, query.by_minute) = (start_ns, end_ns, by_minute);
        reader.scan_logs(&query, &mut collector)
    });
    let lines = collector.finish(result)?;

    let (skipped_lines, skipped_bytes) = reader.skipped();
    Ok(FragmentStats {
        lines,
        skipped_lines,
        skipped_bytes,
        bytes: reader.bytes_read(),
        ..FragmentStats::default()
    })
}

/// Returns the part of a half-open range that consists of the minutes for which storage has counts. Such a
/// minute starts one nanosecond after a multiple of a minute.
fn whole_minutes((start_ns, end_ns): (i64, i64)) -> Option<(i64, i64)> {
    let minute = i128::from(MINUTE_NS);
    let round_down = |time_ns: i128| i64::try_from((time_ns - 1).div_euclid(minute) * minute + 1).ok();
    let from_ns = round_down(i128::from(start_ns) + minute - 1)?;
    let to_ns = round_down(i128::from(end_ns))?;
    (from_ns < to_ns).then_some((from_ns, to_ns))
}

/// The source of the values of a string column.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LogField<'a> {
    Label(&'a str),
    AllLabels,
    Metadata(&'a str),
    /// Structured metadata, or else the stream label with the same name.
    MetadataOrLabel(&'a str),
    AllMetadata,
    Line,
}

impl<'a> LogField<'a> {
    /// Returns `None` if the column is not a string column of the table.
    fn from_column(column: &'a ScanColumn) -> Option<Self> {
        Some(match column {
            ScanColumn::Table(column @ TableColumn::ServiceName) => Self::Label(column.as_str()),
            ScanColumn::Table(TableColumn::Level) => Self::MetadataOrLabel(DETECTED_LEVEL),
            ScanColumn::Table(column @ (TableColumn::TraceId | TableColumn::SpanId)) => {
                Self::MetadataOrLabel(column.as_str())
            }
            ScanColumn::Table(TableColumn::Labels) => Self::AllLabels,
            ScanColumn::Table(TableColumn::Metadata) => Self::AllMetadata,
            ScanColumn::Table(TableColumn::Line) => Self::Line,
            ScanColumn::Member(TableColumn::Labels, name) => Self::Label(name),
            ScanColumn::Member(TableColumn::Metadata, name) => Self::Metadata(name),
            _ => return None,
        })
    }

    /// Returns the name of the single stream label that the field may read.
    fn label_name(self) -> Option<&'a str> {
        if let Self::Label(name) | Self::MetadataOrLabel(name) = self { Some(name) } else { None }
    }

    /// Returns the name of the single metadata entry that the field reads.
    fn metadata_name(self) -> Option<&'a str> {
        if let Self::Metadata(name) | Self::MetadataOrLabel(name) = self { Some(name) } else { None }
    }

    /// Returns the value of a field that is a single label or metadata entry.
    fn value<'v>(self, labels: &'v Labels, metadata: &[(&'v str, &'v str)]) -> Option<&'v str> {
        let entry =
            self.metadata_name().and_then(|name| metadata.iter().find(|(candidate, _)| *candidate == name));
        entry.map(|(_, value)| *value).or_else(|| labels.get(self.label_name()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_minutes_stay_within_the_range() {
        const M: i64 = MINUTE_NS;
        assert_eq!(whole_minutes((1, M + 1)), Some((1, M + 1)));
        assert_eq!(whole_minutes((0, 2 * M)), Some((1, M + 1)));
        assert_eq!(whole_minutes((2, 2 * M + 1)), Some((M + 1, 2 * M + 1)));
        assert_eq!(whole_minutes((2, 2 * M)), None);
        assert_eq!(whole_minutes((i64::MAX, i64::MIN)), None);
        assert!(whole_minutes((i64::MIN, i64::MAX)).is_some());
    }
}
