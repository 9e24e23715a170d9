//! Configures the parser, and rewrites nonstandard syntax that it rejects. Prometheus accepts most of that
//! syntax, so existing files contain it.
//!
//! Only the parser can tell a comment or a bracket from the content of a string, so each rewrite starts at the
//! position of its error. No rewrite changes a line number.

use std::ops::Range;

use granit_parser::{ErrorKind, Parser, ScanError, StrInput};

/// The text is parsed again after each rewrite. This limits the number of rewrites times its length.
const MAX_REPARSED_BYTES: usize = 4 << 20;
/// The number of rewrites that a text of any length may have.
const MIN_REWRITES: usize = 4;
const MAX_REWRITES: usize = 256;

/// Returns a parser that accepts unindented brackets and quoted lines, as Prometheus does.
pub(crate) fn new_parser(text: &str) -> Parser<'_, StrInput<'_>> {
    let options = granit_parser::options! { emit_comments: false, bom_inside_document_as_content: true };
    Parser::new_from_str_with_options(text, options)
}

/// Returns whether `text` is valid YAML 1.2, without the indentation and other syntax that this crate tolerates.
#[must_use]
pub fn has_standard_syntax(text: &str) -> bool {
    let options = granit_parser::options! { emit_comments: false, strict_indentation: true };
    Parser::new_from_str_with_options(text, options).all(|event| event.is_ok())
}

/// Returns `text` in standard syntax up to its first other error, or `None` if there is nothing to rewrite.
pub(crate) fn standardize(text: &str) -> Option<String> {
    let mut standard = text.to_owned();
    for _ in 0..(MAX_REPARSED_BYTES / text.len().max(1)).clamp(MIN_REWRITES, MAX_REWRITES) {
        let Some((range, replacement)) = next_rewrite(&standard) else { break };
        standard.replace_range(range, &replacement);
    }
    (standard != text).then_some(standard)
}

fn first_error(text: &str) -> Option<ScanError> {
    new_parser(text).find_map(Result::err)
}

/// Returns the bytes that cause the first error of `text`, and their replacement.
fn next_rewrite(text: &str) -> Option<(Range<usize>, String)> {
    let error = first_error(text)?;
    let start = error.marker().byte_offset()?;
    let (before, rest) = text.split_at_checked(start)?;

    let (length, replacement) = match error.kind() {
        // `"a"# comment`
        ErrorKind::CommentNotSeparated => (0, " ".to_owned()),
        // A `|` or `>` on its own line, aligned with its key.
        ErrorKind::SimpleKeyExpected if rest.starts_with(['|', '>']) && before.trim_end().ends_with(':') => {
            (0, " ".to_owned())
        }
        // `*alias: value`
        ErrorKind::SimpleKeyExpected | ErrorKind::UnknownAnchor if rest.starts_with('*') => {
            let alias = rest.split_whitespace().next()?.strip_suffix(':')?;
            (alias.len(), format!("{alias} "))
        }
        // `{separator: -}` and `{separator: |}`
        ErrorKind::PlainScalarStartsWithDashFlowIndicator
        | ErrorKind::UnexpectedCharacter { character: '|' | '>' } => {
            let item = rest.split([',', ']', '}', '\r', '\n']).next()?;
            let scalar = item.split(" #").next()?.split(": ").next()?.trim_end();
            (scalar.len(), format!("'{}'", scalar.replace('\'', "''")))
        }
        // JSON does not escape all control characters.
        ErrorKind::UnexpectedCharacter { character } if ends_in_double_quotes(before) => {
            (character.len_utf8(), format!("\\u{:04X}", u32::from(*character)))
        }
        ErrorKind::TabInBlockIndentation if ends_in_brackets(before) => {
            let line_start = before.trim_end_matches([' ', '\t']).len();
            let end = start + rest.find([']', '}'])?;
            return Some((line_start..end, indent_with_spaces(&text[line_start..end])));
        }
        _ => return None,
    };
    Some((start..start + length, replacement))
}

fn ends_in_brackets(text: &str) -> bool {
    first_error(text).is_some_and(|error| matches!(error.kind(), ErrorKind::UnclosedFlowCollection { .. }))
}

fn ends_in_double_quotes(text: &str) -> bool {
    let unclosed = first_error(text).filter(|error| matches!(error.kind(), ErrorKind::UnclosedQuotedScalar));
    let quoted = unclosed.and_then(|error| text.get(error.marker().byte_offset()?..));
    quoted.is_some_and(|quoted| quoted.starts_with('"'))
}

/// Replaces each tab in the indentation of a line with a space.
fn indent_with_spaces(lines: &str) -> String {
    let indent = |line: &str| {
        let content = line.trim_start_matches([' ', '\t']);
        " ".repeat(line.len() - content.len()) + content
    };
    lines.split_inclusive('\n').map(indent).collect()
}
