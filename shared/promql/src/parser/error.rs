//! Parse errors, token descriptions for their messages, and the tokens that are valid as names.

use std::fmt;

use tricord_model::text::quote;

use crate::ast::{BinaryOp, Pos};
use crate::lexer::{Keyword, TokenKind};

/// An invalid query. Displayed as `line:column: parse error: message`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The byte range of the error in the query.
    pub pos: Pos,
    /// The error message, worded as in Prometheus.
    pub message: String,
    /// The 1-based line and column where the error starts. The column counts bytes. `None` if the query is
    /// empty.
    pub place: Option<(u32, u32)>,
    /// Whether Prometheus only detects this error during evaluation. Such an error is displayed without a
    /// position.
    pub in_evaluation: bool,
}

impl ParseError {
    pub(crate) fn new(input: &str, pos: Pos, message: String) -> Self {
        let prefix = input.as_bytes().get(..pos.start as usize).unwrap_or(input.as_bytes());
        let line = prefix.iter().filter(|b| **b == b'\n').count() + 1;
        let column = prefix.iter().rev().take_while(|b| **b != b'\n').count() + 1;
        let line_and_column = (!input.is_empty()).then_some((line as u32, column as u32));
        Self { pos, message, place: line_and_column, in_evaluation: false }
    }

    /// Marks the error as one that Prometheus reports during evaluation.
    pub(crate) fn into_evaluation_error(self) -> Self {
        Self { in_evaluation: true, ..self }
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.place {
            _ if self.in_evaluation => f.write_str(&self.message),
            Some((line, column)) => write!(f, "{line}:{column}: parse error: {}", self.message),
            None => write!(f, "unknown position: parse error: {}", self.message),
        }
    }
}

impl std::error::Error for ParseError {}

/// Describes a token for an error message.
pub(super) fn describe_token(kind: TokenKind, text: &str) -> String {
    match kind {
        TokenKind::Eof => "end of input".to_owned(),
        TokenKind::Error => "error".to_owned(),
        TokenKind::Identifier => format!("identifier {}", quote(text)),
        TokenKind::MetricIdentifier => format!("metric identifier {}", quote(text)),
        TokenKind::String => format!("string {}", quote_truncated(text)),
        TokenKind::Number => format!("number {}", quote_truncated(text)),
        TokenKind::Duration => format!("duration {}", quote_truncated(text)),
        TokenKind::Keyword(_) => format!("<{text}>"),
        TokenKind::Op(_) | TokenKind::At | TokenKind::EqlRegex | TokenKind::NeqRegex => {
            format!("<op:{text}>")
        }
        TokenKind::Aggregate(_) => format!("<aggr:{text}>"),
        _ => quote_truncated(text),
    }
}

fn quote_truncated(text: &str) -> String {
    if text.len() > 10 {
        let start: String = text.chars().take(10).collect();
        format!("{}...", quote(&start))
    } else {
        quote(text)
    }
}

/// Returns whether a token is valid as a metric name.
pub(super) fn is_metric_name(kind: TokenKind) -> bool {
    use crate::lexer::Keyword as K;
    match kind {
        TokenKind::Identifier
        | TokenKind::MetricIdentifier
        | TokenKind::Start
        | TokenKind::End
        | TokenKind::Step
        | TokenKind::Range
        | TokenKind::Aggregate(_) => true,
        TokenKind::Op(op) => op.is_set(),
        TokenKind::Keyword(keyword) => {
            matches!(keyword, K::By | K::Without | K::Offset | K::Anchored | K::Smoothed)
        }
        _ => false,
    }
}

/// Returns whether a token is valid as a name in a label list. As in Prometheus, that includes every keyword
/// except `without`.
pub(super) fn is_label_name(kind: TokenKind) -> bool {
    let is_word = matches!(kind, TokenKind::Keyword(_) | TokenKind::Op(BinaryOp::Atan2));
    (is_metric_name(kind) || is_word) && kind != TokenKind::Keyword(Keyword::Without)
}
