//! Parses range aggregations, such as `rate({a="b"} | json | unwrap c [5m] offset 1h)`.

use super::lexer::TokenKind;
use super::{ParseError, ParseResult, Parser, expr};
use crate::ast::{Conversion, LogExpr, RangeAggregation, RangeOp, Unwrap};

/// The argument of a range aggregation.
struct RangeArgument {
    log: LogExpr,
    unwrap: Option<Unwrap>,
    range_ns: i64,
    offset_ns: i64,
}

impl Parser<'_> {
    pub(super) fn parse_range_aggregation(&mut self, op: RangeOp) -> ParseResult<RangeAggregation> {
        self.bump();
        self.expect("(", "(")?;
        let mut param = None;
        if let TokenKind::Number(text) = *self.peek() {
            self.bump();
            self.expect(",", ",")?;
            param = Some(text);
        } else if !self.is_at("{") && !self.is_at("(") {
            return Err(self.unexpected_token("NUMBER or { or ("));
        }
        let RangeArgument { log, unwrap, range_ns, offset_ns } = self.parse_range_argument()?;
        self.expect(")", ")")?;
        let grouping = self.parse_grouping()?;
        self.record_height(self.height)?;
        let name = op.as_str();
        let param = match (op, param) {
            (RangeOp::Quantile, Some(text)) => Some(expr::parse_float_literal(text)?),
            (RangeOp::Quantile, None) => {
                return Err(ParseError::without_position(format!("parameter required for operation {name}")));
            }
            (_, Some(text)) => {
                let message = format!("parameter {text} not supported for operation {name}");
                return Err(ParseError::without_position(message));
            }
            (_, None) => None,
        };
        if grouping.is_some() && !supports_grouping(op) {
            return Err(ParseError::without_position(format!("grouping not allowed for {name} aggregation")));
        }
        let with = if unwrap.is_some() { "with" } else { "without" };
        if !is_valid_unwrap_usage(op, unwrap.is_some()) {
            return Err(ParseError::without_position(format!("invalid aggregation {name} {with} unwrap")));
        }
        Ok(RangeAggregation { op, param, log, unwrap, range_ns, offset_ns, grouping })
    }

    /// Parses a log expression with its range, which may precede or follow the pipeline. Parentheses may
    /// enclose the entire argument, or the part before the range.
    fn parse_range_argument(&mut self) -> ParseResult<RangeArgument> {
        if !self.eat("(") {
            let (log, unwrap) = self.parse_log_and_unwrap()?;
            return self.parse_range_suffix(log, unwrap, true);
        }
        if self.is_at("(") {
            let inner = self.nested(Self::parse_range_argument)?;
            self.expect(")", ")")?;
            return Ok(inner);
        }
        let (log, unwrap) = self.parse_log_and_unwrap()?;
        if self.eat(")") {
            return self.parse_range_suffix(log, unwrap, false);
        }
        let inner = self.parse_range_suffix(log, unwrap, true)?;
        self.expect(")", ")")?;
        Ok(inner)
    }

    /// Parses a selector, its pipeline and an optional `unwrap`.
    fn parse_log_and_unwrap(&mut self) -> ParseResult<(LogExpr, Option<Unwrap>)> {
        let log = self.parse_log_expr()?;
        let unwrap = self.parse_unwrap()?;
        Ok((log, unwrap))
    }

    /// Parses the range and the offset. If only a selector preceded the range, also parses the pipeline that
    /// follows it.
    fn parse_range_suffix(
        &mut self,
        mut log: LogExpr,
        mut unwrap: Option<Unwrap>,
        stages_may_follow: bool,
    ) -> ParseResult<RangeArgument> {
        let TokenKind::Range(range_ns) = *self.peek() else {
            // Loki's error message lists the expected tokens only directly after `| unwrap x`, where just two
            // tokens are possible.
            let is_bare = unwrap.as_ref().is_some_and(|unwrap| unwrap.filters.is_empty());
            return Err(self.unexpected_token(if is_bare { "RANGE or |" } else { "" }));
        };
        self.bump();
        let mut offset_ns = 0;
        if self.eat("offset") {
            let TokenKind::Duration(offset) = *self.peek() else {
                return Err(self.unexpected_token("DURATION"));
            };
            self.bump();
            offset_ns = offset;
        }
        if log.stages.is_empty() && unwrap.is_none() {
            if stages_may_follow {
                log.stages = self.parse_stages()?;
            }
            unwrap = self.parse_unwrap()?;
        }
        Ok(RangeArgument { log, unwrap, range_ns, offset_ns })
    }

    /// Parses an optional `| unwrap bytes(x) | y="z"`.
    fn parse_unwrap(&mut self) -> ParseResult<Option<Unwrap>> {
        if !self.is_at("|") || *self.lookahead(1) != TokenKind::Word("unwrap") {
            return Ok(None);
        }
        self.bump();
        self.bump();
        let conversion = match self.peek() {
            TokenKind::Function("bytes") => Conversion::Bytes,
            TokenKind::Function("duration") => Conversion::Duration,
            TokenKind::Function("duration_seconds") => Conversion::DurationSeconds,
            _ => Conversion::None,
        };
        let label = if conversion == Conversion::None {
            self.expect_identifier("IDENTIFIER or BYTES_CONV or DURATION_CONV or DURATION_SECONDS_CONV")?
        } else {
            self.bump();
            self.expect("(", "(")?;
            let label = self.expect_identifier("IDENTIFIER")?;
            self.expect(")", ")")?;
            label
        };
        let mut filters = Vec::new();
        let mut height = self.height;
        while self.eat("|") {
            filters.push(self.parse_label_filter()?);
            height = height.max(self.height);
        }
        self.height = height;
        Ok(Some(Unwrap { label, conversion, filters }))
    }
}

fn supports_grouping(op: RangeOp) -> bool {
    matches!(
        op,
        RangeOp::Avg
            | RangeOp::Min
            | RangeOp::Max
            | RangeOp::Stddev
            | RangeOp::Stdvar
            | RangeOp::Quantile
            | RangeOp::First
            | RangeOp::Last
    )
}

/// Returns whether `op` is valid with `unwrap` (if `has_unwrap` is set) or without it.
fn is_valid_unwrap_usage(op: RangeOp, has_unwrap: bool) -> bool {
    match op {
        RangeOp::Rate | RangeOp::Absent => true,
        RangeOp::Count | RangeOp::Bytes | RangeOp::BytesRate => !has_unwrap,
        _ => has_unwrap,
    }
}
