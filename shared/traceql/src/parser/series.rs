//! Parses metrics functions and the operations on their series.

use super::lexer::TokenKind;
use super::{ParseResult, QueryParser, expr};
use crate::ast::{Attribute, Compare, Expr, Metric, MetricFunction, Op, SecondStage, Series, Stage};
use crate::value::Value;

/// Maximum number of `by` attributes in a metrics query. Each one multiplies the number of series.
const MAX_GROUP_BY_ATTRIBUTES: usize = 5;
/// Default number of values that `compare()` returns per attribute.
const DEFAULT_COMPARE_VALUES: usize = 10;
/// Maximum number of values that `compare()` returns per attribute.
const MAX_COMPARE_VALUES: usize = 1000;

impl QueryParser<'_> {
    /// Parses a metrics function if the current token starts one. Takes `stages` as the function's input.
    pub(super) fn parse_metric(&mut self, stages: &mut Vec<Stage>) -> ParseResult<Option<Series>> {
        type FunctionConstructor = fn(Attribute) -> MetricFunction;
        let TokenKind::Name(name) = self.peek() else { return Ok(None) };
        let constructor: Option<FunctionConstructor> = match *name {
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
        let function = match (constructor, name) {
            (Some(construct), _) => construct(self.parse_attribute()?),
            (None, "rate") => MetricFunction::Rate,
            (None, "count_over_time") => MetricFunction::CountOverTime,
            (None, "compare") => MetricFunction::Compare(self.parse_compare_args()?),
            (None, _) => {
                let attribute = self.parse_attribute()?;
                MetricFunction::QuantileOverTime(attribute, self.parse_quantiles()?)
            }
        };
        self.expect(")")?;
        let spans = std::mem::take(stages);
        let by = match function {
            MetricFunction::Compare(_) => Vec::new(),
            _ => self.parse_group_by()?,
        };
        Ok(Some(Series::Of(Box::new(Metric { spans, function, by }))))
    }

    /// Parses a quantile list such as `, 0.5, 0.9` and removes duplicates.
    fn parse_quantiles(&mut self) -> ParseResult<Vec<f64>> {
        let mut quantiles = Vec::new();
        loop {
            self.expect(",")?;
            let Some(quantile) = self.eat_number() else {
                return Err(self.unexpected("a number from 0 to 1"));
            };
            if !(0.0..=1.0).contains(&quantile) {
                return Err(self.error(format!("quantile must be between 0 and 1, got {quantile}")));
            }
            self.count_operator()?;
            if !quantiles.contains(&quantile) {
                quantiles.push(quantile);
            }
            if !matches!(self.peek(), TokenKind::Symbol(",")) {
                return Ok(quantiles);
            }
        }
    }

    /// Parses an optional `by(a, b)` clause.
    fn parse_group_by(&mut self) -> ParseResult<Vec<Attribute>> {
        if !self.eat_name("by") {
            return Ok(Vec::new());
        }
        self.expect("(")?;
        let start = self.position;
        let groups = self.parse_attribute_list()?;
        if groups.len() > MAX_GROUP_BY_ATTRIBUTES {
            return Err(self.error_at(
                start,
                format!("by() accepts at most {MAX_GROUP_BY_ATTRIBUTES} attributes in a metrics query"),
            ));
        }
        self.expect(")")?;
        Ok(groups)
    }

    /// Parses the arguments of `compare({ status = error }, 10, start, end)`.
    fn parse_compare_args(&mut self) -> ParseResult<Compare> {
        self.expect("{")?;
        let selection: Expr = self.parse_filter()?;
        let mut numbers = Vec::new();
        let start = self.position;
        while self.eat(",") {
            match self.peek() {
                TokenKind::Value(Value::Int(number)) => numbers.push(*number),
                _ => return Err(self.unexpected("an integer")),
            }
            self.bump();
            self.count_operator()?;
        }
        let top = numbers.first().map_or(Ok(DEFAULT_COMPARE_VALUES), |top| usize::try_from(*top));
        let top = top.ok().filter(|top| (1..=MAX_COMPARE_VALUES).contains(top));
        match (top, &numbers[..]) {
            (None, _) => Err(self.error_at(
                start,
                format!("the number of values in compare() must be from 1 to {MAX_COMPARE_VALUES}"),
            )),
            (Some(top), [] | [_]) => Ok(Compare { selection, top, range: None }),
            (Some(top), [_, from, to]) if from < to => {
                Ok(Compare { selection, top, range: Some((*from, *to)) })
            }
            (Some(top), [_, 0, 0]) => Ok(Compare { selection, top, range: None }),
            _ => {
                let message =
                    "the time range of compare() must be a start and a later end in Unix nanoseconds";
                Err(self.error_at(start, message.to_owned()))
            }
        }
    }

    /// Parses any `topk`, `bottomk` and comparison stages that follow `series`.
    pub(super) fn parse_second_stages(&mut self, mut series: Series) -> ParseResult<Series> {
        loop {
            let start = self.position;
            let stage = if self.eat("|") {
                let is_topk = match self.peek() {
                    TokenKind::Name("topk") => true,
                    TokenKind::Name("bottomk") => false,
                    _ => return Err(self.unexpected("`topk` or `bottomk`")),
                };
                self.bump();
                self.expect("(")?;
                let count = match self.peek() {
                    TokenKind::Value(Value::Int(count)) => {
                        usize::try_from(*count).ok().filter(|count| *count > 0)
                    }
                    _ => None,
                };
                let Some(count) = count else { return Err(self.unexpected("a positive integer")) };
                self.bump();
                self.expect(")")?;
                if is_topk { SecondStage::TopK(count) } else { SecondStage::BottomK(count) }
            } else if matches!(self.peek(), TokenKind::Symbol(symbol) if expr::binary_operator(symbol).is_some_and(|(op, _)| op.is_comparison()))
            {
                let op = self.parse_comparison()?;
                SecondStage::Filter(
                    op,
                    match self.parse_literal()? {
                        // Metrics report durations in seconds.
                        Value::Duration(nanos) => nanos as f64 / 1e9,
                        value => value.number().unwrap_or(f64::NAN),
                    },
                )
            } else {
                return Ok(series);
            };
            if is_compare(&series) {
                return Err(self.error_at(start, "compare() must be the last stage of a query".to_owned()));
            }
            self.count_operator()?;
            series = Series::Second(Box::new(series), stage);
        }
    }

    /// If the next token is an arithmetic operator with a precedence of at least `min_precedence`, parses it
    /// and its right operand. Returns the expression and whether an operator was consumed.
    pub(super) fn parse_series_operator(
        &mut self,
        left: Series,
        min_precedence: u8,
    ) -> ParseResult<(Series, bool)> {
        let TokenKind::Symbol(symbol) = self.peek() else { return Ok((left, false)) };
        let found = expr::binary_operator(symbol)
            .filter(|(op, _)| matches!(op, Op::Add | Op::Subtract | Op::Multiply | Op::Divide));
        let Some((op, precedence)) = found.filter(|(_, precedence)| *precedence >= min_precedence) else {
            return Ok((left, false));
        };
        self.count_operator()?;
        let start = self.position;
        self.bump();
        let super::ParsedOperand::Series(right) = self.parse_binary(precedence + 1)? else {
            return Err(self
                .error_at(start, format!("`{op}` requires a metrics expression or a number on both sides")));
        };
        if is_compare(&left) || is_compare(&right) {
            return Err(self.error_at(start, "compare() cannot be used in arithmetic".to_owned()));
        }
        Ok((Series::Binary(op, Box::new(left), Box::new(right)), true))
    }

    /// Consumes the current token if it is a number.
    pub(super) fn eat_number(&mut self) -> Option<f64> {
        let TokenKind::Value(value @ (Value::Int(_) | Value::Float(_))) = self.peek() else { return None };
        let number = value.number();
        self.bump();
        number
    }
}

fn is_compare(series: &Series) -> bool {
    matches!(series, Series::Of(metric) if matches!(metric.function, MetricFunction::Compare(_)))
}
