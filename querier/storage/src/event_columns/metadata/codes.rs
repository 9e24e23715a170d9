//! Decodes columns into one code per row, so that each distinct value is formatted only once.

use tricord_model::codec::Reader;

use super::super::column_frame::read_column;
use super::super::decode::ColumnReader;
use super::MetadataLayout;
use crate::Error;

/// Receives an index into the requested columns, the column's reader and the position of a value in it. Returns a
/// nonzero code for the value.
pub(crate) type CodeAssigner<'f> = &'f mut dyn FnMut(usize, &mut ColumnReader<'_>, u32) -> Result<u32, Error>;

impl MetadataLayout {
    /// Returns the code of each row's first value among the columns `name_indexes`, or 0 if the row has none.
    /// `encoded` must be the bytes that the layout was read from.
    pub(crate) fn read_codes(
        &self,
        encoded: &[u8],
        name_indexes: &[usize],
        assign_code: CodeAssigner<'_>,
    ) -> Result<Vec<u32>, Error> {
        let row_index = &self.row_index;
        let mut codes = vec![0; row_index.row_count()];

        for (index, name_index) in name_indexes.iter().enumerate() {
            let mut reader = read_column(&mut Reader::new(&encoded[self.offsets[*name_index]..]))?;
            let by_position =
                codes_by_position(&mut reader, &mut |reader, position| assign_code(index, reader, position))?;

            // For each shape, its number of values in this column, and a mask that is set if they come first.
            let shapes = Vec::from_iter((0..row_index.shape_count()).map(|shape| {
                let names = row_index.columns(shape).iter().map(|name| *name as usize);
                let is_first = names.clone().find(|name| name_indexes.contains(name)) == Some(*name_index);
                (names.filter(|name| name == name_index).count(), if is_first { u32::MAX } else { 0 })
            }));

            // Rows with and without a value alternate unpredictably, so this loop does not branch on the count.
            let mut position = 0;
            for (row, code) in codes.iter_mut().enumerate() {
                let (count, mask) = shapes[row_index.shape(row)];
                *code |= by_position.get(position).copied().unwrap_or(0) & mask;
                position += count;
            }
            if position > by_position.len() {
                return Err(Error::corrupt("metadata column has fewer values than its rows"));
            }
        }
        Ok(codes)
    }

    /// Returns whether any row has more than one value among the columns `name_indexes`.
    pub(crate) fn has_row_with_several(&self, name_indexes: &[usize]) -> bool {
        (0..self.row_index.shape_count()).any(|shape| {
            let names = self.row_index.columns(shape).iter();
            names.filter(|name| name_indexes.contains(&(**name as usize))).nth(1).is_some()
        })
    }
}

/// Returns the code of each value in a column.
fn codes_by_position(
    reader: &mut ColumnReader<'_>,
    assign_code: &mut dyn FnMut(&mut ColumnReader<'_>, u32) -> Result<u32, Error>,
) -> Result<Vec<u32>, Error> {
    let stored_codes = reader.value_codes(0)?;
    let Some(max_stored_code) = stored_codes.iter().max() else {
        return (0..reader.value_count(0)).map(|position| assign_code(reader, position)).collect();
    };

    let mut assigned = vec![0; usize::from(*max_stored_code) + 1];
    let mut codes = Vec::with_capacity(stored_codes.len());
    for (position, stored_code) in (0..).zip(stored_codes) {
        let code = &mut assigned[usize::from(stored_code)];
        if *code == 0 {
            *code = assign_code(reader, position)?;
        }
        codes.push(*code);
    }
    Ok(codes)
}
