//! Sparse name-value pairs, stored as one column per name: structured metadata of logs and attributes of
//! spans.
//!
//! Layout: the version `1`, a header frame, and one frame per name. The header has the names (count,
//! strings), the shapes (count; for each, a count and name indexes) and the shape of each row (byte width,
//! planes). A shape is the list of names that a row has. The values of a name are in a
//! [column frame](super::column_frame).

mod codes;
mod shared_text;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use foldhash::fast::RandomState;
use smallvec::SmallVec;
use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};

use super::check_version;
use super::column_frame::{ColumnFrameWriter, LazyColumn, read_column};
use super::decode::ColumnReader;
use super::frame_builder::{Compression, FrameBuilder, byte_width};
use super::row_index::RowIndex;
use crate::Error;
pub(crate) use shared_text::ColumnValue;

const VERSION: u8 = 1;
/// Maximum number of pairs in a block.
pub(crate) const MAX_PAIRS: usize = 16 << 20;

/// The metadata of a block's rows. A column is decompressed on first access.
#[derive(Debug)]
pub struct MetadataReader<'a> {
    names: Arc<[String]>,
    columns: Vec<LazyColumn<'a>>,
    row_index: RowIndex,
}

/// Names and values of a row's metadata.
pub type MetadataPairs<'a> = SmallVec<[(&'a str, &'a str); 16]>;

/// A subset of the metadata names of a block.
#[derive(Clone, Debug)]
pub struct NameSet(Vec<bool>);

impl NameSet {
    /// Returns whether the subset is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.0.contains(&true)
    }
}

/// A reusable buffer for the metadata of one row.
#[derive(Debug, Default)]
pub struct MetadataBuffer {
    text: Vec<u8>,
    /// The index of each name and the end offset of its value.
    ends: Vec<(u32, usize)>,
}

/// The decoded header of a block's metadata. Cloning it is much cheaper than decoding it again.
#[derive(Clone, Debug)]
pub(crate) struct MetadataLayout {
    names: Arc<[String]>,
    /// The offset of each name's frame.
    offsets: Arc<[usize]>,
    row_index: RowIndex,
}

impl MetadataLayout {
    /// Reads the output of [`write`] for `row_count` rows. Consumes all of `input`.
    pub(crate) fn read(input: &mut Reader<'_>, row_count: usize) -> Result<Self, Error> {
        let len = input.rest().len();
        check_version(input, VERSION)?;
        let header = frame::read(input)?;
        let header = &mut Reader::new(&header);
        let count = header.count(1)?;
        let names = (0..count).map(|_| header.str().map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;

        let shape_columns = read_shapes(header, names.len())?;
        let shape_width = header.u8()?;
        let row_index = RowIndex::new(shape_columns, header.rest(), row_count, shape_width)?;

        let mut offsets = Vec::with_capacity(names.len());
        for _ in &names {
            offsets.push(len - input.rest().len());
            EncodedFrame::skip(input)?;
        }

        if input.is_empty() {
            Ok(Self { names: names.into(), offsets: offsets.into(), row_index })
        } else {
            Err(Error::corrupt("block metadata has trailing bytes"))
        }
    }

    /// Returns all names, in the order of their indexes.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the names that any of `rows` has.
    pub(crate) fn names_in_rows(&self, rows: impl Iterator<Item = usize>) -> Vec<&str> {
        let mut is_shape_used = vec![false; self.row_index.shape_count()];
        rows.for_each(|row| is_shape_used[self.row_index.shape(row)] = true);
        let mut is_present = vec![false; self.names.len()];
        for (shape, _) in is_shape_used.iter().enumerate().filter(|(_, is_used)| **is_used) {
            self.row_index
                .columns(shape)
                .iter()
                .for_each(|name_index| is_present[*name_index as usize] = true);
        }
        self.names
            .iter()
            .zip(is_present)
            .filter(|(_, is_present)| *is_present)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Returns whether any row may have no metadata.
    pub(crate) fn may_have_empty_row(&self) -> bool {
        self.row_index.has_empty_shape()
    }

    /// Returns whether a row has no metadata.
    pub(crate) fn is_row_empty(&self, row: usize) -> bool {
        self.row_index.columns(self.row_index.shape(row)).is_empty()
    }

    /// Returns a reader for the bytes that the layout was read from.
    pub(crate) fn into_reader(self, encoded: &[u8]) -> MetadataReader<'_> {
        let columns =
            self.offsets.iter().map(|offset| LazyColumn::Compressed(Reader::new(&encoded[*offset..])));
        MetadataReader { names: self.names, columns: columns.collect(), row_index: self.row_index }
    }
}

impl<'a> MetadataReader<'a> {
    /// Opens the output of [`write`] for `row_count` rows. Consumes all of `input`.
    pub(crate) fn open(input: &mut Reader<'a>, row_count: usize) -> Result<Self, Error> {
        let encoded = input.rest();
        Ok(MetadataLayout::read(input, row_count)?.into_reader(encoded))
    }

    /// Selects the rows that will be read next.
    pub fn seek(&mut self, rows: Range<usize>) {
        self.row_index.seek(rows);
    }

    /// Returns the number of values that the rows of each shape have for a name.
    fn value_counts(&self, name_index: usize) -> Vec<u32> {
        let count = |shape| {
            self.row_index
                .columns(shape)
                .iter()
                .filter(|candidate| **candidate as usize == name_index)
                .count() as u32
        };
        (0..self.row_index.shape_count()).map(count).collect()
    }

    /// Returns a reader for the column of a name, and the position of each row's first value in it. The
    /// position is meaningless if the row has no value. Call this before any value is loaded.
    pub(crate) fn open_by_row(
        &self,
        name_index: usize,
        row_count: usize,
    ) -> Result<(ColumnReader<'a>, Vec<u32>), Error> {
        let Some(LazyColumn::Compressed(compressed)) = self.columns.get(name_index) else {
            return Err(Error::corrupt("metadata column is missing"));
        };
        let counts = self.value_counts(name_index);
        let mut next = 0u32;
        let positions = (0..row_count).map(|row| {
            let position = next;
            next = next.saturating_add(counts[self.row_index.shape(row)]);
            position
        });
        Ok((read_column(&mut compressed.clone())?, positions.collect()))
    }

    /// Returns whether any row may have this name.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|candidate| candidate == name)
    }

    /// Returns the subset of names for which `is_wanted` is true.
    #[must_use]
    pub fn select_names(&self, is_wanted: impl Fn(&str) -> bool) -> NameSet {
        NameSet(self.names.iter().map(|name| is_wanted(name)).collect())
    }

    /// Loads a row's pairs with the given names into `buffer`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a column is corrupt.
    ///
    /// # Panics
    /// Panics if the row is outside the range passed to [`MetadataReader::seek`].
    pub fn load(&mut self, row: usize, names: &NameSet, buffer: &mut MetadataBuffer) -> Result<(), Error> {
        buffer.text.clear();
        buffer.ends.clear();
        if names.is_empty() {
            return Ok(());
        }
        for (name_index, position) in
            self.row_index.row_positions(row).filter(|(name_index, _)| names.0[*name_index as usize])
        {
            self.columns[name_index as usize].open()?.append_value(0, position, 0, &mut buffer.text)?;
            buffer.ends.push((name_index, buffer.text.len()));
        }
        Ok(())
    }

    /// Returns a code for a row's values of `names`, if those columns have few distinct values. Rows with
    /// equal codes have equal values.
    ///
    /// # Errors
    /// Same as [`MetadataReader::load`].
    ///
    /// # Panics
    /// Same as [`MetadataReader::load`].
    pub fn value_code(&mut self, row: usize, names: &NameSet) -> Result<Option<u64>, Error> {
        if names.is_empty() {
            return Ok(Some(0));
        }

        // The value codes are shifted in below this prefix. It must be nonzero, so that rows with different
        // numbers of values get different codes.
        let mut code = self.row_index.shape(row) as u64 + 1;
        if code > u64::from(u16::MAX) {
            return Ok(None);
        }

        for (name_index, position) in
            self.row_index.row_positions(row).filter(|(name_index, _)| names.0[*name_index as usize])
        {
            let Some(value) = self.columns[name_index as usize].open()?.value_code(0, position)? else {
                return Ok(None);
            };
            if code.leading_zeros() < u16::BITS {
                return Ok(None);
            }
            code = code << u16::BITS | u64::from(value);
        }
        Ok(Some(code))
    }

    /// Returns the pairs that were loaded into `buffer`, sorted by name.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a value is not UTF-8.
    pub fn pairs<'v>(&'v self, buffer: &'v MetadataBuffer) -> Result<MetadataPairs<'v>, Error> {
        let corrupt = || Error::corrupt("block metadata is not valid UTF-8");
        let text = std::str::from_utf8(&buffer.text).map_err(|_| corrupt())?;
        let mut start = 0;
        let pair = |(name_index, end): &(u32, usize)| {
            let value = text.get(start..*end).ok_or_else(corrupt)?;
            start = *end;
            Ok((self.names[*name_index as usize].as_str(), value))
        };
        buffer.ends.iter().map(pair).collect()
    }
}

/// Returns the concatenated name indexes of all shapes and the end offset of each shape.
fn read_shapes(input: &mut Reader<'_>, name_count: usize) -> Result<(Vec<u32>, Vec<u32>), Error> {
    let mut name_indexes = Vec::new();
    let mut ends = Vec::new();
    for _ in 0..input.count(1)? {
        for _ in 0..input.count(1)? {
            name_indexes.push(input.u32()?);
        }
        ends.push(name_indexes.len() as u32);
    }
    if name_indexes.iter().any(|name_index| *name_index as usize >= name_count) {
        return Err(Error::corrupt("block metadata has a name index that is out of range"));
    }
    Ok((name_indexes, ends))
}

/// Appends the metadata of `rows`, each a list of name indexes and values. Calls `on_column` with the index
/// and the values of each name. The values may include duplicates.
pub(crate) fn write<'v, R: Iterator<Item = (u32, &'v str)>>(
    compression: Compression,
    names: &[String],
    rows: impl ExactSizeIterator<Item = R> + Clone,
    out: &mut Vec<u8>,
    on_column: &mut dyn FnMut(usize, &[&'v str]),
) {
    let mut counts = vec![0; names.len()];
    rows.clone().flatten().for_each(|(name_index, _)| counts[name_index as usize] += 1);
    let mut columns: Vec<Vec<&str>> = counts.into_iter().map(Vec::with_capacity).collect();
    let mut shapes: Vec<Vec<u32>> = Vec::new();
    let mut shape_ids: HashMap<Vec<u32>, u64, RandomState> = HashMap::default();
    let mut row_shapes: Vec<u64> = Vec::with_capacity(rows.len());
    let mut shape: Vec<u32> = Vec::new();

    for row in rows {
        shape.clear();
        for (name_index, value) in row {
            shape.push(name_index);
            columns[name_index as usize].push(value);
        }

        // Adjacent rows usually have the same names.
        let is_same = row_shapes.last().is_some_and(|previous| shapes[*previous as usize].iter().eq(&shape));
        let shape_id = if is_same { row_shapes.last() } else { shape_ids.get(&shape) };
        row_shapes.push(shape_id.copied().unwrap_or_else(|| {
            shapes.push(shape.clone());
            shape_ids.insert(shape.clone(), shapes.len() as u64 - 1);
            shapes.len() as u64 - 1
        }));
    }

    let mut header = FrameBuilder::default();
    let writer = &mut header.writer();
    writer.u64(names.len() as u64);
    names.iter().for_each(|name| writer.str(name));
    writer.u64(shapes.len() as u64);
    for shape in &shapes {
        writer.u64(shape.len() as u64);
        shape.iter().for_each(|name_index| writer.u64(u64::from(*name_index)));
    }

    let shape_width = byte_width(&row_shapes);
    writer.u8(shape_width);
    header.push_planes(&row_shapes, shape_width);
    out.push(VERSION);
    header.write_with(compression, out);

    let mut column_writer = ColumnFrameWriter::default();
    for (name_index, column) in columns.iter().enumerate() {
        let distinct = column_writer.encoder.push(column);
        on_column(name_index, distinct.as_deref().unwrap_or(column));
        column_writer.write(compression, out);
    }
}
