//! Formats syntax trees as TraceQL that parses back to the same tree.

use std::fmt::{self, Display, Formatter};

use tricord_model::text::write_joined;

use crate::ast::{
    Aggregate, Attribute, Body, Expr, Function, Metric, MetricFunction, Op, PARENT_PREFIX, Query, Relation,
    Scope, SecondStage, Series, Spans, SpansOp, Stage, StructuralResult, is_name_terminator,
};
use crate::value::write_quoted;

impl Display for Query {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.body {
            Body::Spans(stages) => write_joined(f, stages, " | ")?,
            Body::Series(series) => series.fmt(f)?,
        }
        if self.hints.is_empty() {
            return Ok(());
        }
        let hints: Vec<String> = self.hints.iter().map(|(name, value)| format!("{name}={value}")).collect();
        write!(f, " with({})", hints.join(", "))
    }
}

impl Display for Stage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Spans(spans) => spans.fmt(f),
            Self::Aggregate(aggregate) => aggregate.fmt(f),
            Self::Group(operand) => write!(f, "by({operand})"),
            Self::Coalesce => f.write_str("coalesce()"),
            Self::Select(attributes) => {
                f.write_str("select(")?;
                write_joined(f, attributes, ", ")?;
                f.write_str(")")
            }
        }
    }
}

impl Display for Spans {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let write_operand = |spans: &Self, f: &mut Formatter<'_>| match spans {
            Self::Binary(..) => write!(f, "({spans})"),
            _ => spans.fmt(f),
        };
        match self {
            Self::Filter(expr) => write!(f, "{{ {expr} }}"),
            Self::Pipeline(stages) => {
                f.write_str("(")?;
                write_joined(f, stages, " | ")?;
                f.write_str(")")
            }
            Self::Binary(op, left, right) => {
                write_operand(left, f)?;
                write!(f, " {op} ")?;
                write_operand(right, f)
            }
        }
    }
}

impl Display for SpansOp {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (relation, result_kind) = match self {
            Self::And => return f.write_str("&&"),
            Self::Or => return f.write_str("||"),
            Self::Structure(relation, result_kind) => (relation, result_kind),
        };
        f.write_str(match result_kind {
            StructuralResult::Right => "",
            StructuralResult::Not => "!",
            StructuralResult::Both => "&",
        })?;
        f.write_str(match relation {
            Relation::Child => ">",
            Relation::Descendant => ">>",
            Relation::Parent => "<",
            Relation::Ancestor => "<<",
            Relation::Sibling => "~",
        })
    }
}

impl Aggregate {
    /// Returns the function with its argument, such as `avg(duration)`. Responses use this as the attribute
    /// name.
    #[must_use]
    pub fn name(&self) -> String {
        let function = match self.function {
            Function::Count => "count",
            Function::Avg => "avg",
            Function::Min => "min",
            Function::Max => "max",
            Function::Sum => "sum",
        };
        match &self.of {
            Some(operand) => format!("{function}({operand})"),
            None => format!("{function}()"),
        }
    }
}

impl Display for Aggregate {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name(), self.op, self.with)
    }
}

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let write_operand = |expr: &Self, f: &mut Formatter<'_>| match expr {
            Self::Binary(..) | Self::Exists(..) => write!(f, "({expr})"),
            _ => expr.fmt(f),
        };
        match self {
            Self::Value(value) => value.fmt(f),
            Self::Attribute(attribute) => attribute.fmt(f),
            Self::Not(operand) => {
                f.write_str("!")?;
                write_operand(operand, f)
            }
            Self::Minus(operand) => {
                f.write_str("-")?;
                write_operand(operand, f)
            }
            Self::Exists(operand, exists) => {
                write_operand(operand, f)?;
                f.write_str(if *exists { " != nil" } else { " = nil" })
            }
            Self::OfOne(scope, operand) => {
                write!(f, "some({}, {operand})", scope.prefix().trim_end_matches('.'))
            }
            Self::Binary(op, left, right) => {
                match &**left {
                    // Omit the parentheses in a chain of `&&` or `||`, because a long chain would exceed the
                    // parser's nesting limit.
                    Self::Binary(left_op, ..) if left_op == op && matches!(op, Op::And | Op::Or) => {
                        left.fmt(f)?
                    }
                    _ => write_operand(left, f)?,
                }
                write!(f, " {op} ")?;
                write_operand(right, f)
            }
        }
    }
}

impl Display for Attribute {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (scope, name) = match self {
            Self::Intrinsic(field) => return f.write_str(field.name()),
            Self::Named(scope, name) => (scope, name),
            Self::Tag(tag) => return write!(f, "tag({}{})", tag.scope.prefix(), tag.key),
            Self::OfParent(attribute) => {
                let has_scope_prefix =
                    |name: &str| ["span.", "resource."].iter().any(|prefix| name.starts_with(prefix));
                return match &**attribute {
                    Self::Named(Scope::Any, name) if has_scope_prefix(name) => {
                        f.write_str(PARENT_PREFIX)?;
                        write_quoted(name, f)
                    }
                    // An unscoped attribute already prints with a leading dot.
                    Self::Named(Scope::Any, _) => write!(f, "parent{attribute}"),
                    attribute => write!(f, "{PARENT_PREFIX}{attribute}"),
                };
            }
        };
        f.write_str(scope.prefix())?;
        let is_unquoted_char = |c: char| !is_name_terminator(c) && c != '"' && !c.is_control();
        // A dot followed by a digit would be parsed as a number.
        let is_number = *scope == Scope::Any && name.starts_with(|c: char| c.is_ascii_digit());
        if name.chars().all(is_unquoted_char) && !is_number {
            f.write_str(name)
        } else {
            write_quoted(name, f)
        }
    }
}

impl Display for Series {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Of(metric) => metric.fmt(f),
            Self::Number(number) => write!(f, "{number:?}"),
            Self::Second(operand, stage) => write!(f, "{operand} {stage}"),
            Self::Binary(op, left, right) => {
                let format_operand = |series: &Self| match series {
                    Self::Number(_) => series.to_string(),
                    _ => format!("({series})"),
                };
                write!(f, "{} {op} {}", format_operand(left), format_operand(right))
            }
        }
    }
}

impl Display for SecondStage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::TopK(count) => write!(f, "| topk({count})"),
            Self::BottomK(count) => write!(f, "| bottomk({count})"),
            Self::Filter(op, threshold) => write!(f, "{op} {threshold:?}"),
        }
    }
}

impl Display for Metric {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_joined(f, &self.spans, " | ")?;
        write!(f, " | {}", self.function)?;
        if self.by.is_empty() {
            return Ok(());
        }
        f.write_str(" by(")?;
        write_joined(f, &self.by, ", ")?;
        f.write_str(")")
    }
}

impl MetricFunction {
    /// Returns the function name as written in TraceQL.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Rate => "rate",
            Self::CountOverTime => "count_over_time",
            Self::SumOverTime(_) => "sum_over_time",
            Self::AvgOverTime(_) => "avg_over_time",
            Self::MinOverTime(_) => "min_over_time",
            Self::MaxOverTime(_) => "max_over_time",
            Self::QuantileOverTime(..) => "quantile_over_time",
            Self::HistogramOverTime(_) => "histogram_over_time",
            Self::Compare(_) => "compare",
        }
    }
}

impl Display for MetricFunction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}(", self.name())?;
        match self {
            Self::Rate | Self::CountOverTime => {}
            Self::SumOverTime(attribute)
            | Self::AvgOverTime(attribute)
            | Self::MinOverTime(attribute)
            | Self::MaxOverTime(attribute)
            | Self::HistogramOverTime(attribute) => attribute.fmt(f)?,
            Self::QuantileOverTime(attribute, quantiles) => {
                attribute.fmt(f)?;
                quantiles.iter().try_for_each(|quantile| write!(f, ", {quantile:?}"))?;
            }
            Self::Compare(compare) => {
                write!(f, "{{ {} }}, {}", compare.selection, compare.top)?;
                if let Some((from, to)) = compare.range {
                    write!(f, ", {from}, {to}")?;
                }
            }
        }
        f.write_str(")")
    }
}
