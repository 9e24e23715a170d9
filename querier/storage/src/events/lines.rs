//! The log lines of a block, stored as templates and columns of variable tokens.
//!
//! A template is a line in which the placeholder byte `1` replaces each variable token. The tokens are stored
//! in columns, in row order. A line is stored verbatim if its template is rare or if it contains a byte `1`
//! itself. Such a line is the only token of template 0, which has no constant text.
//!
//! Layout: version `1` and a frame with the index of the last column, the number of templates (excluding
//! template 0), each template's text with the column index of each placeholder, and each row's template ID
//! (byte width, planes). The six sections of [`columns`](crate::columns::encode) follow, one frame each. The
//! last column holds the verbatim lines.

use std::ops::Range;

use memchr::{memchr, memchr_iter};
use tricord_model::codec::Reader;
use tricord_model::logs::frame;

use super::header::Header;
use super::templates::Templates;
use super::words::MARK;
use super::writer::Row;
use crate::Error;
use crate::columns::check_version;
use crate::columns::decode::Columns;
use crate::columns::encode::Sink;
use crate::columns::frame_builder::{FrameBuilder, byte_width};
use crate::columns::lazy_frame::LazyFrame;
use crate::columns::row_index::RowIndex;

const VERSION: u8 = 1;

/// Reconstructs the log lines of a block on demand. The token columns are decompressed on first use.
#[derive(Debug)]
pub struct Lines<'a> {
    /// The content of the first frame. `templates` has the range of each template's text in it.
    content: Vec<u8>,
    templates: Vec<Range<usize>>,
    pub(super) places: RowIndex,
    packed: Reader<'a>,
    /// `None` until the first token is read.
    pub(super) columns: Option<Columns<'a>>,
}

fn corrupt() -> Error {
    Error::corrupt("the lines of a block are malformed")
}

impl<'a> Lines<'a> {
    /// Opens the lines of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt or belongs to another block.
    pub fn read(header: &Header, texts: &'a [u8]) -> Result<Self, Error> {
        let packed = &mut Reader::new(Reader::new(texts).bytes()?);
        check_version(packed, VERSION)?;
        let content = frame::read(packed)?;
        let input = &mut Reader::new(&content);
        let whole = input.u32()?;
        // The text of template 0 is implicit and not stored.
        let mut templates: Vec<Range<usize>> = std::iter::once(0..0).collect();
        let (mut columns, mut ends) = (vec![whole], vec![1]);
        for _ in 0..input.count(1)? {
            let text = input.bytes()?;
            let end = content.len() - input.rest().len();
            templates.push(end - text.len()..end);
            for _ in memchr_iter(MARK as u8, text) {
                columns.push(input.u32()?);
            }
            ends.push(columns.len() as u32);
        }
        if columns.iter().any(|column| *column > whole) {
            return Err(corrupt());
        }
        let bytes = input.u8()?;
        let places = RowIndex::new((columns, ends), input.rest(), header.rows(), bytes)?;
        Ok(Self { templates, places, packed: packed.clone(), columns: None, content })
    }

    /// Returns the number of templates, including template 0.
    pub(super) fn templates(&self) -> usize {
        self.templates.len()
    }

    /// Returns the text of a template, including its placeholders.
    #[inline]
    pub(super) fn template(&self, number: usize) -> &[u8] {
        if number == 0 { &[MARK as u8] } else { &self.content[self.templates[number].clone()] }
    }

    /// Selects the rows that will be read next. Moving forward is cheap, but moving back recounts from the
    /// first row.
    pub fn enter(&mut self, rows: Range<usize>) {
        self.places.enter(rows);
    }

    /// Opens the token columns if they are not open yet.
    pub(super) fn open(&mut self) -> Result<(), Error> {
        if self.columns.is_none() {
            let parts = LazyFrame::parts(&mut self.packed)?;
            if !self.packed.is_empty() {
                return Err(corrupt());
            }
            self.columns = Some(Columns::read(parts)?);
        }
        Ok(())
    }

    /// Appends a row's line to `out`. `time_ns` must be the row's timestamp.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt.
    ///
    /// # Panics
    /// Panics if the row is outside the range passed to [`LineReader::seek`].
    pub fn append(&mut self, row: usize, time_ns: i64, to: &mut Vec<u8>) -> Result<(), Error> {
        self.open()?;
        let number = self.places.kind(row);
        let mut text =
            if number == 0 { &[MARK as u8] } else { &self.content[self.templates[number].clone()] };
        let Some(columns) = &mut self.columns else { return Ok(()) };
        for (column, place) in self.places.of(row) {
            let (before, behind) = text.split_at(memchr(MARK as u8, text).ok_or_else(corrupt)?);
            to.extend_from_slice(before);
            columns.write(column, place, time_ns, to)?;
            text = &behind[MARK.len_utf8()..];
        }
        to.extend_from_slice(text);
        Ok(())
    }
}

/// Appends the encoded lines of sorted rows.
pub(super) fn write(rows: &[Row<'_>], found: &Templates<'_>, out: &mut Vec<u8>) {
    let (mut content, mut sink) = (FrameBuilder::default(), Sink::default());
    let to = &mut content.writer();
    to.u64(found.columns.len() as u64);
    to.u64(found.templates.len() as u64);
    for (text, columns) in &found.templates {
        to.str(text);
        columns.iter().for_each(|column| to.u64(u64::from(*column)));
    }
    let bytes = byte_width(&found.rows);
    to.u8(bytes);
    content.planes(&found.rows, bytes);
    for column in &found.columns {
        if column.times.is_empty() || !sink.push_times(&column.words, &column.times) {
            sink.push(&column.words);
        }
    }
    let whole = rows.iter().zip(&found.rows).filter(|(_, number)| **number == 0);
    sink.push(&whole.map(|(row, _)| row.line).collect::<Vec<_>>());
    out.push(VERSION);
    [&content].into_iter().chain(sink.parts()).for_each(|part| part.write(out));
}
