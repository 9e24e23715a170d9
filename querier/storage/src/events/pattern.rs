//! Derives human-readable log patterns from lines and templates. The wildcard `<_>` replaces each variable
//! token.

use super::lines::Lines;
use super::words::{MARK, split};
use crate::Error;
use crate::columns::ascii::is_word;

const ANY: &str = "<_>";
/// The number of leading tokens that are kept from a line that is too long for a template.
const MAX_PREFIX_WORDS: usize = 200;

/// Returns the pattern of a single line. Tokens that contain a digit and values that follow a key become
/// wildcards.
pub(crate) fn pattern(line: &str) -> String {
    let mut template = String::new();
    if split(line, &mut Vec::new(), &mut template) {
        return template.replace(MARK, ANY);
    }
    // A wildcard for the end of a long line lets similar lines share a series. `tokenize` also rejects lines
    // that contain the placeholder byte.
    let bytes = line.as_bytes();
    let mut word_starts = (1..bytes.len()).filter(|at| is_word(bytes[*at]) && !is_word(bytes[at - 1]));
    match [word_starts.nth(MAX_PREFIX_WORDS), line.find(MARK)].into_iter().flatten().min() {
        Some(end) => pattern(&line[..end]) + ANY,
        None => line.to_owned(),
    }
}

/// Patterns of a block's templates: `None` until the first row of a template is read, then `Some(None)` if
/// the template merges distinct statements.
#[derive(Default)]
pub(crate) struct Patterns(Vec<Option<Option<String>>>);

impl Patterns {
    /// Returns the pattern of a row's template, or `None` if the pattern must be derived from the row's line.
    pub(crate) fn of(
        &mut self,
        lines: &mut Lines<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<Option<&str>, Error> {
        let template = lines.places.kind(row);
        if template == 0 {
            return Ok(None);
        }
        self.0.resize(lines.templates(), None);
        if self.0[template].is_none() {
            let mut line = Vec::new();
            lines.append(row, time_ns, &mut line)?;
            let text = String::from_utf8_lossy(lines.template(template)).replace(MARK, ANY);
            let is_usable = !hides_statement(&text, &String::from_utf8_lossy(&line));
            self.0[template] = Some(is_usable.then_some(text));
        }
        Ok(self.0[template].as_ref().and_then(|text| text.as_deref()))
    }

    /// Returns a key that rows share if they have the same template and the same `metadata_code`. Returns
    /// `None` for verbatim lines and for codes wider than 32 bits.
    pub(crate) fn kind(lines: &Lines<'_>, row: usize, metadata: u64) -> Option<u64> {
        let template = lines.places.kind(row) as u64;
        let is_free = template > 0 && metadata.leading_zeros() >= u32::BITS;
        is_free.then_some(metadata << u32::BITS | template)
    }
}

/// Returns whether a template is too general to be the pattern of `line`, one of its rows. Templates are
/// chosen for compression, so they may merge distinct statements: then they have no text, or wildcards for
/// two adjacent constant words.
fn hides_statement(template: &str, line: &str) -> bool {
    let own = pattern(line);
    let is_hidden: Vec<bool> =
        template.split(' ').zip(own.split(' ')).map(|(shared, own)| shared != own).collect();
    !template.contains(char::is_alphabetic) || is_hidden.windows(2).any(|pair| pair[0] && pair[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_share_the_pattern_of_their_beginning() {
        let of_dump = |id: u32| pattern(&format!("dump {id} {} {id}", "word ".repeat(300)));
        assert_eq!(of_dump(1), of_dump(22));
        assert_eq!(of_dump(1), format!("dump <_> {}<_>", "word ".repeat(MAX_PREFIX_WORDS - 1)));
        assert_eq!(pattern("job 1 \u{1} done"), "job <_> <_>");
    }

    #[test]
    fn templates_that_merge_statements_are_detected() {
        assert!(hides_statement("<_> INFO main app <_> <_>", "17 INFO main app cache cleared"));
        assert!(hides_statement("<_> <_>", "17 4"));
        assert!(!hides_statement("<_> <_> user <_> logged in", "17 4 user ann logged in"));
    }
}
