//! Sparse name-value pairs, stored as one column per name: structured metadata of logs and attributes of
//! spans.
//!
//! Layout: the version `1`, a header frame, and one frame per name. The header has the names (count,
//! strings), the shapes (count; for each, a count and name indexes) and the shape of each row (byte width,
//! planes). A shape is the list of names that a row has. The frame of a name holds the six sections of
//! [`encode`](super::encode), each with a length prefix.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;
use smallvec::SmallVec;
use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, Frame};
use xxhash_rust::xxh3::xxh3_64;

use super::check_version;
use super::decode::Columns;
use super::encode::{PARTS, Sink};
use super::frame_builder::{FrameBuilder, byte_width};
use super::lazy_frame::LazyFrame;
use super::row_index::RowIndex;
use crate::Error;

const VERSION: u8 = 1;
/// Maximum number of pairs in a block.
pub(crate) const MAX_PAIRS: usize = 16 << 20;

/// Slots in the cache that deduplicates the recent values of a column.
const RECENT: usize = 256;

/// The metadata of a block's rows. A column is decompressed on first access.
#[derive(Debug)]
pub struct Metadata<'a> {
    names: Vec<String>,
    columns: Vec<Column<'a>>,
    places: RowIndex,
}

#[derive(Debug)]
enum Column<'a> {
    Packed(Reader<'a>),
    Open(Box<Columns<'a>>),
}

/// Names and values of a row's metadata.
pub type Pairs<'a> = SmallVec<[(&'a str, &'a str); 16]>;

/// A subset of the metadata names of a block.
#[derive(Clone, Debug)]
pub struct Names(Vec<bool>);

impl Names {
    /// Returns whether the subset is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.0.contains(&true)
    }
}

/// A dictionary-encoded column.
#[derive(Clone, Debug, Default)]
pub struct Texts {
    /// For each row, the index of its value plus one, or 0 if the row has no value.
    pub codes: Vec<u32>,
    /// The dictionary, which may contain duplicates.
    pub values: Vec<String>,
}

/// A reusable buffer for the metadata of one row.
#[derive(Debug, Default)]
pub struct Values {
    text: Vec<u8>,
    /// The index of each name and the end offset of its value.
    ends: Vec<(u32, usize)>,
}

impl<'a> Metadata<'a> {
    /// Opens the output of [`write`] for `rows` rows. Consumes all of `input`.
    pub(crate) fn open(input: &mut Reader<'a>, rows: usize) -> Result<Self, Error> {
        check_version(input, VERSION)?;
        let shapes = frame::read(input)?;
        let shapes = &mut Reader::new(&shapes);
        let count = shapes.count(1)?;
        let names = (0..count).map(|_| shapes.str().map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;
        let lists = read_shapes(shapes, names.len())?;
        let bytes = shapes.u8()?;
        let places = RowIndex::new(lists, shapes.rest(), rows, bytes)?;
        let mut columns = Vec::with_capacity(names.len());
        for _ in &names {
            columns.push(Column::Packed(input.clone()));
            Frame::skip(input)?;
        }
        if input.is_empty() {
            Ok(Self { names, columns, places })
        } else {
            Err(Error::corrupt("a block's metadata goes on"))
        }
    }

    /// Selects the rows that will be read next. Moving forward is cheap, but moving back recounts from the
    /// first row.
    pub fn enter(&mut self, rows: Range<usize>) {
        self.places.enter(rows);
    }

    /// Returns each row's first value for a name, or `None` if no row has the name.
    ///
    /// # Errors
    /// Same as [`Metadata::load`].
    pub(crate) fn column(&mut self, name: &str, rows: usize) -> Result<Option<Texts>, Error> {
        let Some(name) = self.names.iter().position(|known| known == name) else { return Ok(None) };
        let shapes = 0..self.places.kinds();
        let count =
            |shape| self.places.columns(shape).iter().filter(|of| **of as usize == name).count() as u32;
        let counts: Vec<u32> = shapes.map(count).collect();
        let columns = self.columns[name].open()?;
        let (mut known, mut text, mut next): (Vec<u32>, Vec<u8>, u32) = Default::default();
        let mut texts = Texts { codes: vec![0; rows], values: Vec::new() };
        let mut recent = [0u32; RECENT];
        for (row, code) in texts.codes.iter_mut().enumerate() {
            let count = counts[self.places.kind(row)];
            if count == 0 {
                continue;
            }
            let kind = columns.kind(0, next)?.map(usize::from);
            *code = kind.and_then(|kind| known.get(kind)).copied().unwrap_or(0);
            if *code == 0 {
                text.clear();
                columns.write(0, next, 0, &mut text)?;
                let value =
                    std::str::from_utf8(&text).map_err(|_| Error::corrupt("a column is not UTF-8"))?;
                // Integer columns may have no codes but usually have few distinct values, so deduplicate by
                // hash.
                let seen = &mut recent[xxh3_64(&text) as usize % RECENT];
                if (*seen as usize).checked_sub(1).is_none_or(|seen| texts.values[seen] != value) {
                    texts.values.push(value.to_owned());
                    *seen = texts.values.len() as u32;
                }
                *code = *seen;
                if let Some(kind) = kind {
                    known.resize(known.len().max(kind + 1), 0);
                    known[kind] = *code;
                }
            }
            next += count;
        }
        Ok(Some(texts))
    }

    /// Returns the names that any of `rows` has.
    pub(crate) fn names_of(&self, rows: impl Iterator<Item = usize>) -> Vec<&str> {
        let mut shapes = vec![false; self.places.kinds()];
        rows.for_each(|row| shapes[self.places.kind(row)] = true);
        let mut is_there = vec![false; self.names.len()];
        for (shape, _) in shapes.iter().enumerate().filter(|(_, is_used)| **is_used) {
            self.places.columns(shape).iter().for_each(|name| is_there[*name as usize] = true);
        }
        self.names
            .iter()
            .zip(is_there)
            .filter(|(_, is_there)| *is_there)
            .map(|(name, _)| name.as_str())
            .collect()
    }

    /// Returns whether any row may have no metadata.
    pub(crate) fn may_be_bare(&self) -> bool {
        (0..self.places.kinds()).any(|kind| self.places.columns(kind).is_empty())
    }

    /// Returns whether a row has no metadata.
    pub(crate) fn is_bare(&self, row: usize) -> bool {
        self.places.columns(self.places.kind(row)).is_empty()
    }

    /// Returns whether any row may have this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|one| one == name)
    }

    /// Returns the subset of names for which `is_wanted` is true.
    #[must_use]
    pub fn names(&self, is_wanted: impl Fn(&str) -> bool) -> Names {
        Names(self.names.iter().map(|name| is_wanted(name)).collect())
    }

    /// Loads a row's pairs with the given names into `buffer`.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a column is corrupt.
    ///
    /// # Panics
    /// Panics if the row is outside the range passed to [`MetadataReader::seek`].
    pub fn load(&mut self, row: usize, names: &Names, to: &mut Values) -> Result<(), Error> {
        to.text.clear();
        to.ends.clear();
        if names.is_empty() {
            return Ok(());
        }
        for (name, place) in self.places.of(row).filter(|(name, _)| names.0[*name as usize]) {
            self.columns[name as usize].open()?.write(0, place, 0, &mut to.text)?;
            to.ends.push((name, to.text.len()));
        }
        Ok(())
    }

    /// Returns a code for a row's values of `names`, if those columns have few distinct values. Rows with
    /// equal codes have equal values.
    ///
    /// # Errors
    /// Same as [`Metadata::load`].
    ///
    /// # Panics
    /// Same as [`Metadata::load`].
    pub fn kind(&mut self, row: usize, names: &Names) -> Result<Option<u64>, Error> {
        if names.is_empty() {
            return Ok(Some(0));
        }
        // Start above 0, so that different value counts give different codes.
        let mut kind = self.places.kind(row) as u64 + 1;
        if kind > u64::from(u16::MAX) {
            return Ok(None);
        }
        for (name, place) in self.places.of(row).filter(|(name, _)| names.0[*name as usize]) {
            let Some(value) = self.columns[name as usize].open()?.kind(0, place)? else { return Ok(None) };
            if kind.leading_zeros() < u16::BITS {
                return Ok(None);
            }
            kind = kind << u16::BITS | u64::from(value);
        }
        Ok(Some(kind))
    }

    /// Returns the pairs that were loaded into `buffer`, sorted by name.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if a value is not UTF-8.
    pub fn pairs<'v>(&'v self, from: &'v Values) -> Result<Pairs<'v>, Error> {
        let corrupt = || Error::corrupt("metadata of a block is not UTF-8");
        let text = std::str::from_utf8(&from.text).map_err(|_| corrupt())?;
        let mut start = 0;
        let pair = |(name, end): &(u32, usize)| {
            let value = text.get(start..*end).ok_or_else(corrupt)?;
            start = *end;
            Ok((self.names[*name as usize].as_str(), value))
        };
        from.ends.iter().map(pair).collect()
    }
}

impl<'a> Column<'a> {
    #[inline]
    fn open(&mut self) -> Result<&mut Columns<'a>, Error> {
        if let Self::Packed(packed) = self {
            *self = Self::Open(Box::new(read_column(&frame::read(packed)?)?));
        }
        match self {
            Self::Open(columns) => Ok(columns),
            Self::Packed(_) => Err(Error::corrupt("a column of metadata is not there")),
        }
    }
}

fn read_column<'a>(content: &[u8]) -> Result<Columns<'a>, Error> {
    let (input, mut parts) = (&mut Reader::new(content), [const { Vec::new() }; PARTS]);
    for part in &mut parts {
        *part = input.bytes()?.to_vec();
    }
    let parts = parts.map(LazyFrame::plain);
    if input.is_empty() { Columns::read(parts) } else { Err(Error::corrupt("a column of metadata goes on")) }
}

/// Returns the concatenated name indexes of all shapes and the end offset of each shape.
fn read_shapes(input: &mut Reader<'_>, names: usize) -> Result<(Vec<u32>, Vec<u32>), Error> {
    let (mut shapes, mut ends) = (Vec::new(), Vec::new());
    for _ in 0..input.count(1)? {
        for _ in 0..input.count(1)? {
            shapes.push(input.u32()?);
        }
        ends.push(shapes.len() as u32);
    }
    if shapes.iter().any(|name| *name as usize >= names) {
        return Err(Error::corrupt("a block has metadata of an unknown name"));
    }
    Ok((shapes, ends))
}

/// Appends the metadata of `rows`, each a list of name indexes and values. Calls `on_column` with the values
/// of each name, which may include duplicates.
pub(crate) fn write(
    names: &[String],
    rows: &[&[(u32, &str)]],
    out: &mut Vec<u8>,
    tell: &mut dyn FnMut(usize, &[&str]),
) {
    let mut counts = vec![0; names.len()];
    rows.iter().copied().flatten().for_each(|(name, _)| counts[*name as usize] += 1);
    let mut columns: Vec<Vec<&str>> = counts.into_iter().map(Vec::with_capacity).collect();
    let mut shapes: Vec<Vec<u32>> = Vec::new();
    let mut numbers: HashMap<Vec<u32>, u64, RandomState> = HashMap::default();
    let mut row_shapes = Vec::with_capacity(rows.len());
    let mut shape: Vec<u32> = Vec::new();
    for row in rows {
        // Adjacent rows usually have the same names.
        let is_same = !row_shapes.is_empty() && row.iter().map(|(name, _)| name).eq(&shape);
        if !is_same {
            shape.clear();
            shape.extend(row.iter().map(|(name, _)| *name));
        }
        let known = if is_same { row_shapes.last() } else { numbers.get(&shape) };
        row_shapes.push(known.copied().unwrap_or_else(|| {
            shapes.push(shape.clone());
            numbers.insert(shape.clone(), shapes.len() as u64 - 1);
            shapes.len() as u64 - 1
        }));
        row.iter().for_each(|(name, value)| columns[*name as usize].push(value));
    }
    let mut content = FrameBuilder::default();
    let to = &mut content.writer();
    to.u64(names.len() as u64);
    names.iter().for_each(|name| to.str(name));
    to.u64(shapes.len() as u64);
    for shape in &shapes {
        to.u64(shape.len() as u64);
        shape.iter().for_each(|name| to.u64(u64::from(*name)));
    }
    let bytes = byte_width(&row_shapes);
    to.u8(bytes);
    content.planes(&row_shapes, bytes);
    out.push(VERSION);
    content.write(out);
    for (name, column) in columns.iter().enumerate() {
        let mut sink = Sink::default();
        let few = sink.push(column);
        tell(name, few.as_deref().unwrap_or(column));
        let mut part = FrameBuilder::default();
        sink.parts().into_iter().for_each(|of| part.append(of));
        part.write(out);
    }
}
