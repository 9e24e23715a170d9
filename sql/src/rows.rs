//! The interface between a data node's storage scans and the operators that consume their rows.

use std::ops::ControlFlow;

use datafusion::arrow::array::ArrayRef;
use tricord_fragment::sql::ScanColumn;
use tricord_wire::Error;

/// The number of rows that a scan should put into one block if it has the choice.
pub const TARGET_BLOCK_ROWS: usize = 8192;

/// Rows of a table whose columns are built on demand. The consumer first requests the columns of its filter,
/// and then the other columns only for the rows that pass.
pub trait RowBlock {
    /// Returns the number of rows.
    fn row_count(&self) -> usize;

    /// Returns the number of stored rows that are read to build the block, which count toward the scan limit.
    fn scanned_rows(&self) -> u64 {
        self.row_count() as u64
    }

    /// Builds one of the scan's columns, with the type that [`column_type`](crate::schema::column_type)
    /// returns. Text may be [dictionary-encoded](crate::dictionary). `rows` lists the wanted rows in
    /// ascending order, and `None` selects all rows.
    ///
    /// # Errors
    /// Fails if the stored data is corrupt.
    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error>;
}

/// The consumer of a scan's rows. The order of blocks and rows does not affect the result.
pub trait RowSink {
    /// Consumes a block. Returns `Break` if no further rows are needed.
    ///
    /// # Errors
    /// Fails if a column cannot be built, an operator fails or a limit is exceeded.
    fn push(&mut self, block: &mut dyn RowBlock) -> Result<ControlFlow<()>, Error>;

    /// Returns the inclusive range of times that can still affect the result, in nanoseconds. It narrows as a
    /// query with `ORDER BY time` and `LIMIT` finds rows. A scan may skip all other rows.
    fn wanted_times(&self) -> (i64, i64);

    /// Returns whether the scan should start with the oldest rows rather than the newest, so that
    /// [`RowSink::wanted_times`] narrows quickly.
    fn prefers_oldest(&self) -> bool;
}
