//! Line projection: builds shortened log lines that omit the fields that a query does not use. The projection
//! is computed once per template.

use std::collections::HashMap;
use std::sync::Arc;

use memchr::memchr;
use smallvec::SmallVec;
use tricord_logql::pipeline::{LineProjector, NumericLabel, NumericMatch, ProjectedLine};

use super::lines::LineReader;
use crate::Error;
use crate::columns::decode::ColumnContent;

/// The maximum number of templates that a query caches across blocks. The cache is cleared when it is full.
const MAX_CACHED_TEMPLATES: usize = 1 << 14;

type FastHashMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// Cache of projected templates, shared by all blocks of a query.
#[derive(Default)]
pub(crate) struct ProjectionCache<'q> {
    projector: Option<&'q LineProjector>,
    by_template: FastHashMap<Box<[u8]>, Option<ProjectedTemplate>>,
    /// The ID of each distinct projected text. Many templates project to the same text.
    text_ids: FastHashMap<String, u32>,
}

/// A projected template and the ID of its text.
#[derive(Clone, Debug)]
struct ProjectedTemplate(Arc<ProjectedLine>, u32);

impl<'q> ProjectionCache<'q> {
    pub(crate) fn new(projector: Option<&'q LineProjector>) -> Self {
        Self { projector, ..Self::default() }
    }

    fn project(&mut self, template: &[u8]) -> Option<ProjectedTemplate> {
        if let Some(cached) = self.by_template.get(template) {
            return cached.clone();
        }
        if self.by_template.len() >= MAX_CACHED_TEMPLATES {
            self.by_template.clear();
        }
        let projection = std::str::from_utf8(template).ok().and_then(|text| self.projector?.project(text));
        let projected = projection.map(|projection| {
            let next_id = self.text_ids.len() as u32;
            let text_id = *self.text_ids.entry(projection.text.clone()).or_insert(next_id);
            ProjectedTemplate(Arc::new(projection), text_id)
        });
        self.by_template.insert(template.into(), projected.clone());
        projected
    }
}

/// The projections of one block's templates.
#[derive(Default)]
pub(crate) struct BlockProjection {
    /// Indexed by template. `None` means not yet computed, and `Some(None)` means that the entire line must
    /// be read.
    by_template: Vec<Option<Option<ProjectedTemplate>>>,
    /// The run key for each combination of metadata code, text ID and token codes.
    run_keys: FastHashMap<SmallVec<[u64; 6]>, u64>,
    buffer: Vec<u8>,
}

impl BlockProjection {
    /// Appends a row's projected line to `out`. Returns `false` if the row's template has no projection.
    pub(crate) fn append_line(
        &mut self,
        cache: &mut ProjectionCache<'_>,
        lines: &mut LineReader<'_>,
        (row, time_ns): (usize, i64),
        out: &mut Vec<u8>,
    ) -> Result<bool, Error> {
        let Some(ProjectedTemplate(projection, _)) = self.projection_for_row(cache, lines, row)? else {
            return Ok(false);
        };
        lines.append_tokens(row, time_ns, (&projection.text, &projection.word_indexes), out)?;
        Ok(true)
    }

    /// Extracts and evaluates the numeric label that the query unwraps or compares. Returns `None` if that
    /// requires the entire line.
    pub(crate) fn evaluate_number(
        &mut self,
        cache: &mut ProjectionCache<'_>,
        lines: &mut LineReader<'_>,
        (row, time_ns): (usize, i64),
        numeric_label: &NumericLabel,
    ) -> Result<Option<NumericMatch>, Error> {
        let mut text = std::mem::take(&mut self.buffer);
        text.clear();

        let number_text = self
            .projection_for_row(cache, lines, row)?
            .and_then(|ProjectedTemplate(projection, _)| projection.numeric_label_template.as_ref());
        let outcome = match number_text {
            Some(number_text) => {
                lines.append_tokens(
                    row,
                    time_ns,
                    (&number_text.text, &number_text.word_indexes),
                    &mut text,
                )?;
                std::str::from_utf8(&text).ok().and_then(|text| numeric_label.evaluate(text))
            }
            None => None,
        };

        self.buffer = text;
        Ok(outcome)
    }

    /// Returns a key that is equal for rows with the same projected line and the same `metadata_code`, or
    /// `None` if computing it would require building the line. If `is_number_evaluated` is set, the key
    /// ignores the value of the numeric label.
    pub(crate) fn run_key(
        &mut self,
        cache: &mut ProjectionCache<'_>,
        lines: &mut LineReader<'_>,
        row: usize,
        (metadata_code, is_number_evaluated): (u64, bool),
    ) -> Result<Option<u64>, Error> {
        let Some(ProjectedTemplate(projection, text_id)) = self.projection_for_row(cache, lines, row)? else {
            return Ok(None);
        };

        let mut codes: SmallVec<[u64; 6]> = SmallVec::from_slice(&[metadata_code, u64::from(*text_id)]);
        let excluded = projection
            .numeric_label_template
            .as_ref()
            .filter(|_| is_number_evaluated)
            .map_or(&[][..], |number_text| &number_text.word_indexes);
        if !lines.append_token_codes(row, (projection, excluded), &mut codes)? {
            return Ok(None);
        }

        let next_id = self.run_keys.len() as u64;
        Ok(Some(*self.run_keys.entry(codes).or_insert(next_id)))
    }

    fn projection_for_row(
        &mut self,
        cache: &mut ProjectionCache<'_>,
        lines: &mut LineReader<'_>,
        row: usize,
    ) -> Result<Option<&ProjectedTemplate>, Error> {
        if cache.projector.is_none() {
            return Ok(None);
        }

        let template = lines.row_index.shape(row);
        if self.by_template.get(template).is_none_or(Option::is_none) {
            self.by_template.resize(lines.template_count(), None);
            let candidate = if template == 0 { None } else { cache.project(lines.template(template)) };
            let projected = match candidate {
                Some(projected) if lines.supports_projection(template, &projected.0)? => Some(projected),
                _ => None,
            };
            self.by_template[template] = Some(projected);
        }
        Ok(self.by_template[template].as_ref().and_then(Option::as_ref))
    }
}

impl LineReader<'_> {
    /// Returns whether the template's columns meet the projection's requirements: some must have only digits,
    /// and some no spaces.
    fn supports_projection(&mut self, template: usize, projection: &ProjectedLine) -> Result<bool, Error> {
        self.open_columns()?;
        let Some(values) = &self.columns else { return Ok(false) };
        let columns = self.row_index.columns(template);

        let all_columns = |tokens: &[usize], predicate: fn(&ColumnContent<'_>) -> bool| {
            let content = |token: &usize| values.content(*columns.get(*token)?).ok();
            tokens.iter().all(|token| content(token).is_some_and(|content| predicate(&content)))
        };

        let has_only_digits = |content: &ColumnContent<'_>| {
            let [text, prefix, suffix] = content.strings;
            let is_digits = |text: &[u8]| text.iter().all(u8::is_ascii_digit);
            is_digits(content.alphabet) && is_digits(prefix) && is_digits(suffix) && is_digits(text)
        };
        let has_no_spaces = |content: &ColumnContent<'_>| {
            memchr(b' ', content.alphabet).is_none()
                && content.strings.iter().all(|text| memchr(b' ', text).is_none())
        };

        Ok(all_columns(&projection.numeric_words, has_only_digits)
            && all_columns(&projection.unspaced_words, has_no_spaces))
    }

    /// Appends `text`, replacing its placeholders with the row's tokens at the indexes in `tokens`.
    fn append_tokens(
        &mut self,
        row: usize,
        time_ns: i64,
        (text, tokens): (&str, &[usize]),
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let Some(columns) = &mut self.columns else { return Ok(()) };
        let mut text = text.as_bytes();
        let mut tokens = tokens.iter().peekable();

        for (index, (column, position)) in self.row_index.row_positions(row).enumerate() {
            if tokens.next_if(|token| **token == index).is_some() {
                let placeholder = memchr(1, text).unwrap_or(text.len());
                out.extend_from_slice(&text[..placeholder]);
                columns.append_token((column, position), (row, time_ns), out)?;
                text = text.get(placeholder + 1..).unwrap_or_default();
            }
        }
        out.extend_from_slice(text);
        Ok(())
    }

    /// Appends the value code of each token of the projection, except those in `excluded`. Returns `false` if
    /// a column has too many distinct values to have codes.
    fn append_token_codes(
        &mut self,
        row: usize,
        (projection, excluded): (&ProjectedLine, &[usize]),
        out: &mut SmallVec<[u64; 6]>,
    ) -> Result<bool, Error> {
        let Some(columns) = &mut self.columns else { return Ok(false) };
        let mut tokens = projection.word_indexes.iter().peekable();
        for (index, (column, position)) in self.row_index.row_positions(row).enumerate() {
            if tokens.next_if(|token| **token == index).is_some() && !excluded.contains(&index) {
                let Some(code) = columns.token_code((column, position), row)? else { return Ok(false) };
                // Include the column, because templates with the same projected text may use different
                // columns.
                out.push(u64::from(column) << u16::BITS | u64::from(code));
            }
        }
        Ok(true)
    }
}
