//! Encodes the templates and token columns of a block's lines.

use super::FIELDS_VERSION;
use crate::event_columns::column_frame::ColumnFrameWriter;
use crate::event_columns::encode::ColumnEncoder;
use crate::event_columns::frame_builder::{Compression, FrameBuilder, byte_width};
use crate::event_columns::timestamps;
use crate::log_block::filter::FilterBuilder;
use crate::log_block::templates::{BlockTemplates, TokenColumn};
use crate::log_block::token_reader::find_equal_metadata;
use crate::log_block::writer::BlockRow;

/// The version of lines without field templates.
const WORDS_VERSION: u8 = 2;
/// A field column with fewer values shares the sections of the other columns, because a frame has a fixed cost.
const MIN_FRAMED_VALUES: usize = 128;

/// The location in which the tokens of a column are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnLocation {
    SharedSections,
    OwnFrame,
    /// The metadata column with this name ID has the same values.
    Metadata(u32),
}

/// Appends the encoded lines of sorted rows, and adds their n-grams to `filter`, except those of tokens that
/// are stored in the metadata.
pub(in crate::log_block) fn write<'a>(
    rows: &[BlockRow<'a>],
    templates: &'a BlockTemplates<'a>,
    filter: &mut FilterBuilder<'a>,
    compression: Compression,
    out: &mut Vec<u8>,
) {
    filter.add_templates(rows, templates);
    let locations = choose_locations(rows, templates);

    let mut shared = ColumnEncoder::default();
    let mut frame_writer = ColumnFrameWriter::default();
    let mut frames = Vec::new();
    for (column, location) in templates.columns.iter().zip(&locations) {
        let encoder = match location {
            ColumnLocation::SharedSections => &mut shared,
            ColumnLocation::OwnFrame => &mut frame_writer.encoder,
            ColumnLocation::Metadata(_) => continue,
        };

        let is_encoded = push_relative_to_time(column, rows, encoder);
        let distinct = if is_encoded { None } else { encoder.push(&column.tokens) };
        filter.add_values(distinct.as_deref().unwrap_or(&column.tokens));

        if *location == ColumnLocation::OwnFrame {
            frame_writer.write(compression, &mut frames);
        }
    }

    let verbatim_rows =
        rows.iter().zip(&templates.row_templates).filter(|(_, template_id)| **template_id == 0);
    let verbatim_lines: Vec<&str> = verbatim_rows.map(|(row, _)| row.line).collect();
    let distinct = shared.push(&verbatim_lines);
    filter.add_values(distinct.as_deref().unwrap_or(&verbatim_lines));

    out.push(if templates.field_template_count == 0 { WORDS_VERSION } else { FIELDS_VERSION });
    encode_templates(templates, &locations).write_with(compression, out);
    shared.sections().into_iter().for_each(|section| section.write_with(compression, out));
    out.extend(frames);
}

fn choose_locations(rows: &[BlockRow<'_>], templates: &BlockTemplates<'_>) -> Vec<ColumnLocation> {
    let choose = |(index, column): (usize, &TokenColumn<'_>)| {
        let is_large_field = index < templates.field_column_count && column.tokens.len() >= MIN_FRAMED_VALUES;

        match find_equal_metadata(column, rows) {
            Some(name) => ColumnLocation::Metadata(name),
            None if is_large_field => ColumnLocation::OwnFrame,
            None => ColumnLocation::SharedSections,
        }
    };
    templates.columns.iter().enumerate().map(choose).collect()
}

/// Returns the content of the first frame.
fn encode_templates(templates: &BlockTemplates<'_>, locations: &[ColumnLocation]) -> FrameBuilder {
    let count =
        |wanted: ColumnLocation| locations.iter().filter(|location| **location == wanted).count() as u64;
    let verbatim_column = count(ColumnLocation::SharedSections);
    let framed_count = count(ColumnLocation::OwnFrame);

    let mut shared_indexes = 0..;
    let mut framed_indexes = verbatim_column + 1..;
    let stored_index = |location: &ColumnLocation| match location {
        ColumnLocation::SharedSections => shared_indexes.next(),
        ColumnLocation::OwnFrame => framed_indexes.next(),
        ColumnLocation::Metadata(name) => Some(verbatim_column + framed_count + 1 + u64::from(*name)),
    };
    let stored_indexes: Vec<u64> = locations.iter().filter_map(stored_index).collect();

    let mut content = FrameBuilder::default();
    let writer = &mut content.writer();
    writer.u64(verbatim_column);
    if templates.field_template_count > 0 {
        writer.u64(templates.field_template_count as u64);
        writer.u64(framed_count);
    }

    writer.u64(templates.templates.len() as u64);
    for (text, columns) in &templates.templates {
        writer.str(text);
        columns.iter().for_each(|column| writer.u64(stored_indexes[*column as usize]));
    }

    let width = byte_width(&templates.row_templates);
    writer.u8(width);
    content.push_planes(&templates.row_templates, width);
    content
}

/// Appends a column as offsets from the timestamps of its rows. Returns `false` if its tokens are not times.
fn push_relative_to_time(
    column: &TokenColumn<'_>,
    rows: &[BlockRow<'_>],
    encoder: &mut ColumnEncoder,
) -> bool {
    let time_ns = |position: usize| rows[column.rows[position] as usize].time_ns;
    if column.tokens.first().is_some_and(|token| timestamps::match_len(token.as_bytes()).is_some()) {
        let times: Vec<i64> = (0..column.rows.len()).map(time_ns).collect();
        return encoder.push_timestamps(&column.tokens, &times);
    }
    encoder.push_clock_fields(&column.tokens, &time_ns)
}
