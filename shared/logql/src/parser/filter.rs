//! Parses label filters, such as `status >= 500 and (method = "GET" or took > 1s)`.

use tricord_model::MatchOp;

use super::lexer::Kind;
use super::{Parsed, Parser};
use crate::ast::{Comparison, LabelFilter};

/// A filter and the height of its tree.
type Tall = (LabelFilter, usize);

type Join = fn(Box<LabelFilter>, Box<LabelFilter>) -> LabelFilter;

impl Parser<'_> {
    pub(super) fn label_filter(&mut self) -> Parsed<LabelFilter> {
        self.nested(|parser| parser.joined(0))
    }

    /// Parses filters joined by operators of at least `level`: 0 for `or`, and 1 for `and`. A comma or a
    /// space is an `and` whose right operand is everything that follows. As in Loki, `a, b or c` means
    /// `a and (b or c)`.
    fn joined(&mut self, mut level: usize) -> Parsed<LabelFilter> {
        let mut before: Vec<Tall> = Vec::new();
        let mut left = loop {
            let filter = self.single()?;
            if !self.eat(",") && !self.is_at("(") && !matches!(self.peek(), Kind::Ident(_)) {
                break filter;
            }
            before.push((filter, self.height));
            level = 0;
        };
        loop {
            let (join, found): (Join, usize) = match self.peek() {
                Kind::Word("or") => (LabelFilter::Or, 0),
                Kind::Word("and") => (LabelFilter::And, 1),
                _ => break,
            };
            if found < level {
                break;
            }
            self.bump();
            let height = self.height;
            let right = self.joined(found + 1)?;
            self.grow(height.max(self.height))?;
            left = join(Box::new(left), Box::new(right));
        }
        while let Some((filter, height)) = before.pop() {
            self.grow(height.max(self.height))?;
            left = LabelFilter::And(Box::new(filter), Box::new(left));
        }
        Ok(left)
    }

    fn single(&mut self) -> Parsed<LabelFilter> {
        if self.eat("(") {
            let inner = self.label_filter()?;
            self.expect(")", "")?;
            return Ok(inner);
        }
        self.height = 1;
        let label = self.name("IDENTIFIER or (")?;
        let op = self.match_op();
        let comparison = match self.peek() {
            Kind::Word("=" | "==") => Comparison::Equal,
            Kind::Word("!=") => Comparison::NotEqual,
            Kind::Word(">") => Comparison::Greater,
            Kind::Word(">=") => Comparison::GreaterOrEqual,
            Kind::Word("<") => Comparison::Less,
            Kind::Word("<=") => Comparison::LessOrEqual,
            Kind::Word("=~" | "!~") => {
                self.bump();
                let value = self.string("STRING")?;
                return Ok(LabelFilter::Text(self.matcher(&label, op.unwrap_or(MatchOp::Regex), &value)?));
            }
            _ => return Err(self.unexpected("")),
        };
        self.bump();
        match (self.peek(), op) {
            (Kind::Str(value), Some(op)) => {
                let value = value.clone();
                self.bump();
                Ok(LabelFilter::Text(self.matcher(&label, op, &value)?))
            }
            (Kind::Function("ip"), Some(op)) => {
                let pattern = self.ip()?;
                Ok(LabelFilter::Ip { label, is_equal: op == MatchOp::Equal, pattern })
            }
            (Kind::Duration(ns), _) => {
                let ns = *ns;
                self.bump();
                Ok(LabelFilter::Duration(label, comparison, ns))
            }
            (Kind::Bytes(size), _) => {
                let size = *size;
                self.bump();
                Ok(LabelFilter::Bytes(label, comparison, size))
            }
            _ => Ok(LabelFilter::Number(label, comparison, self.signed("")?)),
        }
    }
}
