//! Formats syntax trees as TraceQL that parses back to the same tree.

use std::fmt::{self, Display, Formatter};

use crate::ast::{
    Aggregate, Attribute, Body, Expr, Form, Function, Metric, MetricFunction, Op, PARENT, Query, Relation,
    Scope, Second, Series, Spans, SpansOp, Stage, ends_name,
};
use crate::value::write_quoted;

fn list<T: Display>(f: &mut Formatter<'_>, items: &[T], between: &str) -> fmt::Result {
    items.iter().enumerate().try_for_each(|(at, item)| {
        f.write_str(if at == 0 { "" } else { between })?;
        item.fmt(f)
    })
}

impl Display for Query {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.body {
            Body::Spans(stages) => list(f, stages, " | ")?,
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
            Self::Group(of) => write!(f, "by({of})"),
            Self::Coalesce => f.write_str("coalesce()"),
            Self::Select(attributes) => {
                f.write_str("select(")?;
                list(f, attributes, ", ")?;
                f.write_str(")")
            }
        }
    }
}

impl Display for Spans {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let side = |spans: &Self, f: &mut Formatter<'_>| match spans {
            Self::Binary(..) => write!(f, "({spans})"),
            _ => spans.fmt(f),
        };
        match self {
            Self::Filter(expr) => write!(f, "{{ {expr} }}"),
            Self::Pipeline(stages) => {
                f.write_str("(")?;
                list(f, stages, " | ")?;
                f.write_str(")")
            }
            Self::Binary(op, left, right) => {
                side(left, f)?;
                write!(f, " {op} ")?;
                side(right, f)
            }
        }
    }
}

impl Display for SpansOp {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (relation, form) = match self {
            Self::And => return f.write_str("&&"),
            Self::Or => return f.write_str("||"),
            Self::Structure(relation, form) => (relation, form),
        };
        f.write_str(match form {
            Form::Right => "",
            Form::Not => "!",
            Form::Both => "&",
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
            Some(of) => format!("{function}({of})"),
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
        let side = |expr: &Self, f: &mut Formatter<'_>| match expr {
            Self::Binary(..) | Self::Exists(..) => write!(f, "({expr})"),
            _ => expr.fmt(f),
        };
        match self {
            Self::Value(value) => value.fmt(f),
            Self::Attribute(attribute) => attribute.fmt(f),
            Self::Not(of) => {
                f.write_str("!")?;
                side(of, f)
            }
            Self::Minus(of) => {
                f.write_str("-")?;
                side(of, f)
            }
            Self::Exists(of, exists) => {
                side(of, f)?;
                f.write_str(if *exists { " != nil" } else { " = nil" })
            }
            Self::OfOne(scope, of) => write!(f, "some({}, {of})", scope.prefix().trim_end_matches('.')),
            Self::Binary(op, left, right) => {
                match &**left {
                    // Omit the parentheses in a chain of `&&` or `||`, because a long chain would exceed the
                    // parser's nesting limit.
                    Self::Binary(of, ..) if of == op && matches!(op, Op::And | Op::Or) => left.fmt(f)?,
                    _ => side(left, f)?,
                }
                write!(f, " {op} ")?;
                side(right, f)
            }
        }
    }
}

impl Display for Attribute {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (scope, name) = match self {
            Self::Intrinsic(field) => return f.write_str(field.name()),
            Self::Named(scope, name) => (scope, name),
            Self::OfParent(of) => {
                let begins_like_scope =
                    |name: &str| ["span.", "resource."].iter().any(|of| name.starts_with(of));
                return match &**of {
                    Self::Named(Scope::Any, name) if begins_like_scope(name) => {
                        f.write_str(PARENT)?;
                        write_quoted(name, f)
                    }
                    // An unscoped attribute already prints with a leading dot.
                    Self::Named(Scope::Any, _) => write!(f, "parent{of}"),
                    of => write!(f, "{PARENT}{of}"),
                };
            }
        };
        f.write_str(scope.prefix())?;
        let is_plain = |c: char| !ends_name(c) && c != '"' && !c.is_control();
        // A dot followed by a digit would be parsed as a number.
        let is_number = *scope == Scope::Any && name.starts_with(|c: char| c.is_ascii_digit());
        match name.chars().all(is_plain) && !is_number {
            true => f.write_str(name),
            false => write_quoted(name, f),
        }
    }
}

impl Display for Series {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Of(metric) => metric.fmt(f),
            Self::Number(number) => write!(f, "{number:?}"),
            Self::Second(of, second) => write!(f, "{of} {second}"),
            Self::Binary(op, left, right) => {
                let side = |series: &Self| match series {
                    Self::Number(_) => series.to_string(),
                    _ => format!("({series})"),
                };
                write!(f, "{} {op} {}", side(left), side(right))
            }
        }
    }
}

impl Display for Second {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::TopK(count) => write!(f, "| topk({count})"),
            Self::BottomK(count) => write!(f, "| bottomk({count})"),
            Self::Filter(op, with) => write!(f, "{op} {with:?}"),
        }
    }
}

impl Display for Metric {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        list(f, &self.spans, " | ")?;
        write!(f, " | {}", self.function)?;
        if self.by.is_empty() {
            return Ok(());
        }
        f.write_str(" by(")?;
        list(f, &self.by, ", ")?;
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
            Self::SumOverTime(of)
            | Self::AvgOverTime(of)
            | Self::MinOverTime(of)
            | Self::MaxOverTime(of)
            | Self::HistogramOverTime(of) => of.fmt(f)?,
            Self::QuantileOverTime(of, quantiles) => {
                of.fmt(f)?;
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
