//! Parses range aggregations, such as `rate({a="b"} | json | unwrap c [5m] offset 1h)`.

use super::lexer::Kind;
use super::{ParseError, Parsed, Parser, expr};
use crate::ast::{Conversion, LogExpr, RangeAggregation, RangeOp, Unwrap};

/// The argument of a range aggregation.
struct Ranged {
    log: LogExpr,
    unwrap: Option<Unwrap>,
    range_ns: i64,
    offset_ns: i64,
}

impl Parser<'_> {
    pub(super) fn range(&mut self, op: RangeOp) -> Parsed<RangeAggregation> {
        self.bump();
        self.expect("(", "(")?;
        let mut param = None;
        if let Kind::Number(text) = *self.peek() {
            self.bump();
            self.expect(",", ",")?;
            param = Some(text);
        } else if !self.is_at("{") && !self.is_at("(") {
            return Err(self.unexpected("NUMBER or { or ("));
        }
        let Ranged { log, unwrap, range_ns, offset_ns } = self.ranged()?;
        self.expect(")", ")")?;
        let grouping = self.grouping()?;
        self.grow(self.height)?;
        let name = op.as_str();
        let param = match (op, param) {
            (RangeOp::Quantile, Some(text)) => Some(expr::float(text)?),
            (RangeOp::Quantile, None) => {
                return Err(ParseError::anywhere(format!("parameter required for operation {name}")));
            }
            (_, Some(text)) => {
                let message = format!("parameter {text} not supported for operation {name}");
                return Err(ParseError::anywhere(message));
            }
            (_, None) => None,
        };
        if grouping.is_some() && !can_group(op) {
            return Err(ParseError::anywhere(format!("grouping not allowed for {name} aggregation")));
        }
        let with = if unwrap.is_some() { "with" } else { "without" };
        if !takes(op, unwrap.is_some()) {
            return Err(ParseError::anywhere(format!("invalid aggregation {name} {with} unwrap")));
        }
        Ok(RangeAggregation { op, param, log, unwrap, range_ns, offset_ns, grouping })
    }

    /// Parses a log expression with its range, which may precede or follow the pipeline. Parentheses may
    /// enclose the entire argument, or the part before the range.
    fn ranged(&mut self) -> Parsed<Ranged> {
        if !self.eat("(") {
            let (log, unwrap) = self.unwrapped()?;
            return self.with_range(log, unwrap, true);
        }
        if self.is_at("(") {
            let inner = self.nested(Self::ranged)?;
            self.expect(")", ")")?;
            return Ok(inner);
        }
        let (log, unwrap) = self.unwrapped()?;
        if self.eat(")") {
            return self.with_range(log, unwrap, false);
        }
        let inner = self.with_range(log, unwrap, true)?;
        self.expect(")", ")")?;
        Ok(inner)
    }

    /// Parses a selector, its pipeline and an optional `unwrap`.
    fn unwrapped(&mut self) -> Parsed<(LogExpr, Option<Unwrap>)> {
        let log = self.log()?;
        let unwrap = self.unwrap()?;
        Ok((log, unwrap))
    }

    /// Parses the range and the offset. If only a selector preceded the range, also parses the pipeline that
    /// follows it.
    fn with_range(
        &mut self,
        mut log: LogExpr,
        mut unwrap: Option<Unwrap>,
        stages_may_follow: bool,
    ) -> Parsed<Ranged> {
        let Kind::Range(range_ns) = *self.peek() else {
            // Loki lists the alternatives only directly after `| unwrap x`, where there are just two.
            let is_bare = unwrap.as_ref().is_some_and(|unwrap| unwrap.filters.is_empty());
            return Err(self.unexpected(if is_bare { "RANGE or |" } else { "" }));
        };
        self.bump();
        let mut offset_ns = 0;
        if self.eat("offset") {
            let Kind::Duration(offset) = *self.peek() else { return Err(self.unexpected("DURATION")) };
            self.bump();
            offset_ns = offset;
        }
        if log.stages.is_empty() && unwrap.is_none() {
            if stages_may_follow {
                log.stages = self.stages()?;
            }
            unwrap = self.unwrap()?;
        }
        Ok(Ranged { log, unwrap, range_ns, offset_ns })
    }

    /// Parses an optional `| unwrap bytes(x) | y="z"`.
    fn unwrap(&mut self) -> Parsed<Option<Unwrap>> {
        if !self.is_at("|") || *self.ahead(1) != Kind::Word("unwrap") {
            return Ok(None);
        }
        self.bump();
        self.bump();
        let conversion = match self.peek() {
            Kind::Function("bytes") => Conversion::Bytes,
            Kind::Function("duration") => Conversion::Duration,
            Kind::Function("duration_seconds") => Conversion::DurationSeconds,
            _ => Conversion::None,
        };
        let label = if conversion == Conversion::None {
            self.name("IDENTIFIER or BYTES_CONV or DURATION_CONV or DURATION_SECONDS_CONV")?
        } else {
            self.bump();
            self.expect("(", "(")?;
            let label = self.name("IDENTIFIER")?;
            self.expect(")", ")")?;
            label
        };
        let mut filters = Vec::new();
        let mut height = self.height;
        while self.eat("|") {
            filters.push(self.label_filter()?);
            height = height.max(self.height);
        }
        self.height = height;
        Ok(Some(Unwrap { label, conversion, filters }))
    }
}

fn can_group(op: RangeOp) -> bool {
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
fn takes(op: RangeOp, unwrapped: bool) -> bool {
    match op {
        RangeOp::Rate | RangeOp::Absent => true,
        RangeOp::Count | RangeOp::Bytes | RangeOp::BytesRate => !unwrapped,
        _ => unwrapped,
    }
}

pub(super) fn range_op(name: &str) -> Option<RangeOp> {
    let all = [
        RangeOp::Count,
        RangeOp::Rate,
        RangeOp::RateCounter,
        RangeOp::Bytes,
        RangeOp::BytesRate,
        RangeOp::Absent,
        RangeOp::Sum,
        RangeOp::Avg,
        RangeOp::Min,
        RangeOp::Max,
        RangeOp::Stddev,
        RangeOp::Stdvar,
        RangeOp::Quantile,
        RangeOp::First,
        RangeOp::Last,
    ];
    all.into_iter().find(|op| op.as_str() == name)
}
