//! A metadata column with few distinct values, decoded for random access.

use super::{DictionaryColumn, MetadataReader};
use crate::Error;

/// A form of [`DictionaryColumn`] that has one byte per row.
pub(crate) struct CompactColumn {
    codes: Vec<u8>,
    /// The concatenated values.
    text: String,
    /// The end offset in `text` for each code. Code 0 has no value.
    ends: Vec<u32>,
}

impl CompactColumn {
    /// Decodes the first value of a name in each row. Returns `None` if the codes or the dictionary would take more
    /// than one byte per row.
    pub(crate) fn read(metadata: &mut MetadataReader<'_>, name_index: usize) -> Result<Option<Self>, Error> {
        let counts = metadata.value_counts(name_index);
        let reader = metadata.columns[name_index].open()?;
        let value_codes = reader.value_codes(0)?;
        let Some(max_value_code) = value_codes.iter().max() else { return Ok(None) };

        let mut codes_by_value_code = vec![0u8; usize::from(*max_value_code) + 1];
        let mut codes_by_position = Vec::with_capacity(value_codes.len());
        let mut text = String::new();
        let mut ends = vec![0];
        for (position, value_code) in (0..).zip(value_codes) {
            let code = &mut codes_by_value_code[usize::from(value_code)];
            if *code == 0 {
                let Ok(next_code) = u8::try_from(ends.len()) else { return Ok(None) };
                *code = next_code;

                let mut value = Vec::new();
                reader.append_value(0, position, 0, &mut value)?;
                text += str::from_utf8(&value)
                    .map_err(|_| Error::corrupt("metadata column is not valid UTF-8"))?;
                ends.push(text.len() as u32);
            }
            codes_by_position.push(*code);
        }

        // Rows with and without a value alternate unpredictably, so this loop does not branch on the count.
        let mut position = 0;
        let codes = metadata.row_index.map_shapes(|shape| {
            let code = codes_by_position.get(position).copied().unwrap_or(0);
            position += counts[shape] as usize;
            code * u8::from(counts[shape] > 0)
        });
        if position > codes_by_position.len() {
            return Err(Error::corrupt("metadata column has fewer values than its rows"));
        }

        let dictionary_bytes = text.len() + size_of_val(&ends[1..]);
        Ok((dictionary_bytes <= codes.len()).then_some(Self { codes, text, ends }))
    }

    /// Returns a column whose dictionary has only the values of `rows`.
    pub(crate) fn select(&self, rows: &[u32]) -> DictionaryColumn {
        let mut selected = DictionaryColumn { codes: Vec::with_capacity(rows.len()), values: Vec::new() };
        let mut new_codes = [0u8; 1 << u8::BITS];

        for row in rows {
            let code = usize::from(self.codes[*row as usize]);
            if code > 0 && new_codes[code] == 0 {
                let value = &self.text[self.ends[code - 1] as usize..self.ends[code] as usize];
                selected.values.push(value.to_owned());
                new_codes[code] = selected.values.len() as u8;
            }
            selected.codes.push(u32::from(new_codes[code]));
        }
        selected
    }
}
