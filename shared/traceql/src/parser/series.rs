//! Parses metrics functions and the operations on their series.

use super::lexer::Word;
use super::{Parsed, Parser, expr};
use crate::ast::{Attribute, Compare, Expr, Metric, MetricFunction, Op, Second, Series, Stage};
use crate::value::Value;

/// Maximum number of `by` attributes in a metrics query. Each one multiplies the number of series.
const MAX_GROUPS: usize = 5;
/// Default number of values that `compare()` returns per attribute.
const TOP: usize = 10;
/// Maximum number of values that `compare()` returns per attribute.
const MAX_TOP: usize = 1000;

impl Parser<'_> {
    /// Parses a metrics function if the current token starts one. Takes `stages` as the function's input.
    pub(super) fn metric(&mut self, stages: &mut Vec<Stage>) -> Parsed<Option<Series>> {
        type Make = fn(Attribute) -> MetricFunction;
        let Word::Name(name) = self.word() else { return Ok(None) };
        let simple: Option<Make> = match *name {
            "sum_over_time" => Some(MetricFunction::SumOverTime),
            "avg_over_time" => Some(MetricFunction::AvgOverTime),
            "min_over_time" => Some(MetricFunction::MinOverTime),
            "max_over_time" => Some(MetricFunction::MaxOverTime),
            "histogram_over_time" => Some(MetricFunction::HistogramOverTime),
            "rate" | "count_over_time" | "quantile_over_time" | "compare" => None,
            _ => return Ok(None),
        };
        let name = *name;
        self.bump();
        self.expect("(")?;
        let function = match (simple, name) {
            (Some(make), _) => make(self.attribute()?),
            (None, "rate") => MetricFunction::Rate,
            (None, "count_over_time") => MetricFunction::CountOverTime,
            (None, "compare") => MetricFunction::Compare(self.compare()?),
            (None, _) => {
                let of = self.attribute()?;
                MetricFunction::QuantileOverTime(of, self.quantiles()?)
            }
        };
        self.expect(")")?;
        let spans = std::mem::take(stages);
        let by = match function {
            MetricFunction::Compare(_) => Vec::new(),
            _ => self.groups()?,
        };
        Ok(Some(Series::Of(Box::new(Metric { spans, function, by }))))
    }

    /// Parses a quantile list such as `, 0.5, 0.9` and removes duplicates.
    fn quantiles(&mut self) -> Parsed<Vec<f64>> {
        let mut quantiles = Vec::new();
        loop {
            self.expect(",")?;
            let Some(quantile) = self.number() else { return Err(self.unexpected("a number from 0 to 1")) };
            if !(0.0..=1.0).contains(&quantile) {
                return Err(self.wrong(format!("a quantile lies between 0 and 1, not at {quantile}")));
            }
            self.count()?;
            if !quantiles.contains(&quantile) {
                quantiles.push(quantile);
            }
            if !matches!(self.word(), Word::Sign(",")) {
                return Ok(quantiles);
            }
        }
    }

    /// Parses an optional `by(a, b)` clause.
    fn groups(&mut self) -> Parsed<Vec<Attribute>> {
        if !self.takes_name("by") {
            return Ok(Vec::new());
        }
        self.expect("(")?;
        let start = self.at;
        let groups = self.attributes()?;
        if groups.len() > MAX_GROUPS {
            return Err(self.wrong_from(start, format!("by takes at most {MAX_GROUPS} attributes here")));
        }
        self.expect(")")?;
        Ok(groups)
    }

    /// Parses the arguments of `compare({ status = error }, 10, start, end)`.
    fn compare(&mut self) -> Parsed<Compare> {
        self.expect("{")?;
        let selection: Expr = self.filter()?;
        let mut numbers = Vec::new();
        let start = self.at;
        while self.takes(",") {
            match self.word() {
                Word::Value(Value::Int(number)) => numbers.push(*number),
                _ => return Err(self.unexpected("a whole number")),
            }
            self.bump();
            self.count()?;
        }
        let top = numbers.first().map_or(Ok(TOP), |top| usize::try_from(*top));
        let top = top.ok().filter(|top| (1..=MAX_TOP).contains(top));
        match (top, &numbers[..]) {
            (None, _) => {
                Err(self
                    .wrong_from(start, format!("compare() returns 1 to {MAX_TOP} values of each attribute")))
            }
            (Some(top), [] | [_]) => Ok(Compare { selection, top, range: None }),
            (Some(top), [_, from, to]) if from < to => {
                Ok(Compare { selection, top, range: Some((*from, *to)) })
            }
            (Some(top), [_, 0, 0]) => Ok(Compare { selection, top, range: None }),
            _ => {
                let message =
                    "behind the number of values, compare() takes a start and a later end in nanoseconds";
                Err(self.wrong_from(start, message.to_owned()))
            }
        }
    }

    /// Parses any `topk`, `bottomk` and comparison stages that follow `series`.
    pub(super) fn seconds(&mut self, mut series: Series) -> Parsed<Series> {
        loop {
            let start = self.at;
            let second = if self.takes("|") {
                let top = match self.word() {
                    Word::Name("topk") => true,
                    Word::Name("bottomk") => false,
                    _ => return Err(self.unexpected("`topk` or `bottomk`")),
                };
                self.bump();
                self.expect("(")?;
                let count = match self.word() {
                    Word::Value(Value::Int(count)) => usize::try_from(*count).ok().filter(|count| *count > 0),
                    _ => None,
                };
                let Some(count) = count else { return Err(self.unexpected("a whole number above 0")) };
                self.bump();
                self.expect(")")?;
                if top { Second::TopK(count) } else { Second::BottomK(count) }
            } else if matches!(self.word(), Word::Sign(sign) if expr::operator(sign).is_some_and(|(op, _)| op.is_comparison()))
            {
                let op = self.comparison()?;
                Second::Filter(
                    op,
                    match self.literal()? {
                        // Metrics report durations in seconds.
                        Value::Duration(nanos) => nanos as f64 / 1e9,
                        value => value.number().unwrap_or(f64::NAN),
                    },
                )
            } else {
                return Ok(series);
            };
            if has_comparison(&series) {
                return Err(self.wrong_from(start, "nothing can follow compare()".to_owned()));
            }
            self.count()?;
            series = Series::Second(Box::new(series), second);
        }
    }

    /// If the next token is an arithmetic operator with a precedence of at least `min_precedence`, parses it
    /// and its right operand. Returns the expression and whether an operator was consumed.
    pub(super) fn joined_series(&mut self, left: Series, least: u8) -> Parsed<(Series, bool)> {
        let Word::Sign(sign) = self.word() else { return Ok((left, false)) };
        let found = expr::operator(sign)
            .filter(|(op, _)| matches!(op, Op::Add | Op::Subtract | Op::Multiply | Op::Divide));
        let Some((op, power)) = found.filter(|(_, power)| *power >= least) else { return Ok((left, false)) };
        self.count()?;
        let start = self.at;
        self.bump();
        let super::Node::Series(right) = self.joined(power + 1)? else {
            return Err(self.wrong_from(start, format!("`{op}` takes series on both sides")));
        };
        if has_comparison(&left) || has_comparison(&right) {
            return Err(self.wrong_from(start, "compare() cannot be computed with".to_owned()));
        }
        Ok((Series::Binary(op, Box::new(left), Box::new(right)), true))
    }

    /// Consumes the current token if it is a number.
    pub(super) fn number(&mut self) -> Option<f64> {
        let Word::Value(value @ (Value::Int(_) | Value::Float(_))) = self.word() else { return None };
        let number = value.number();
        self.bump();
        number
    }
}

fn has_comparison(series: &Series) -> bool {
    matches!(series, Series::Of(metric) if matches!(metric.function, MetricFunction::Compare(_)))
}
