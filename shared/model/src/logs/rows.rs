//! The decompressed rows of a log chunk.

use super::LogRow;
use super::frame::{self, EncodedFrame};
use crate::codec::{CodecError, Reader};

/// The decompressed rows of a chunk, in arrival order.
#[derive(Debug)]
pub struct LogRows {
    row_keys: Vec<(u32, i64)>,
    lines: String,
    /// End offset of each line in `lines`.
    line_ends: Vec<usize>,
    /// The distinct lists of metadata names. Each row uses one of them.
    shapes: Vec<Vec<String>>,
    /// For each row, the index of its shape and the index of its first entry in `value_ranges`.
    row_values: Vec<(usize, usize)>,
    value_ranges: Vec<(usize, usize)>,
    values: String,
}

impl LogRows {
    /// Reads the three frames that follow the header frame.
    pub(super) fn read(row_keys: Vec<(u32, i64)>, input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let layout = frame::read(input)?;
        let values = EncodedFrame::read_verified(input)?.decompress_string()?;
        let lines = EncodedFrame::read_verified(input)?.decompress_string()?;
        let layout = &mut Reader::new(&layout);
        let shapes = read_shapes(layout)?;
        let line_ends = read_end_offsets(&mut Reader::new(layout.bytes()?), row_keys.len(), &lines)?;
        let row_shapes = &mut Reader::new(layout.bytes()?);
        let lens = &mut Reader::new(layout.bytes()?);
        let mut rows = Self {
            row_keys,
            lines,
            line_ends,
            shapes,
            row_values: Vec::new(),
            value_ranges: Vec::with_capacity(lens.rest().len()),
            values,
        };
        rows.read_values(row_shapes, lens)?;
        if layout.is_empty() && row_shapes.is_empty() && lens.is_empty() {
            Ok(rows)
        } else {
            Err(CodecError::Invalid("trailing bytes after log chunk layout"))
        }
    }

    fn read_values(&mut self, row_shapes: &mut Reader<'_>, lens: &mut Reader<'_>) -> Result<(), CodecError> {
        self.row_values.reserve_exact(self.row_keys.len());
        // For each shape and name, the byte range of the most recent value.
        let mut last_ranges: Vec<Vec<Option<(usize, usize)>>> =
            self.shapes.iter().map(|shape| vec![None; shape.len()]).collect();
        let mut end = 0usize;
        for _ in 0..self.row_keys.len() {
            let shape = row_shapes.u64()? as usize;
            let last_ranges = last_ranges
                .get_mut(shape)
                .ok_or(CodecError::Invalid("log row refers to an unknown metadata shape"))?;
            self.row_values.push((shape, self.value_ranges.len()));
            for last_range in last_ranges {
                let len = lens.u64()?;
                if len > 0 {
                    let start = end;
                    end = end.saturating_add(len as usize - 1);
                    if !self.values.is_char_boundary(end) {
                        return Err(CodecError::Truncated);
                    }
                    *last_range = Some((start, end));
                }
                self.value_ranges.push(
                    last_range.ok_or(CodecError::Invalid("repeated metadata value has no previous value"))?,
                );
            }
        }
        if end == self.values.len() {
            Ok(())
        } else {
            Err(CodecError::Invalid("trailing bytes after log metadata values"))
        }
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn len(&self) -> usize {
        self.row_keys.len()
    }

    /// Returns whether there are no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.row_keys.is_empty()
    }

    /// Returns the total size of all lines in bytes.
    #[must_use]
    pub fn line_bytes(&self) -> usize {
        self.lines.len()
    }

    /// Returns the stream index and timestamp of each row.
    #[must_use]
    pub fn row_keys(&self) -> &[(u32, i64)] {
        &self.row_keys
    }

    /// Returns the stream index and the row at `index`. `pairs` is cleared and used as the buffer for the
    /// row's metadata, which is limited to the names for which `include` is true.
    ///
    /// # Panics
    /// If `index` is out of range.
    #[must_use]
    pub fn row<'p, 'a: 'p>(
        &'a self,
        index: usize,
        include: impl Fn(&str) -> bool,
        pairs: &'p mut Vec<(&'a str, &'a str)>,
    ) -> (u32, LogRow<'p>) {
        let (stream, time_ns) = self.row_keys[index];
        let start = if index == 0 { 0 } else { self.line_ends[index - 1] };
        let (shape, first_value) = self.row_values[index];
        let names = &self.shapes[shape];
        let ranges = &self.value_ranges[first_value..first_value + names.len()];
        pairs.clear();
        let entries = names.iter().zip(ranges).filter(|(name, _)| include(name));
        pairs.extend(entries.map(|(name, (from, to))| (name.as_str(), &self.values[*from..*to])));
        (stream, LogRow { time_ns, line: &self.lines[start..self.line_ends[index]], metadata: pairs })
    }

    /// Calls `visit` with each row and its stream index, without allocating per row.
    pub fn for_each(&self, mut visit: impl FnMut(u32, &LogRow<'_>)) {
        let mut pairs = Vec::new();
        for index in 0..self.len() {
            let (stream, row) = self.row(index, |_| true, &mut pairs);
            visit(stream, &row);
        }
    }
}

fn read_shapes(input: &mut Reader<'_>) -> Result<Vec<Vec<String>>, CodecError> {
    let count = input.count(1)?;
    let mut shapes = Vec::with_capacity(count);
    for _ in 0..count {
        let count = input.count(1)?;
        let names = (0..count).map(|_| input.str().map(str::to_owned));
        shapes.push(names.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(shapes)
}

/// Reads the lengths of `count` consecutive strings in `text` and returns their end offsets.
fn read_end_offsets(lens: &mut Reader<'_>, count: usize, text: &str) -> Result<Vec<usize>, CodecError> {
    if count > lens.rest().len() {
        return Err(CodecError::Truncated);
    }
    let (mut ends, mut end) = (Vec::with_capacity(count), 0usize);
    for _ in 0..count {
        end = end.saturating_add(lens.u64()? as usize);
        if !text.is_char_boundary(end) {
            return Err(CodecError::Truncated);
        }
        ends.push(end);
    }
    if end == text.len() && lens.is_empty() {
        Ok(ends)
    } else {
        Err(CodecError::Invalid("line lengths do not match the log chunk's lines"))
    }
}
