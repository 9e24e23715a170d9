//! The log lines of a block, stored as templates and columns of variable tokens.
//!
//! A template is a line in which the placeholder byte `1` replaces each variable token. The tokens are stored
//! in columns, in row order. A line is stored verbatim if its template is rare or if it contains a byte `1`
//! itself. Such a line is the only token of template 0, which has no constant text.
//!
//! Layout: the version and a frame with the index of the last column, the number of templates (excluding
//! template 0), each template's text with the column index of each placeholder, and each row's template ID
//! (the width in bytes, then the byte planes). The six sections of [`event_columns`](crate::event_columns::encode)
//! follow, one frame each. The last column holds the verbatim lines. In version `2`, a placeholder may refer
//! to a [metadata column](super::token_reader) instead.
//!
//! In version `3`, the index of the last column is followed by the number of
//! [field templates](super::field_templates), which come first, and by the number of columns that have their own
//! frames. Those frames follow the six sections, and their columns follow the last column.

mod write;

use std::ops::Range;

use memchr::{memchr, memchr_iter};
use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};

use super::header::BlockHeader;
use super::token_reader::TokenReader;
use super::tokenizer::PLACEHOLDER;
use crate::Error;
use crate::event_columns::column_frame::{DecompressedColumns, LazyColumn, into_decompressed};
use crate::event_columns::decode::ColumnReader;
use crate::event_columns::lazy_frame::LazyFrame;
use crate::event_columns::metadata::MetadataReader;
use crate::event_columns::read_version;
use crate::event_columns::row_index::RowIndex;
pub(super) use write::write;

/// The newest version, which only blocks with field templates have.
const FIELDS_VERSION: u8 = 3;

/// Reconstructs the log lines of a block on demand. The token columns are decompressed on first use.
#[derive(Debug)]
pub struct LineReader<'a> {
    /// The content of the first frame. `templates` has the range of each template's text in it.
    content: Vec<u8>,
    templates: Vec<Range<usize>>,
    pub(super) row_index: RowIndex,
    frames: Reader<'a>,
    /// The encoded metadata of the block.
    metadata: Reader<'a>,
    row_count: usize,
    field_template_count: usize,
    verbatim_column: u32,
    /// The index of the last column that has its own frame, or `verbatim_column` if there is none.
    last_column: u32,
    /// The distinct column indexes that refer to metadata. They are greater than `last_column`.
    shared_columns: Vec<u32>,
    /// `None` until the first token is read.
    columns: Option<TokenReader<'a>>,
}

fn corrupt() -> Error {
    Error::corrupt("log block lines are malformed")
}

impl<'a> LineReader<'a> {
    /// Opens the lines of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt or belongs to another block.
    pub fn read(header: &BlockHeader, texts: &'a [u8]) -> Result<Self, Error> {
        let mut metadata = Reader::new(texts);
        let frames = &mut Reader::new(metadata.bytes()?);
        let version = read_version(frames, FIELDS_VERSION)?;
        let content = frame::read(frames)?;
        let input = &mut Reader::new(&content);

        let verbatim_column = input.u32()?;
        let field_template_count = if version == FIELDS_VERSION { input.u32()? as usize } else { 0 };
        let framed_column_count = if version == FIELDS_VERSION { input.u32()? } else { 0 };
        let last_column = verbatim_column.checked_add(framed_column_count).ok_or_else(corrupt)?;

        // The text of template 0 is implicit and not stored.
        let mut templates: Vec<Range<usize>> = std::iter::once(0..0).collect();
        let mut columns = vec![verbatim_column];
        let mut ends = vec![1];
        for _ in 0..input.count(1)? {
            let text = input.bytes()?;
            let end = content.len() - input.rest().len();
            templates.push(end - text.len()..end);
            for _ in memchr_iter(PLACEHOLDER as u8, text) {
                columns.push(input.u32()?);
            }
            ends.push(columns.len() as u32);
        }

        let mut shared_columns: Vec<u32> =
            columns.iter().copied().filter(|column| *column > last_column).collect();
        shared_columns.sort_unstable();
        shared_columns.dedup();

        // The metadata has fewer names than bytes. The exact number is checked when it is opened.
        let max_names = if version == 1 { 0 } else { metadata.rest().len() };
        if shared_columns.last().is_some_and(|column| (*column - last_column) as usize > max_names) {
            return Err(corrupt());
        }

        let row_count = header.row_count();
        let width = input.u8()?;
        let row_index = RowIndex::new((columns, ends), input.rest(), row_count, width)?;
        Ok(Self {
            templates,
            row_index,
            frames: frames.clone(),
            metadata,
            row_count,
            field_template_count,
            verbatim_column,
            last_column,
            shared_columns,
            columns: None,
            content,
        })
    }

    /// Returns the number of templates, including template 0.
    pub(super) fn template_count(&self) -> usize {
        self.templates.len()
    }

    pub(super) fn row_count(&self) -> usize {
        self.row_count
    }

    /// Returns whether the tokens of a template are the leaf values of JSON or logfmt lines, and not words.
    pub(super) fn is_field_template(&self, template_id: usize) -> bool {
        (1..=self.field_template_count).contains(&template_id)
    }

    pub(super) fn is_metadata_column(&self, column: u32) -> bool {
        column > self.last_column
    }

    /// Returns the distinct templates of some rows.
    pub(crate) fn templates_of(&self, rows: impl Iterator<Item = usize>) -> Vec<usize> {
        let mut is_used = vec![false; self.template_count()];
        rows.for_each(|row| is_used[self.row_index.shape(row)] = true);

        (0..self.template_count()).filter(|template_id| is_used[*template_id]).collect()
    }

    /// Returns the text of a template, including its placeholders.
    #[inline]
    pub(super) fn template(&self, template_id: usize) -> &[u8] {
        if template_id == 0 {
            &[PLACEHOLDER as u8]
        } else {
            &self.content[self.templates[template_id].clone()]
        }
    }

    /// Selects the rows that will be read next.
    pub fn seek(&mut self, rows: Range<usize>) {
        self.row_index.seek(rows);
    }

    /// Returns the token columns, and opens them if necessary.
    #[inline]
    pub(super) fn tokens(&mut self) -> Result<&mut TokenReader<'a>, Error> {
        if self.columns.is_none() {
            self.columns = Some(self.open_columns()?);
        }
        self.columns.as_mut().ok_or_else(corrupt)
    }

    /// Makes the reader use the column frames that an earlier reader of the same block has decompressed.
    pub(crate) fn reuse_columns(&mut self, columns: DecompressedColumns) -> Result<(), Error> {
        for (column, reused) in self.tokens()?.framed.iter_mut().zip(columns) {
            if let Some(reused) = reused {
                *column = LazyColumn::Decompressed(Box::new(reused));
            }
        }
        Ok(())
    }

    /// Returns the column frames that the reader has decompressed.
    pub(crate) fn into_columns(self) -> Result<DecompressedColumns, Error> {
        into_decompressed(self.columns.map(|tokens| tokens.framed).unwrap_or_default())
    }

    #[cold]
    fn open_columns(&self) -> Result<TokenReader<'a>, Error> {
        let frames = &mut self.frames.clone();
        let own = ColumnReader::read(LazyFrame::read_sections(frames)?)?;

        let mut framed =
            Vec::with_capacity(frames.rest().len().min((self.last_column - self.verbatim_column) as usize));
        for _ in self.verbatim_column..self.last_column {
            framed.push(LazyColumn::Compressed(frames.clone()));
            EncodedFrame::skip(frames)?;
        }
        if !frames.is_empty() {
            return Err(corrupt());
        }

        let mut tokens = TokenReader::new(own, self.verbatim_column, framed);
        if !self.shared_columns.is_empty() {
            let metadata = MetadataReader::open(&mut self.metadata.clone(), self.row_count)?;
            for column in self.shared_columns.iter().copied() {
                let name_index = (column - self.last_column - 1) as usize;
                tokens.add_shared_column(column, &metadata, name_index, self.row_count)?;
            }
        }
        Ok(tokens)
    }

    /// Appends a row's line to `out`. `time_ns` must be the row's timestamp.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt.
    ///
    /// # Panics
    /// Panics if the row is outside the range passed to [`LineReader::seek`].
    pub fn append_line(&mut self, row: usize, time_ns: i64, out: &mut Vec<u8>) -> Result<(), Error> {
        self.tokens()?;
        let template_id = self.row_index.shape(row);
        let mut text = if template_id == 0 {
            &[PLACEHOLDER as u8]
        } else {
            &self.content[self.templates[template_id].clone()]
        };
        let Some(columns) = &mut self.columns else { return Ok(()) };
        for location in self.row_index.row_positions(row) {
            let (literal, rest) = text.split_at(memchr(PLACEHOLDER as u8, text).ok_or_else(corrupt)?);
            out.extend_from_slice(literal);
            columns.append_token(location, (row, time_ns), out)?;
            text = &rest[PLACEHOLDER.len_utf8()..];
        }
        out.extend_from_slice(text);
        Ok(())
    }
}
