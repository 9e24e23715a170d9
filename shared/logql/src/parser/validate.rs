//! Validates the selectors, regexes, templates and patterns of a syntactically correct query.

use super::{MAX_REGEXES, ParseError, ParseResult, path, pattern};
use crate::ast::{
    Expr, Extraction, LabelFilter, LabelFormat, LabelValue, LineFilter, LineNeedle, LineOp, LogExpr,
    MetricExpr, Parser, Stage,
};
use crate::template::Template;

/// Validates every log expression in `expr`. `regex_count` is the number of regexes that parsing already
/// compiled.
pub(super) fn validate_query(expr: &Expr, mut regex_count: usize) -> ParseResult<()> {
    match expr {
        Expr::Log(log) => check_log(log, &mut regex_count),
        Expr::Metric(metric) => check_metric(metric, &mut regex_count),
    }
}

/// Fails if `regex_count` exceeds [`MAX_REGEXES`].
pub(super) fn check_regex_count(regex_count: usize) -> ParseResult<()> {
    if regex_count <= MAX_REGEXES {
        return Ok(());
    }
    Err(ParseError::without_position(format!("query exceeds the limit of {MAX_REGEXES} regular expressions")))
}

fn check_metric(metric: &MetricExpr, regex_count: &mut usize) -> ParseResult<()> {
    match metric {
        MetricExpr::Range(range) => {
            check_log(&range.log, regex_count)?;
            let filters = range.unwrap.iter().flat_map(|unwrap| &unwrap.filters);
            for filter in filters {
                check_label_filter(filter).map_err(|error| stage_error(format!("| {filter}"), error))?;
            }
            Ok(())
        }
        MetricExpr::Vector(vector) => check_metric(&vector.expr, regex_count),
        MetricExpr::Binary(binary) => {
            check_metric(&binary.left, regex_count)?;
            check_metric(&binary.right, regex_count)
        }
        MetricExpr::LabelReplace(replace) => check_metric(&replace.expr, regex_count),
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => Ok(()),
    }
}

fn stage_error(stage: impl std::fmt::Display, error: String) -> ParseError {
    ParseError::without_position(format!("stage '{stage}' : {error}"))
}

fn check_log(log: &LogExpr, regex_count: &mut usize) -> ParseResult<()> {
    // A selector that would match every stream is almost certainly a mistake.
    if log.matchers.iter().all(tricord_model::Matcher::matches_empty) {
        return Err(ParseError::without_position(
            "queries require at least one regexp or equality matcher that does not have an empty-compatible value. \
             For instance, app=~\".*\" does not meet this requirement, but app=~\".+\" will",
        ));
    }
    for stage in &log.stages {
        let result = match stage {
            Stage::Line(filter) => check_line_filter(filter, regex_count)?,
            Stage::Parser(Parser::Regexp(regex)) => {
                *regex_count += 1;
                check_regex_count(*regex_count)?;
                check_regexp(regex).map_err(|error| {
                    ParseError::without_position(format!("invalid regexp parser: {error}"))
                })?;
                Ok(())
            }
            Stage::Parser(Parser::Pattern(text)) => {
                pattern::check_parser(text).map_err(|error| {
                    ParseError::without_position(format!("invalid pattern parser: {error}"))
                })?;
                Ok(())
            }
            Stage::Parser(Parser::Json(fields)) => check_paths(fields, path::parse_json_path),
            Stage::Parser(Parser::Logfmt { fields, .. }) => check_paths(fields, path::parse_logfmt_key),
            Stage::Label(filter) => check_label_filter(filter),
            Stage::LineFormat(template) => {
                Template::parse(template).map(drop).map_err(|error| format!("invalid line template: {error}"))
            }
            Stage::LabelFormat(formats) => check_formats(formats),
            Stage::Parser(Parser::Unpack) | Stage::Decolorize | Stage::Drop(_) | Stage::Keep(_) => Ok(()),
        };
        result.map_err(|error| stage_error(stage, error))?;
    }
    Ok(())
}

/// Validates a line filter. The outer error is the regex count limit. The inner error is an invalid operand,
/// which the caller reports together with the stage.
fn check_line_filter(filter: &LineFilter, regex_count: &mut usize) -> ParseResult<Result<(), String>> {
    for needle in &filter.any {
        let result = match (needle, filter.op) {
            (LineNeedle::Ip(text), LineOp::Contains | LineOp::NotContains) => pattern::check_ip(text),
            (LineNeedle::Ip(_), _) => Err("ip: invalid operation".to_owned()),
            (LineNeedle::Text(_), LineOp::Contains | LineOp::NotContains) => Ok(()),
            (LineNeedle::Text(text), LineOp::Pattern | LineOp::NotPattern) => pattern::check_filter(text),
            (LineNeedle::Text(text), LineOp::Matches | LineOp::NotMatches) => {
                *regex_count += 1;
                check_regex_count(*regex_count)?;
                tricord_model::compile_search(text).map(drop).map_err(|error| error.to_string())
            }
        };
        if result.is_err() {
            return Ok(result);
        }
    }
    Ok(Ok(()))
}

fn check_label_filter(filter: &LabelFilter) -> Result<(), String> {
    match filter {
        LabelFilter::Ip { pattern, .. } => pattern::check_ip(pattern),
        LabelFilter::And(left, right) | LabelFilter::Or(left, right) => {
            check_label_filter(left)?;
            check_label_filter(right)
        }
        LabelFilter::Text(_)
        | LabelFilter::Number(..)
        | LabelFilter::Duration(..)
        | LabelFilter::Bytes(..) => Ok(()),
    }
}

fn check_paths<T>(fields: &[Extraction], parse_path: fn(&str) -> Result<T, String>) -> Result<(), String> {
    fields.iter().try_for_each(|field| parse_path(&field.path).map(drop))
}

fn check_formats(formats: &[LabelFormat]) -> Result<(), String> {
    for (index, LabelFormat { label, value }) in formats.iter().enumerate() {
        if label == "__error__" {
            return Err(format!("{label} cannot be formatted"));
        }
        if formats[..index].iter().any(|earlier| earlier.label == *label) {
            return Err(format!("multiple label name '{label}' not allowed in a single format operation"));
        }
        if let LabelValue::Template(template) = value {
            Template::parse_named("label", template)
                .map_err(|error| format!("invalid template for label '{label}': {error}"))?;
        }
    }
    Ok(())
}

/// Validates the regex of a `regexp` stage, whose named groups become labels.
fn check_regexp(regex: &str) -> Result<(), String> {
    let names: Vec<&str> = regex
        .split("(?")
        .skip(1)
        .filter_map(|group| group.strip_prefix("P<").or_else(|| group.strip_prefix('<')))
        .filter_map(|named| named.split_once('>').map(|(name, _)| name))
        .collect();
    let compiled = tricord_model::compile_search(regex).map_err(|error| {
        if !error.message.contains("capture group") {
            return error.to_string();
        }
        // The regex engine rejects some group names that Go accepts. Loki rejects them too, so use Loki's
        // messages.
        let invalid = names.iter().find(|name| name.starts_with(|c: char| c.is_ascii_digit()));
        let repeated = names.iter().enumerate().find(|(index, name)| names[..*index].contains(name));
        match (invalid, repeated) {
            (Some(name), _) => format!("invalid extracted label name '{name}'"),
            (_, Some((_, name))) => format!("duplicate extracted label name '{name}'"),
            _ => error.to_string(),
        }
    })?;
    let mut groups = compiled.group_info().all_names();
    if groups.any(|(_, _, name)| name.is_some()) {
        return Ok(());
    }
    Err("at least one named capture must be supplied".to_owned())
}
