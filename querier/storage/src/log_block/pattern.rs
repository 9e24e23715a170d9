//! Derives human-readable log patterns from lines and templates. The wildcard `<_>` replaces each variable
//! token.

use super::lines::LineReader;
use super::tokenizer::{PLACEHOLDER, tokenize};
use crate::Error;
use crate::event_columns::ascii::is_word_byte;

const WILDCARD: &str = "<_>";
/// The number of leading tokens that are kept from a line that is too long for a template.
const MAX_PREFIX_TOKENS: usize = 200;

/// Returns the pattern of a single line. Tokens that contain a digit and values that follow a key become
/// wildcards.
pub(crate) fn line_pattern(line: &str) -> String {
    let mut template = String::new();
    if tokenize(line, &mut Vec::new(), &mut template) {
        return template.replace(PLACEHOLDER, WILDCARD);
    }
    // A wildcard for the end of a long line lets similar lines share a series. `tokenize` also rejects lines
    // that contain the placeholder byte.
    let bytes = line.as_bytes();
    let mut token_starts =
        (1..bytes.len()).filter(|offset| is_word_byte(bytes[*offset]) && !is_word_byte(bytes[offset - 1]));
    match [token_starts.nth(MAX_PREFIX_TOKENS), line.find(PLACEHOLDER)].into_iter().flatten().min() {
        Some(end) => line_pattern(&line[..end]) + WILDCARD,
        None => line.to_owned(),
    }
}

/// Cache of the patterns of a block's templates, indexed by template. `None` means not yet computed, and
/// `Some(None)` means that the template is too general to be a pattern (see `is_too_general`).
#[derive(Default)]
pub(crate) struct PatternCache(Vec<Option<Option<String>>>);

impl PatternCache {
    /// Returns the pattern of a row's template, or `None` if the pattern must be derived from the row's line.
    pub(crate) fn row_pattern(
        &mut self,
        lines: &mut LineReader<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<Option<&str>, Error> {
        let template = lines.row_index.shape(row);
        // A field template has no words of the message.
        if template == 0 || lines.is_field_template(template) {
            return Ok(None);
        }

        self.0.resize(lines.template_count(), None);
        if self.0[template].is_none() {
            let mut line = Vec::new();
            lines.append_line(row, time_ns, &mut line)?;
            let text = String::from_utf8_lossy(lines.template(template)).replace(PLACEHOLDER, WILDCARD);
            let is_usable = !is_too_general(&text, &String::from_utf8_lossy(&line));
            self.0[template] = Some(is_usable.then_some(text));
        }
        Ok(self.0[template].as_ref().and_then(|text| text.as_deref()))
    }

    /// Returns a key that rows share if they have the same template and the same `metadata_code`. Returns
    /// `None` for verbatim lines and for codes wider than 32 bits.
    pub(crate) fn run_key(lines: &LineReader<'_>, row: usize, metadata_code: u64) -> Option<u64> {
        let template = lines.row_index.shape(row) as u64;
        let can_combine = template > 0 && metadata_code.leading_zeros() >= u32::BITS;
        can_combine.then_some(metadata_code << u32::BITS | template)
    }
}

/// Returns whether a template is too general to be the pattern of `line`, which is one of its lines.
/// Templates are chosen for compression, so one template may cover distinct log statements. A template is too
/// general if it has no letters, or has wildcards in place of two adjacent constant words.
fn is_too_general(template: &str, line: &str) -> bool {
    let expected = line_pattern(line);
    let differs: Vec<bool> =
        template.split(' ').zip(expected.split(' ')).map(|(actual, expected)| actual != expected).collect();
    !template.contains(char::is_alphabetic) || differs.windows(2).any(|pair| pair[0] && pair[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_use_pattern_of_prefix() {
        let dump_pattern = |id: u32| line_pattern(&format!("dump {id} {} {id}", "word ".repeat(300)));
        assert_eq!(dump_pattern(1), dump_pattern(22));
        assert_eq!(dump_pattern(1), format!("dump <_> {}<_>", "word ".repeat(MAX_PREFIX_TOKENS - 1)));
        assert_eq!(line_pattern("job 1 \u{1} done"), "job <_> <_>");
    }

    #[test]
    fn detects_templates_that_merge_statements() {
        assert!(is_too_general("<_> INFO main app <_> <_>", "17 INFO main app cache cleared"));
        assert!(is_too_general("<_> <_>", "17 4"));
        assert!(!is_too_general("<_> <_> user <_> logged in", "17 4 user ann logged in"));
    }
}
