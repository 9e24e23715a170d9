//! Decodes entire rows into a shared text buffer, for callers that encode them again.
//!
//! Most values are constants or dictionary entries. Each of these is formatted, validated and stored only once.

use super::MetadataReader;
use crate::Error;

/// The ID of a column name, and the position of its value in the shared buffer.
#[derive(Clone, Copy)]
pub(crate) struct ColumnValue {
    pub(crate) name: u32,
    pub(crate) len: u32,
    pub(crate) start: usize,
}

/// The read position in one column, and the values that were already decoded.
#[derive(Clone, Default)]
struct ColumnCursor {
    position: usize,
    /// The code of each value. It is loaded on first use, and is empty if the column has no codes.
    codes: Option<Vec<u16>>,
    values_by_code: Vec<Option<ColumnValue>>,
}

impl ColumnCursor {
    fn code(&self) -> Option<usize> {
        self.codes.as_ref()?.get(self.position).map(|code| usize::from(*code))
    }

    /// Returns the current value if an equal one was already decoded.
    fn known_value(&self) -> Option<ColumnValue> {
        *self.values_by_code.get(self.code()?)?
    }

    fn remember(&mut self, value: ColumnValue) {
        let Some(code) = self.code() else { return };
        if code >= self.values_by_code.len() {
            self.values_by_code.resize(code + 1, None);
        }
        self.values_by_code[code] = Some(value);
    }
}

impl MetadataReader<'_> {
    /// Appends all values of the ascending `rows` to `values` and `text`, and returns the end of each row in
    /// `values`. `name_ids` has the caller's ID for each name.
    pub(crate) fn append_rows(
        &mut self,
        rows: &[u32],
        name_ids: &[u32],
        values: &mut Vec<ColumnValue>,
        text: &mut String,
    ) -> Result<Vec<usize>, Error> {
        let Self { columns, row_index, .. } = self;
        let mut cursors = vec![ColumnCursor::default(); columns.len()];
        let mut buffer = Vec::new();
        let mut row_ends = Vec::with_capacity(rows.len());
        let mut next_row = 0;

        for row in rows.iter().map(|row| *row as usize) {
            for skipped_row in next_row..row {
                for column in row_index.columns(row_index.shape(skipped_row)) {
                    cursors[*column as usize].position += 1;
                }
            }
            next_row = row + 1;

            for column in row_index.columns(row_index.shape(row)).iter().map(|column| *column as usize) {
                let cursor = &mut cursors[column];
                if let Some(value) = cursor.known_value() {
                    values.push(value);
                    cursor.position += 1;
                    continue;
                }

                let reader = columns[column].open()?;
                if cursor.codes.is_none() {
                    cursor.codes = Some(reader.value_codes(0)?);
                }

                buffer.clear();
                reader.append_value(0, cursor.position as u32, 0, &mut buffer)?;
                let decoded = std::str::from_utf8(&buffer)
                    .map_err(|_| Error::corrupt("metadata column is not valid UTF-8"))?;

                let value =
                    ColumnValue { name: name_ids[column], len: decoded.len() as u32, start: text.len() };
                text.push_str(decoded);
                values.push(value);
                cursor.remember(value);
                cursor.position += 1;
            }
            row_ends.push(values.len());
        }
        Ok(row_ends)
    }
}
