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
pub(super) struct RollupRows<'a>(pub(super) &'a [&'a RollupGroup]);

impl RowBlock for RollupRows<'_> {
    fn row_count(&self) -> usize {
        self.0.len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let all_groups = self.0;
        let rows = row_indexes(rows, self.0.len());
        let groups = rows.iter().map(|row| all_groups[*row as usize]);
        Ok(match column {
            ScanColumn::RowCount => integer_array(
                groups.map(|group| group.cells.iter().map(|(_, spans)| *spans as i64).sum::<i64>()).collect(),
            ),
            ScanColumn::Table(TableColumn::ServiceName) => {
                text_array(groups.map(|group| Some(&*group.key.service).filter(|name| !name.is_empty())))
            }
            ScanColumn::Table(TableColumn::Name) => text_array(groups.map(|group| Some(&*group.key.name))),
            ScanColumn::Table(TableColumn::Kind) => {
                text_array(groups.map(|group| Some(Kind::of_number(group.key.kind).name())))
            }
            ScanColumn::Table(TableColumn::Status) => {
                text_array(groups.map(|group| Some(Status::of_number(group.key.status).name())))
            }
            _ => return Err(unknown_column(column)),
        })
    }
}
