//! Maps rows to positions in sparse columns.
//!
//! Each row has a shape, which is a list of columns, and uses the next value of each of those columns.
//! Positions are computed on demand, first for single rows and then for a whole range. Earlier rows are only counted by shape.

use std::ops::Range;
use std::sync::Arc;

use super::byte_planes::BytePlanes;
use crate::Error;

/// Positions are computed for single rows until that has taken the time for the whole range divided by this value.
const SINGLE_ROW_BUDGET_DIVISOR: usize = 8;

/// The position of each row's values in the sparse columns of a block.
#[derive(Clone, Debug)]
pub(crate) struct RowIndex {
    /// The concatenated column lists of all shapes. `ends` has the end offset of each list.
    columns: Arc<[u32]>,
    ends: Arc<[u32]>,
    /// Whether all rows have the same shape without repeated columns, so that a position equals the row
    /// number.
    is_uniform: bool,
    /// Whether the first shape has a single column that no other shape uses. Its rows, such as the verbatim
    /// lines of a log block, can then be read without computing the positions of other rows.
    is_first_shape_separate: bool,
    /// For each row, the number of earlier rows with the first shape. Empty until it is needed.
    first_shape_positions: Vec<u32>,
    /// The shape of each row, as byte planes.
    row_shapes: Arc<[u8]>,
    planes: BytePlanes,
    /// The number of rows of each shape before `next_row`.
    rows_per_shape: Vec<u32>,
    next_row: usize,
    /// The rows selected by [`RowIndex::seek`].
    range: Range<usize>,
    /// The number of single rows of `range` whose positions were computed.
    single_rows: usize,
    /// The rows for which `row_offsets` and `positions` are valid.
    computed_rows: Range<usize>,
    /// The offset in `positions` of each of those rows.
    row_offsets: Vec<u32>,
    positions: Vec<u32>,
}

impl RowIndex {
    /// Creates an index from the concatenated column lists of all shapes and their end offsets. `row_shapes`
    /// has the shapes of `count` rows as `width` byte planes.
    pub(crate) fn new(
        (columns, ends): (Vec<u32>, Vec<u32>),
        row_shapes: &[u8],
        count: usize,
        width: u8,
    ) -> Result<Self, Error> {
        let corrupt = || Error::corrupt("row index is malformed");
        let mut end = 0;
        let planes = BytePlanes::locate(&mut end, row_shapes, count, width)?;
        let mut has_unknown_shape = false;
        planes.for_each(row_shapes, |shape| has_unknown_shape |= shape >= ends.len() as u64);
        if end != row_shapes.len() || has_unknown_shape {
            return Err(corrupt());
        }

        let rows_per_shape = vec![0; ends.len()];
        Ok(Self {
            is_uniform: ends.len() == 1
                && columns.iter().enumerate().all(|(index, column)| !columns[..index].contains(column)),
            is_first_shape_separate: ends.first() == Some(&1) && !columns[1..].contains(&columns[0]),
            first_shape_positions: Vec::new(),
            columns: columns.into(),
            ends: ends.into(),
            row_shapes: row_shapes.into(),
            planes,
            rows_per_shape,
            next_row: 0,
            range: 0..0,
            single_rows: 0,
            computed_rows: 0..0,
            row_offsets: Vec::new(),
            positions: Vec::new(),
        })
    }

    /// Returns the number of shapes.
    pub(crate) fn shape_count(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether any shape has no columns.
    pub(crate) fn has_empty_shape(&self) -> bool {
        (0..self.shape_count()).any(|shape| self.columns(shape).is_empty())
    }

    /// Returns the shape of a row.
    #[inline]
    pub(crate) fn shape(&self, row: usize) -> usize {
        self.planes.get(&self.row_shapes, row) as usize
    }

    /// Returns the number of rows.
    pub(crate) fn row_count(&self) -> usize {
        self.planes.count()
    }

    #[inline]
    pub(crate) fn columns(&self, shape: usize) -> &[u32] {
        let start = shape.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.columns[start as usize..self.ends[shape] as usize]
    }

    /// Selects the rows that will be read next.
    pub(crate) fn seek(&mut self, rows: Range<usize>) {
        self.range = rows;
        self.single_rows = 0;
    }

    /// Returns the columns of a row, with its position in each.
    #[inline]
    pub(crate) fn row_positions(&mut self, row: usize) -> impl Iterator<Item = (u32, u32)> {
        let shape = self.shape(row);
        let known_position = if self.is_uniform {
            Some(row as u32)
        } else if shape == 0 && self.is_first_shape_separate {
            if self.first_shape_positions.is_empty() {
                self.compute_first_shape_positions();
            }
            Some(self.first_shape_positions[row])
        } else {
            if !self.computed_rows.contains(&row) {
                self.compute_positions(row);
            }
            None
        };

        let positions: &[u32] = match known_position {
            Some(_) => &[],
            None => &self.positions[self.row_offsets[row - self.computed_rows.start] as usize..],
        };
        let columns = self.columns(shape).iter().enumerate();
        columns.map(move |(index, column)| (*column, known_position.unwrap_or_else(|| positions[index])))
    }

    #[cold]
    fn compute_first_shape_positions(&mut self) {
        let mut positions = Vec::with_capacity(self.planes.count());
        let mut count = 0u32;
        self.planes.for_each(&self.row_shapes, |shape| {
            positions.push(count);
            count += u32::from(shape == 0);
        });
        self.first_shape_positions = positions;
    }

    #[cold]
    fn compute_positions(&mut self, row: usize) {
        // A single row costs about as much as one row of each shape.
        self.single_rows += 1;
        let is_sparse = self.single_rows * self.shape_count() * SINGLE_ROW_BUDGET_DIVISOR < self.range.len();
        let rows = if is_sparse { row..row + 1 } else { self.range.clone() };

        for row in self.next_row..rows.start {
            let shape = self.shape(row);
            self.rows_per_shape[shape] += 1;
        }
        for row in rows.start..self.next_row {
            let shape = self.shape(row);
            self.rows_per_shape[shape] -= 1;
        }

        let mut counts =
            vec![0u32; self.columns.iter().max().map_or(0, |max_column| *max_column as usize + 1)];
        for (shape, row_count) in
            self.rows_per_shape.iter().enumerate().filter(|(_, row_count)| **row_count > 0)
        {
            self.columns(shape).iter().for_each(|column| counts[*column as usize] += row_count);
        }

        self.row_offsets.clear();
        self.positions.clear();
        for row in rows.clone() {
            let shape = self.shape(row);
            self.rows_per_shape[shape] += 1;
            self.row_offsets.push(self.positions.len() as u32);
            let start = shape.checked_sub(1).map_or(0, |previous| self.ends[previous]);
            for column in &self.columns[start as usize..self.ends[shape] as usize] {
                let count = &mut counts[*column as usize];
                self.positions.push(*count);
                *count += 1;
            }
        }

        self.next_row = rows.end;
        self.computed_rows = rows;
    }
}
