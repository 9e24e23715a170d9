//! The log lines of a block, stored as templates and columns of variable tokens.
//!
//! A template is a line in which the placeholder byte `1` replaces each variable token. The tokens are stored
//! in columns, in row order. A line is stored verbatim if its template is rare or if it contains a byte `1`
//! itself. Such a line is the only token of template 0, which has no constant text.
//!
//! Layout: the version and a frame with the index of the last column, the number of templates (excluding
//! template 0), each template's text with the column index of each placeholder, and each row's template ID
//! (the width in bytes, then the byte planes). The six sections of [`columns`](crate::columns::encode)
//! follow, one frame each. The last column holds the verbatim lines. In version `2`, a placeholder may refer
//! to a [metadata column](super::token_reader) instead.

use std::ops::Range;

use memchr::{memchr, memchr_iter};
use tricord_model::codec::Reader;
use tricord_model::logs::frame;

use super::LogBlockVersion;
use super::filter::FilterBuilder;
use super::header::BlockHeader;
use super::templates::{BlockTemplates, TokenColumn};
use super::token_reader::{TokenReader, find_equal_metadata};
use super::tokenizer::PLACEHOLDER;
use super::writer::BlockRow;
use crate::Error;
use crate::columns::decode::ColumnReader;
use crate::columns::encode::ColumnEncoder;
use crate::columns::frame_builder::{Compression, FrameBuilder, byte_width};
use crate::columns::lazy_frame::LazyFrame;
use crate::columns::metadata::MetadataReader;
use crate::columns::row_index::RowIndex;
use crate::columns::{read_version, timestamps};

const MAX_VERSION: u8 = 2;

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
    verbatim_column: u32,
    /// The distinct column indexes that refer to metadata. They are greater than `verbatim_column`.
    shared_columns: Vec<u32>,
    /// `None` until the first token is read.
    pub(super) columns: Option<TokenReader<'a>>,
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
        let version = read_version(frames, MAX_VERSION)?;
        let content = frame::read(frames)?;
        let input = &mut Reader::new(&content);
        let verbatim_column = input.u32()?;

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
            columns.iter().copied().filter(|column| *column > verbatim_column).collect();
        shared_columns.sort_unstable();
        shared_columns.dedup();

        // The metadata has fewer names than bytes. The exact number is checked when it is opened.
        let max_names = if version == 1 { 0 } else { metadata.rest().len() };
        if shared_columns.last().is_some_and(|column| (*column - verbatim_column) as usize > max_names) {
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
            verbatim_column,
            shared_columns,
            columns: None,
            content,
        })
    }

    /// Returns the number of templates, including template 0.
    pub(super) fn template_count(&self) -> usize {
        self.templates.len()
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

    /// Selects the rows that will be read next. Moving forward is cheap, but moving back recounts from the
    /// first row.
    pub fn seek(&mut self, rows: Range<usize>) {
        self.row_index.seek(rows);
    }

    /// Opens the token columns if they are not open yet.
    pub(super) fn open_columns(&mut self) -> Result<(), Error> {
        if self.columns.is_none() {
            let sections = LazyFrame::read_sections(&mut self.frames)?;
            if !self.frames.is_empty() {
                return Err(corrupt());
            }
            let mut tokens = TokenReader::new(ColumnReader::read(sections)?);
            if !self.shared_columns.is_empty() {
                let metadata = MetadataReader::open(&mut self.metadata.clone(), self.row_count)?;
                for column in self.shared_columns.iter().copied() {
                    let name_index = (column - self.verbatim_column - 1) as usize;
                    tokens.add_shared_column(column, &metadata, name_index, self.row_count)?;
                }
            }
            self.columns = Some(tokens);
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
    pub fn append_line(&mut self, row: usize, time_ns: i64, out: &mut Vec<u8>) -> Result<(), Error> {
        self.open_columns()?;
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

/// Appends the encoded lines of sorted rows, and adds their n-grams to `filter`, except those of tokens that
/// are stored in the metadata.
pub(super) fn write<'a>(
    version: LogBlockVersion,
    rows: &[BlockRow<'a>],
    templates: &'a BlockTemplates<'a>,
    filter: &mut FilterBuilder<'a>,
    compression: Compression,
    out: &mut Vec<u8>,
) {
    filter.add_templates(rows, templates);

    let is_v2 = version == LogBlockVersion::V2;
    let equal_names: Vec<Option<u32>> = templates
        .columns
        .iter()
        .map(|column| if is_v2 { find_equal_metadata(column, rows) } else { None })
        .collect();
    let verbatim_column = equal_names.iter().filter(|name| name.is_none()).count() as u64;

    let mut content = FrameBuilder::default();
    let mut encoder = ColumnEncoder::default();
    let mut stored_indexes = Vec::with_capacity(equal_names.len());
    let mut next_index = 0u64;
    for (column, name) in templates.columns.iter().zip(equal_names) {
        if let Some(name) = name {
            stored_indexes.push(verbatim_column + 1 + u64::from(name));
            continue;
        }

        stored_indexes.push(next_index);
        next_index += 1;
        let is_encoded = push_relative_to_time(version, column, rows, &mut encoder);
        let distinct = if is_encoded { None } else { encoder.push(&column.tokens) };
        filter.add_values(distinct.as_deref().unwrap_or(&column.tokens));
    }

    let writer = &mut content.writer();
    writer.u64(verbatim_column);
    writer.u64(templates.templates.len() as u64);
    for (text, columns) in &templates.templates {
        writer.str(text);
        columns.iter().for_each(|column| writer.u64(stored_indexes[*column as usize]));
    }

    let width = byte_width(&templates.row_templates);
    writer.u8(width);
    content.push_planes(&templates.row_templates, width);

    let verbatim_rows =
        rows.iter().zip(&templates.row_templates).filter(|(_, template_id)| **template_id == 0);
    let verbatim_lines: Vec<&str> = verbatim_rows.map(|(row, _)| row.line).collect();
    let distinct = encoder.push(&verbatim_lines);
    filter.add_values(distinct.as_deref().unwrap_or(&verbatim_lines));

    out.push(if is_v2 { 2 } else { 1 });
    [&content].into_iter().chain(encoder.sections()).for_each(|section| section.write_with(compression, out));
}

/// Appends a column as offsets from the timestamps of its rows. Returns `false` if its tokens are not times.
fn push_relative_to_time(
    version: LogBlockVersion,
    column: &TokenColumn<'_>,
    rows: &[BlockRow<'_>],
    encoder: &mut ColumnEncoder,
) -> bool {
    let time_ns = |position: usize| rows[column.rows[position] as usize].time_ns;
    if column.tokens.first().is_some_and(|token| timestamps::match_len(token.as_bytes()).is_some()) {
        let times: Vec<i64> = (0..column.rows.len()).map(time_ns).collect();
        return encoder.push_timestamps(&column.tokens, &times);
    }
    version == LogBlockVersion::V2 && encoder.push_clock_fields(&column.tokens, &time_ns)
}
