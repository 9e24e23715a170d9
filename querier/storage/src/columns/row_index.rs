//! Maps rows to positions in sparse columns.
//!
//! Each row has a shape, which is a list of columns, and uses the next value of each of those columns.
//! Positions are computed on demand for a range of rows. Earlier rows are only counted by shape.

use std::ops::Range;

use super::byte_planes::Planes;
use crate::Error;

/// The position of each row's values in the sparse columns of a block.
#[derive(Debug)]
pub(crate) struct RowIndex {
    /// The concatenated column lists of all shapes. `ends` has the end offset of each list.
    columns: Vec<u32>,
    ends: Vec<u32>,
    /// Whether all rows have the same shape without repeated columns, so that a position equals the row
    /// number.
    are_alike: bool,
    /// The shape of each row, as byte planes.
    rows: Vec<u8>,
    planes: Planes,
    /// The number of rows of each shape before `next`.
    seen: Vec<u32>,
    next: usize,
    /// The rows selected by [`RowIndex::seek`].
    range: Range<usize>,
    is_ready: bool,
    /// The offset in `positions` of each row of the range.
    firsts: Vec<u32>,
    places: Vec<u32>,
}

impl RowIndex {
    /// Creates an index from the concatenated column lists of all shapes and their end offsets. `rows` has
    /// the shapes of `count` rows as `width` byte planes.
    pub(crate) fn new(
        (columns, ends): (Vec<u32>, Vec<u32>),
        rows: &[u8],
        count: usize,
        bytes: u8,
    ) -> Result<Self, Error> {
        let corrupt = || Error::corrupt("the rows of a block are malformed");
        let mut end = 0;
        let planes = Planes::take(&mut end, rows, count, bytes)?;
        if end != rows.len() || planes.all(rows).into_iter().any(|kind| kind >= ends.len() as u64) {
            return Err(corrupt());
        }
        let seen = vec![0; ends.len()];
        Ok(Self {
            are_alike: ends.len() == 1
                && columns.iter().enumerate().all(|(at, of)| !columns[..at].contains(of)),
            columns,
            ends,
            rows: rows.to_vec(),
            planes,
            seen,
            next: 0,
            range: 0..0,
            is_ready: false,
            firsts: Vec::new(),
            places: Vec::new(),
        })
    }

    /// Returns the number of shapes.
    pub(crate) fn kinds(&self) -> usize {
        self.ends.len()
    }

    /// Returns the shape of a row.
    #[inline]
    pub(crate) fn kind(&self, row: usize) -> usize {
        self.planes.get(&self.rows, row) as usize
    }

    #[inline]
    pub(crate) fn columns(&self, kind: usize) -> &[u32] {
        let start = kind.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.columns[start as usize..self.ends[kind] as usize]
    }

    /// Selects the rows that will be read next. Moving forward is cheap, but moving back recounts from the
    /// first row.
    pub(crate) fn enter(&mut self, rows: Range<usize>) {
        if rows.start < self.next {
            self.seen.fill(0);
            self.next = 0;
        }
        (self.range, self.is_ready) = (rows, false);
    }

    /// Returns the columns of a row, with its position in each.
    #[inline]
    pub(crate) fn of(&mut self, row: usize) -> impl Iterator<Item = (u32, u32)> {
        if !self.is_ready && !self.are_alike {
            self.prepare();
        }
        let (places, own) = match self.are_alike {
            true => (&[][..], Some(row as u32)),
            false => (&self.places[self.firsts[row - self.range.start] as usize..], None),
        };
        let columns = self.columns(self.kind(row)).iter().enumerate();
        columns.map(move |(at, column)| (*column, own.unwrap_or_else(|| places[at])))
    }

    #[cold]
    fn prepare(&mut self) {
        for row in self.next..self.range.start {
            let kind = self.kind(row);
            self.seen[kind] += 1;
        }
        let mut counts = vec![0u32; self.columns.iter().max().map_or(0, |last| *last as usize + 1)];
        for (kind, seen) in self.seen.iter().enumerate().filter(|(_, seen)| **seen > 0) {
            self.columns(kind).iter().for_each(|column| counts[*column as usize] += seen);
        }
        self.firsts.clear();
        self.places.clear();
        for row in self.range.clone() {
            let kind = self.kind(row);
            self.seen[kind] += 1;
            self.firsts.push(self.places.len() as u32);
            let start = kind.checked_sub(1).map_or(0, |before| self.ends[before]);
            for column in &self.columns[start as usize..self.ends[kind] as usize] {
                let count = &mut counts[*column as usize];
                self.places.push(*count);
                *count += 1;
            }
        }
        (self.next, self.is_ready) = (self.range.end, true);
    }
}
