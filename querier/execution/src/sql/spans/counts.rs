//! Presents the groups of a roll-up as rows with a row count.

use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan};
use tricord_sql::datafusion::arrow::array::ArrayRef;
use tricord_sql::rows::RowBlock;
use tricord_storage::traces::{RollupGroup, RollupResolution};
use tricord_traceql::value::{Kind, Status};
use tricord_wire::Error;

use super::super::columns::{integer_array, row_indexes, text_array, unknown_column};

/// The longest cell of any roll-up. Only whole windows are counted, so every cell length is sufficient.
const MAX_CELL_NS: u64 = 60_000_000_000;

/// Returns the roll-up resolution that a scan needs, or `None` if it must read spans.
pub(super) fn required_resolution(scan: &TableScan, service: Option<&str>) -> Option<RollupResolution> {
    use TableColumn as C;
    let is_in_rollups = |column: &ScanColumn| {
        matches!(
            column,
            ScanColumn::RowCount | ScanColumn::Table(C::ServiceName | C::Name | C::Kind | C::Status)
        )
    };
    let is_sufficient =
        scan.columns.contains(&ScanColumn::RowCount) && scan.columns.iter().all(is_in_rollups);
    let needs_names = scan.columns.contains(&ScanColumn::Table(C::Name));
    is_sufficient.then_some(RollupResolution {
        unit_ns: MAX_CELL_NS,
        needs_names,
        needs_durations: false,
        service: service.map(str::to_owned),
    })
}

/// One row for each group of a roll-up.
pub(super) struct RollupRows<'a> {
    pub(super) groups: &'a [&'a RollupGroup],
    /// Whether the counts come from the spans. They then cost as many rows, whether they were cached or not.
    pub(super) is_derived: bool,
}

fn span_count(group: &RollupGroup) -> u64 {
    group.cells.iter().map(|(_, spans)| spans).sum()
}

impl RowBlock for RollupRows<'_> {
    fn row_count(&self) -> usize {
        self.groups.len()
    }

    fn scanned_rows(&self) -> u64 {
        self.groups.iter().map(|group| if self.is_derived { span_count(group) } else { 1 }).sum()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let all_groups = self.groups;
        let rows = row_indexes(rows, all_groups.len());
        let groups = rows.iter().map(|row| all_groups[*row as usize]);
        Ok(match column {
            ScanColumn::RowCount => integer_array(groups.map(|group| span_count(group) as i64).collect()),
            ScanColumn::Table(TableColumn::ServiceName) => {
                text_array(groups.map(|group| Some(&*group.key.service).filter(|name| !name.is_empty())))
            }
            ScanColumn::Table(TableColumn::Name) => text_array(groups.map(|group| Some(&*group.key.name))),
            ScanColumn::Table(TableColumn::Kind) => {
                text_array(groups.map(|group| Some(Kind::of_number(group.key.kind).as_str())))
            }
            ScanColumn::Table(TableColumn::Status) => {
                text_array(groups.map(|group| Some(Status::of_number(group.key.status).as_str())))
            }
            _ => return Err(unknown_column(column)),
        })
    }
}
