//! Reads the variable tokens of a block's lines.
//!
//! Most columns share the six sections. A large column of field values has a frame of its own, so that a query
//! decompresses only the fields that it reads.
//!
//! Applications often write a value, such as the trace ID, both to the line and to the record's metadata.
//! Such a token is stored only in the metadata. Its placeholder has a column index beyond the lines' own
//! columns, which selects a metadata name.

use super::templates::TokenColumn;
use super::writer::BlockRow;
use crate::Error;
use crate::event_columns::column_frame::LazyColumn;
use crate::event_columns::decode::ColumnReader;
use crate::event_columns::metadata::MetadataReader;

/// Shorter tokens are too cheap to be worth opening the metadata for.
const MIN_SHARED_TOKEN_BYTES: usize = 8;

/// The token columns of a block, including those that it shares with the metadata.
#[derive(Debug)]
pub(super) struct TokenReader<'a> {
    own: ColumnReader<'a>,
    /// The index of the last column in `own`.
    verbatim_column: u32,
    /// The columns with their own frames, whose indexes follow.
    pub(super) framed: Vec<LazyColumn<'a>>,
    shared: Vec<SharedColumn<'a>>,
}

/// A metadata column that is also a token column.
#[derive(Debug)]
struct SharedColumn<'a> {
    /// The column index by which templates refer to it.
    index: u32,
    values: ColumnReader<'a>,
    /// The position of each row's value in `values`.
    row_positions: Vec<u32>,
}

impl<'a> TokenReader<'a> {
    pub(super) fn new(own: ColumnReader<'a>, verbatim_column: u32, framed: Vec<LazyColumn<'a>>) -> Self {
        Self { own, verbatim_column, framed, shared: Vec::new() }
    }

    /// Makes the values of a metadata name available as column `index`.
    pub(super) fn add_shared_column(
        &mut self,
        index: u32,
        metadata: &MetadataReader<'a>,
        name_index: usize,
        row_count: usize,
    ) -> Result<(), Error> {
        let (values, row_positions) = metadata.open_by_row(name_index, row_count)?;
        self.shared.push(SharedColumn { index, values, row_positions });
        Ok(())
    }

    /// Returns the reader that has a row's token, and the token's column and position in that reader.
    #[inline]
    fn locate(
        &mut self,
        (column, position): (u32, u32),
        row: usize,
    ) -> Result<(&mut ColumnReader<'a>, u32, u32), Error> {
        if column <= self.verbatim_column {
            return Ok((&mut self.own, column, position));
        }
        if let Some(framed) = self.framed.get_mut((column - self.verbatim_column - 1) as usize) {
            return Ok((framed.open()?, 0, position));
        }

        let shared = self.shared.iter_mut().find(|shared| shared.index == column);
        let shared = shared.ok_or_else(|| Error::corrupt("log block has no column for a token"))?;
        Ok((&mut shared.values, 0, shared.row_positions.get(row).copied().unwrap_or_default()))
    }

    /// Appends a row's token to `out`. `location` is the column and position from the row index.
    #[inline]
    pub(super) fn append_token(
        &mut self,
        location: (u32, u32),
        (row, time_ns): (usize, i64),
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let (values, column, position) = self.locate(location, row)?;
        values.append_value(column, position, time_ns, out)
    }

    /// Returns the [code](ColumnReader::value_code) of a row's token.
    #[inline]
    pub(super) fn token_code(&mut self, location: (u32, u32), row: usize) -> Result<Option<u16>, Error> {
        let (values, column, position) = self.locate(location, row)?;
        values.value_code(column, position)
    }

    /// Returns a row's token as an [integer](ColumnReader::integer).
    #[inline]
    pub(super) fn token_integer(&mut self, location: (u32, u32), row: usize) -> Result<Option<u64>, Error> {
        let (values, column, position) = self.locate(location, row)?;
        values.integer(column, position)
    }

    /// Returns the reader that has a column, and the column's index in that reader.
    pub(super) fn column(&mut self, column: u32) -> Result<(&mut ColumnReader<'a>, u32), Error> {
        self.locate((column, 0), 0).map(|(values, column, _)| (values, column))
    }
}

/// Returns the ID of a metadata name whose first value in each row equals the row's token in `column`.
pub(super) fn find_equal_metadata(column: &TokenColumn<'_>, rows: &[BlockRow<'_>]) -> Option<u32> {
    let first = *column.tokens.first().filter(|token| token.len() >= MIN_SHARED_TOKEN_BYTES)?;
    let first_pairs = rows[*column.rows.first()? as usize].pairs;
    let name = first_pairs.iter().find(|pair| pair.1 == first)?.0;
    let is_equal = column.tokens.iter().zip(&column.rows).all(|(token, row)| {
        rows[*row as usize].pairs.iter().find(|pair| pair.0 == name).is_some_and(|pair| pair.1 == *token)
    });
    is_equal.then_some(name)
}
