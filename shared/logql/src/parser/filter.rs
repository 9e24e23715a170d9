//! Parses label filters, such as `status >= 500 and (method = "GET" or took > 1s)`.

use tricord_model::MatchOp;

use super::lexer::TokenKind;
use super::{ParseResult, Parser};
use crate::ast::{Comparison, LabelFilter};

/// A filter and the height of its tree.
type FilterWithHeight = (LabelFilter, usize);

type FilterCombinator = fn(Box<LabelFilter>, Box<LabelFilter>) -> LabelFilter;

impl Parser<'_> {
    pub(super) fn parse_label_filter(&mut self) -> ParseResult<LabelFilter> {
        self.nested(|parser| parser.parse_filter_chain(0))
    }

    /// Parses filters joined by operators of at least `level`: 0 for `or`, and 1 for `and`. A comma or a
    /// space is an `and` whose right operand is everything that follows. As in Loki, `a, b or c` means
    /// `a and (b or c)`.
    fn parse_filter_chain(&mut self, mut level: usize) -> ParseResult<LabelFilter> {
        let mut pending: Vec<FilterWithHeight> = Vec::new();
        let mut left = loop {
            let filter = self.parse_filter_operand()?;
            if !self.eat(",") && !self.is_at("(") && !matches!(self.peek(), TokenKind::Ident(_)) {
                break filter;
            }
            pending.push((filter, self.height));
            level = 0;
        };
        loop {
            let (combine, op_level): (FilterCombinator, usize) = match self.peek() {
                TokenKind::Word("or") => (LabelFilter::Or, 0),
                TokenKind::Word("and") => (LabelFilter::And, 1),
                _ => break,
            };
            if op_level < level {
                break;
            }
            self.bump();
            let height = self.height;
            let right = self.parse_filter_chain(op_level + 1)?;
            self.record_height(height.max(self.height))?;
            left = combine(Box::new(left), Box::new(right));
        }
        while let Some((filter, height)) = pending.pop() {
            self.record_height(height.max(self.height))?;
            left = LabelFilter::And(Box::new(filter), Box::new(left));
        }
        Ok(left)
    }

    fn parse_filter_operand(&mut self) -> ParseResult<LabelFilter> {
        if self.eat("(") {
            let inner = self.parse_label_filter()?;
            self.expect(")", "")?;
            return Ok(inner);
        }
        self.height = 1;
        let label = self.expect_identifier("IDENTIFIER or (")?;
        let op = self.peek_match_op();
        let comparison = match self.peek() {
            TokenKind::Word("=" | "==") => Comparison::Equal,
            TokenKind::Word("!=") => Comparison::NotEqual,
            TokenKind::Word(">") => Comparison::Greater,
            TokenKind::Word(">=") => Comparison::GreaterOrEqual,
            TokenKind::Word("<") => Comparison::Less,
            TokenKind::Word("<=") => Comparison::LessOrEqual,
            TokenKind::Word("=~" | "!~") => {
                self.bump();
                let value = self.expect_string("STRING")?;
                return Ok(LabelFilter::Text(self.build_matcher(
                    &label,
                    op.unwrap_or(MatchOp::Regex),
                    &value,
                )?));
            }
            _ => return Err(self.unexpected_token("")),
        };
        self.bump();
        match (self.peek(), op) {
            (TokenKind::Str(value), Some(op)) => {
                let value = value.clone();
                self.bump();
                Ok(LabelFilter::Text(self.build_matcher(&label, op, &value)?))
            }
            (TokenKind::Function("ip"), Some(op)) => {
                let pattern = self.parse_ip()?;
                Ok(LabelFilter::Ip { label, is_equal: op == MatchOp::Equal, pattern })
            }
            (TokenKind::Duration(ns), _) => {
                let ns = *ns;
                self.bump();
                Ok(LabelFilter::Duration(label, comparison, ns))
            }
            (TokenKind::Bytes(size), _) => {
                let size = *size;
                self.bump();
                Ok(LabelFilter::Bytes(label, comparison, size))
            }
            _ => Ok(LabelFilter::Number(label, comparison, self.parse_signed_number("")?)),
        }
    }
}
