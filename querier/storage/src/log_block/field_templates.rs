//! Extracts the templates of JSON and logfmt lines with many fields.
//!
//! The values of such lines occur in too many combinations for [word templates](super::templates). A field template
//! instead has the keys and the punctuation, and a placeholder for each leaf value. All values with the same path
//! share a column.

use std::ops::{Range, RangeInclusive};

use foldhash::HashMap;
use tricord_logql::pipeline::fields::{LeafField, LineFormat, PLACEHOLDER, split_fields};

use super::templates::{BlockTemplates, TokenColumn};
use super::writer::BlockRow;

/// Lines with fewer fields compress better as words.
const FIELDS_PER_LINE: RangeInclusive<usize> = 12..=250;
/// So does a line of up to this length if it consists mostly of one value, which is usually a message.
const MAX_MESSAGE_LINE_BYTES: usize = 1024;
/// A path with fewer values gets no column, because its keys may be data, such as IDs.
const MIN_VALUES_PER_COLUMN: usize = 4;
const MAX_FIELD_COLUMNS: usize = 512;

/// The leaf values of the structured lines of a block.
pub(super) struct BlockFields {
    /// The format of each row, and its range in `fields`.
    rows: Vec<(Option<LineFormat>, Range<usize>)>,
    fields: Vec<LeafField>,
}

impl BlockFields {
    pub(super) fn split(rows: &[BlockRow<'_>]) -> Self {
        let mut fields = Vec::new();
        let split_row = |row: &BlockRow<'_>| {
            let first = fields.len();
            let format = split_fields(row.line, &mut fields);
            (format, first..fields.len())
        };

        let rows = rows.iter().map(split_row).collect();
        Self { rows, fields }
    }

    /// Returns whether any line has a leaf value.
    pub(super) fn has_values(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Returns the format and the leaf values of each row.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Option<LineFormat>, &[LeafField])> {
        self.rows.iter().map(|(format, range)| (*format, &self.fields[range.clone()]))
    }
}

/// The lines that differ only in their leaf values.
struct LineSkeleton<'f> {
    text: String,
    /// The fields of the first line.
    fields: &'f [LeafField],
    line_count: usize,
}

/// Returns the field templates of a block. The rows without one have template 0.
pub(super) fn extract_field_templates<'a>(rows: &[BlockRow<'a>], fields: &BlockFields) -> BlockTemplates<'a> {
    let mut result = BlockTemplates { row_templates: vec![0; rows.len()], ..BlockTemplates::default() };
    let (skeletons, row_skeletons) = group_by_skeleton(rows, fields);
    let template_ids = add_templates(skeletons, &mut result);
    result.field_template_count = result.templates.len();
    result.field_column_count = result.columns.len();

    for (index, ((_, row_fields), skeleton)) in fields.iter().zip(row_skeletons).enumerate() {
        let Some(template_id) = skeleton.and_then(|skeleton| template_ids[skeleton]) else { continue };
        result.row_templates[index] = template_id as u64;

        for (field, column) in row_fields.iter().zip(&result.templates[template_id - 1].1) {
            let column = &mut result.columns[*column as usize];
            column.tokens.push(&rows[index].line[field.value.clone()]);
            column.rows.push(index as u32);
        }
    }
    result
}

fn suits_field_template(line: &str, fields: &[LeafField]) -> bool {
    let is_message = |field: &LeafField| field.value.len() * 2 > line.len();

    FIELDS_PER_LINE.contains(&fields.len())
        && (line.len() > MAX_MESSAGE_LINE_BYTES || !fields.iter().any(is_message))
        && !line.contains(PLACEHOLDER)
}

/// Returns the distinct skeletons, and the index of each row's skeleton.
fn group_by_skeleton<'f>(
    rows: &[BlockRow<'_>],
    fields: &'f BlockFields,
) -> (Vec<LineSkeleton<'f>>, Vec<Option<usize>>) {
    let mut skeletons: Vec<LineSkeleton<'f>> = Vec::new();
    let mut indexes: HashMap<String, usize> = HashMap::default();
    let mut text = String::new();

    let find_skeleton = |(row, (_, fields)): (&BlockRow<'_>, (_, &'f [LeafField]))| {
        suits_field_template(row.line, fields).then(|| {
            write_skeleton(row.line, fields, &mut text);
            let index = indexes.get(&text).copied().unwrap_or_else(|| {
                indexes.insert(text.clone(), skeletons.len());
                skeletons.push(LineSkeleton { text: text.clone(), fields, line_count: 0 });
                skeletons.len() - 1
            });

            skeletons[index].line_count += 1;
            index
        })
    };

    let row_skeletons = rows.iter().zip(fields.iter()).map(find_skeleton).collect();
    (skeletons, row_skeletons)
}

fn write_skeleton(line: &str, fields: &[LeafField], out: &mut String) {
    out.clear();
    let mut copied = 0;
    for field in fields {
        out.push_str(&line[copied..field.value.start]);
        out.push(PLACEHOLDER);
        copied = field.value.end;
    }
    out.push_str(&line[copied..]);
}

/// Adds a template for each skeleton whose paths all get a column, and returns the template IDs.
fn add_templates(skeletons: Vec<LineSkeleton<'_>>, result: &mut BlockTemplates<'_>) -> Vec<Option<usize>> {
    let mut value_counts: HashMap<u64, usize> = HashMap::default();
    for skeleton in &skeletons {
        for field in skeleton.fields {
            *value_counts.entry(field.path_hash).or_default() += skeleton.line_count;
        }
    }

    let mut columns: HashMap<u64, u32> = HashMap::default();
    let add_template = |skeleton: LineSkeleton<'_>| {
        let paths = || skeleton.fields.iter().map(|field| field.path_hash);
        let new_column_count = paths().filter(|path| !columns.contains_key(path)).count();
        let has_rare_path = paths().any(|path| value_counts[&path] < MIN_VALUES_PER_COLUMN);
        if has_rare_path || columns.len() + new_column_count > MAX_FIELD_COLUMNS {
            return None;
        }

        let find_column = |path: u64| {
            *columns.entry(path).or_insert_with(|| {
                result.columns.push(TokenColumn::with_capacity(value_counts[&path]));
                result.columns.len() as u32 - 1
            })
        };
        let placeholder_columns = paths().map(find_column).collect();

        result.templates.push((skeleton.text, placeholder_columns));
        Some(result.templates.len())
    };
    skeletons.into_iter().map(add_template).collect()
}
