//! Formats syntax trees as LogQL.
//!
//! `Display` writes a single line that parses back to the same tree; queries are sent between processes in
//! this form. `pretty` produces the multi-line output of the `format_query` API.

mod labels;
mod pretty;
mod text;

use std::fmt::{self, Display, Formatter};

use tricord_model::duration::format_go_duration;
pub(crate) use tricord_model::text::quote as quoted;
use tricord_model::text::{float_g, format_duration};

use crate::ast::{
    Binary, BinaryOp, Conversion, Expr, Extraction, Grouping, LineNeedle, LogExpr, MetricExpr, Parser,
    RangeAggregation, Side, Stage, Unwrap, VectorAggregation,
};

pub use pretty::pretty;

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(log) => log.fmt(f),
            Self::Metric(metric) => metric.fmt(f),
        }
    }
}

impl Display for LogExpr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        write_list(f, &self.matchers, ", ", labels::write_matcher)?;
        f.write_str("}")?;
        self.stages.iter().try_for_each(|stage| write!(f, " {stage}"))
    }
}

impl Display for Stage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(filter) => {
                write!(f, "{} ", filter.op.as_str())?;
                write_list(f, &filter.any, " or ", |f, needle| match needle {
                    LineNeedle::Text(text) => f.write_str(&quoted(text)),
                    LineNeedle::Ip(pattern) => write!(f, "ip({})", quoted(pattern)),
                })
            }
            Self::Parser(parser) => write!(f, "| {parser}"),
            Self::Label(filter) => write!(f, "| {filter}"),
            Self::LineFormat(template) => write!(f, "| line_format {}", quoted(template)),
            Self::LabelFormat(formats) => {
                f.write_str("| label_format ")?;
                write_list(f, formats, ",", labels::write_label_format)
            }
            Self::Decolorize => f.write_str("| decolorize"),
            Self::Drop(selectors) => {
                f.write_str("| drop ")?;
                write_list(f, selectors, ",", labels::write_selector)
            }
            Self::Keep(selectors) => {
                f.write_str("| keep ")?;
                write_list(f, selectors, ",", labels::write_selector)
            }
        }
    }
}

impl Display for Parser {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let fields = |f: &mut Formatter<'_>, fields: &[Extraction]| {
            if !fields.is_empty() {
                f.write_str(" ")?;
            }
            write_list(f, fields, ",", |f, field| write!(f, "{}={}", field.label, quoted(&field.path)))
        };
        match self {
            Self::Json(paths) => {
                f.write_str("json")?;
                fields(f, paths)
            }
            Self::Logfmt { strict, keep_empty, fields: keys } => {
                f.write_str("logfmt")?;
                f.write_str(if *strict { " --strict" } else { "" })?;
                f.write_str(if *keep_empty { " --keep-empty" } else { "" })?;
                fields(f, keys)
            }
            Self::Regexp(regex) => write!(f, "regexp {}", quoted(regex)),
            Self::Pattern(pattern) => write!(f, "pattern {}", quoted(pattern)),
            Self::Unpack => f.write_str("unpack"),
        }
    }
}

impl Display for MetricExpr {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Range(range) => range.fmt(f),
            Self::Vector(vector) => {
                write!(f, "{}(", format_aggregation_name(vector))?;
                if let Some(param) = vector.param {
                    write!(f, "{param},")?;
                }
                write!(f, "{})", vector.expr)
            }
            Self::Binary(binary) => {
                write!(f, "({} {} {})", binary.left, format_operator(binary), binary.right)
            }
            Self::LabelReplace(replace) => {
                write!(f, "label_replace({}", replace.expr)?;
                for text in [&replace.dst, &replace.replacement, &replace.src, &replace.regex] {
                    write!(f, ",{}", quoted(text))?;
                }
                f.write_str(")")
            }
            Self::Number(value) => f.write_str(&float_g(*value)),
            Self::VectorOf(value) => write!(f, "vector({})", text::format_six_decimals(*value)),
        }
    }
}

impl Display for RangeAggregation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}(", self.op.as_str())?;
        if let Some(param) = self.param {
            write!(f, "{param},")?;
        }
        write!(f, "{}", self.log)?;
        if let Some(unwrap) = &self.unwrap {
            write!(f, " {unwrap}")?;
        }
        write!(f, "{})", format_range(self))?;
        self.grouping.iter().try_for_each(|grouping| write!(f, " {grouping}"))
    }
}

impl Display for Unwrap {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.conversion {
            Conversion::None => write!(f, "| unwrap {}", self.label)?,
            Conversion::Bytes => write!(f, "| unwrap bytes({})", self.label)?,
            Conversion::Duration => write!(f, "| unwrap duration({})", self.label)?,
            Conversion::DurationSeconds => write!(f, "| unwrap duration_seconds({})", self.label)?,
        }
        self.filters.iter().try_for_each(|filter| write!(f, " | {filter}"))
    }
}

impl Display for Grouping {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let keyword = if self.without { "without" } else { "by" };
        write!(f, "{keyword} ({})", self.labels.join(","))
    }
}

fn write_list<T>(
    f: &mut Formatter<'_>,
    items: &[T],
    separator: &str,
    write: impl Fn(&mut Formatter<'_>, &T) -> fmt::Result,
) -> fmt::Result {
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_str(separator)?;
        }
        write(f, item)?;
    }
    Ok(())
}

/// Formats the range and offset, for example `[5m] offset 1h0m0s`.
fn format_range(aggregation: &RangeAggregation) -> String {
    let range = format_duration(aggregation.range_ns / 1_000_000);
    match aggregation.offset_ns {
        0 => format!("[{range}]"),
        offset => format!("[{range}] offset {}", format_go_duration(offset)),
    }
}

/// Formats the operator and grouping of an aggregation, for example `sum by (a)`.
fn format_aggregation_name(vector: &VectorAggregation) -> String {
    let name = vector.op.as_str();
    vector.grouping.as_ref().map_or_else(|| name.to_owned(), |grouping| format!("{name} {grouping}"))
}

/// Formats a binary operator with its modifiers, for example `/ on (a) group_left (b)`.
fn format_operator(binary: &Binary) -> String {
    let mut out = binary.op.as_str().to_owned();
    if binary.return_bool {
        out.push_str(" bool");
    }
    if let Some(matching) = &binary.matching {
        let keyword = if matching.on { "on" } else { "ignoring" };
        out.push_str(&format!(" {keyword} ({})", matching.labels.join(",")));
        if let Some((side, labels)) = &matching.group {
            let keyword = if *side == Side::Left { "group_left" } else { "group_right" };
            // Write the parentheses even if they are empty. Otherwise a parenthesized right operand would be
            // parsed as the label list.
            out.push_str(&format!(" {keyword} ({})", labels.join(",")));
        }
    }
    out
}

impl BinaryOp {
    /// Returns the operator as written in LogQL.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Or => "or",
            Self::And => "and",
            Self::Unless => "unless",
            Self::Add => "+",
            Self::Sub => "-",
            Self::Mul => "*",
            Self::Div => "/",
            Self::Mod => "%",
            Self::Pow => "^",
            Self::Compare(comparison) => comparison.as_str(),
        }
    }
}
