//! Parses vector selectors: a metric name and label matchers.

use super::{MAX_REGEX_MATCHERS, ParseResult, Parser, error, join_positions};
use crate::ast::{BinaryOp, Expr, ExprKind, Pos, VectorSelector};
use crate::lexer::TokenKind;
use tricord_model::{METRIC_NAME, MatchOp, Matcher};

impl Parser<'_> {
    /// Parses `name`, `{…}` or `name{…}`.
    pub(super) fn parse_vector_selector(&mut self) -> ParseResult<Expr> {
        self.height = 1;
        let mut selector = VectorSelector::default();
        let mut pos = self.token().pos;
        if error::is_metric_name(self.peek()) {
            let token = self.bump();
            selector.name = self.text(token.pos).to_owned();
        } else if self.peek() != TokenKind::LeftBrace {
            return Err(self.unexpected_in_context());
        }
        if self.peek() == TokenKind::LeftBrace {
            let close = self.parse_label_matchers(&mut selector.matchers)?;
            pos = join_positions(pos, close);
        }
        if !selector.name.is_empty() {
            selector.matchers.push(Matcher::equal(METRIC_NAME, &selector.name));
        }
        Ok(Expr { pos, kind: ExprKind::VectorSelector(selector) })
    }

    fn parse_label_matchers(&mut self, matchers: &mut Vec<Matcher>) -> ParseResult<Pos> {
        self.bump();
        loop {
            if self.peek() == TokenKind::RightBrace {
                return Ok(self.bump().pos);
            }
            matchers.push(self.parse_label_matcher()?);
            if self.eat(TokenKind::Comma).is_none() && self.peek() != TokenKind::RightBrace {
                return Err(self.unexpected_token("label matching", "\",\" or \"}\""));
            }
        }
    }

    fn parse_label_matcher(&mut self) -> ParseResult<Matcher> {
        let quoted = match self.peek() {
            TokenKind::Identifier => false,
            TokenKind::String => true,
            _ => return Err(self.unexpected_token("label matching", "identifier or \"}\"")),
        };
        let label = self.bump();
        let name = if quoted { self.unquote(label) } else { self.text(label.pos).to_owned() };
        let op = match self.peek() {
            TokenKind::Eql => MatchOp::Equal,
            TokenKind::Op(BinaryOp::Neq) => MatchOp::NotEqual,
            TokenKind::EqlRegex => MatchOp::Regex,
            TokenKind::NeqRegex => MatchOp::NotRegex,
            _ if quoted => return Ok(Matcher::equal(METRIC_NAME, &name)),
            _ => return Err(self.unexpected_token("label matching", "label matching operator")),
        };
        self.bump();
        if self.peek() != TokenKind::String {
            return Err(self.unexpected_token("label matching", "string"));
        }
        let value_token = self.bump();
        let value = self.unquote(value_token);
        let pos = join_positions(label.pos, value_token.pos);
        if matches!(op, MatchOp::Regex | MatchOp::NotRegex) {
            self.regex_count += 1;
            if self.regex_count > MAX_REGEX_MATCHERS {
                let message = format!("more than {MAX_REGEX_MATCHERS} regular expressions in one query");
                return Err(self.error(pos, message));
            }
        }
        Matcher::new(&name, op, &value).map_err(|error| self.error(pos, error.to_string()))
    }
}
