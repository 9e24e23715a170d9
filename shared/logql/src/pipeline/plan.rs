//! Pipeline planning: reorders stages, removes unused stages and determines which labels must be extracted.

use super::RequiredLabels;
use super::filter::for_each_label;
use super::labels::{ERROR_LABEL, RequiredNames};
use crate::ast::{LabelFilter, LabelSelector, LabelValue, LogExpr, Parser, Stage, Unwrap};

/// The stages to run, in execution order.
pub(super) struct PipelinePlan<'q> {
    pub(super) stages: Vec<&'q Stage>,
    /// The labels that parsers must extract. `None` means all labels.
    pub(super) required_names: Option<RequiredNames>,
}

/// Plans the pipeline of a query. `needs_line` is whether the caller uses the output line.
pub(super) fn plan_pipeline<'q>(
    log: &'q LogExpr,
    unwrap: Option<&'q Unwrap>,
    required_labels: &RequiredLabels,
    needs_line: bool,
) -> PipelinePlan<'q> {
    let mut stages = hoist_line_filters(&log.stages);
    remove_unused_line_formats(&mut stages, needs_line);
    let required_names = collect_required_names(&stages, unwrap, required_labels).map(RequiredNames::new);
    move_error_filters_last(&mut stages);
    if required_names.as_ref().is_some_and(RequiredNames::is_empty) {
        // No parsed label is used, so remove the parsers. `unpack` stays because it also replaces the line.
        stages.retain(|stage| !matches!(stage, Stage::Parser(parser) if *parser != Parser::Unpack));
    }
    PipelinePlan { stages, required_names }
}

/// Moves each line filter up to just after the last preceding `line_format` or `unpack`, so that dropped
/// lines skip the other stages. As a result, line filters see the line as it was before any `decolorize`.
pub(super) fn hoist_line_filters(stages: &[Stage]) -> Vec<&Stage> {
    let mut ordered = Vec::with_capacity(stages.len());
    let mut filters_end = 0;
    for stage in stages {
        match stage {
            Stage::Line(_) => {
                ordered.insert(filters_end, stage);
                filters_end += 1;
            }
            Stage::LineFormat(_) | Stage::Parser(Parser::Unpack) => {
                ordered.push(stage);
                filters_end = ordered.len();
            }
            _ => ordered.push(stage),
        }
    }
    ordered
}

/// Removes `line_format` stages whose output is unused. Their errors are then not reported.
fn remove_unused_line_formats(stages: &mut Vec<&Stage>, needs_line: bool) {
    let uses_line = |text: &str| text.contains("__line__");
    let mut is_line_needed = needs_line;
    for index in (0..stages.len()).rev() {
        match stages[index] {
            Stage::LineFormat(_) if !is_line_needed => drop(stages.remove(index)),
            Stage::LineFormat(text) => is_line_needed = uses_line(text),
            Stage::Line(_) | Stage::Parser(_) => is_line_needed = true,
            Stage::LabelFormat(formats) => {
                is_line_needed |= formats
                    .iter()
                    .any(|format| matches!(&format.value, LabelValue::Template(text) if uses_line(text)));
            }
            Stage::Label(_) | Stage::Decolorize | Stage::Drop(_) | Stage::Keep(_) => {}
        }
    }
}

/// Moves `__error__` filters to the end of each run of label filters. Number conversion errors count as parse
/// errors, so an `__error__` filter must see them even if it precedes the numeric filter.
fn move_error_filters_last(stages: &mut [&Stage]) {
    for group in stages.chunk_by_mut(|a, b| matches!((a, b), (Stage::Label(_), Stage::Label(_)))) {
        group.sort_by_key(|stage| is_error_filter(stage));
    }
}

/// Returns whether the stage is a label filter on `__error__`.
pub(super) fn is_error_filter(stage: &Stage) -> bool {
    let mut found = false;
    if let Stage::Label(filter) = stage {
        for_each_label(filter, &mut |label| found |= label == ERROR_LABEL);
    }
    found
}

/// Returns the labels that the stages or the caller use, or `None` if any label may be used.
fn collect_required_names(
    stages: &[&Stage],
    unwrap: Option<&Unwrap>,
    required_labels: &RequiredLabels,
) -> Option<Vec<String>> {
    let RequiredLabels::Only(names) = required_labels else { return None };
    let mut names = names.clone();
    let add_filter_labels = |filters: &[LabelFilter], names: &mut Vec<String>| {
        filters.iter().for_each(|filter| for_each_label(filter, &mut |label| names.push(label.to_owned())));
    };
    for stage in stages {
        match stage {
            Stage::Label(filter) => add_filter_labels(std::slice::from_ref(filter), &mut names),
            Stage::LineFormat(text) => names.extend(labels_in_template(text)?),
            Stage::LabelFormat(formats) => {
                for format in formats {
                    match &format.value {
                        LabelValue::Rename(from) => names.push(from.clone()),
                        LabelValue::Template(text) => names.extend(labels_in_template(text)?),
                    }
                }
            }
            Stage::Drop(selectors) | Stage::Keep(selectors) => {
                names.extend(selectors.iter().filter_map(|selector| match selector {
                    LabelSelector::Matching(matcher) => Some(matcher.name.clone()),
                    LabelSelector::Name(_) => None,
                }));
            }
            Stage::Line(_) | Stage::Parser(_) | Stage::Decolorize => {}
        }
    }
    if let Some(unwrap) = unwrap {
        names.push(unwrap.label.clone());
        add_filter_labels(&unwrap.filters, &mut names);
    }
    Some(names)
}

/// Returns the labels that a template may read, or `None` if it may read any label. Extra names that are not
/// labels are harmless.
fn labels_in_template(text: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for action in text.split("{{").skip(1) {
        let action = action.split_once("}}").map_or(action, |(action, _)| action);
        let mut previous = ' ';
        for (offset, c) in action.char_indices() {
            let rest = &action[offset + c.len_utf8()..];
            let name = &rest[..rest.find(|c: char| c != '_' && !c.is_alphanumeric()).unwrap_or(rest.len())];
            if c == '.' && !name.is_empty() {
                names.push(name.to_owned());
            } else if (c == '.' && !previous.is_ascii_digit())
                || (c == '$' && name.is_empty() && !rest.starts_with('.'))
            {
                return None;
            }
            previous = c;
        }
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_labels_used_by_templates() {
        let cases: [(&str, Option<&[&str]>); 6] = [
            ("plain. text", Some(&[])),
            ("{{.a}} x. {{ if ge (int .b) 500 }}{{ $.c | lower }}{{ end }}", Some(&["a", "b", "c"])),
            ("{{ index . `a` }}", None),
            ("{{ range $k, $v := . }}x{{ end }}", None),
            ("{{ with $ }}x{{ end }}", None),
            ("{{ mulf 1. .d }}", Some(&["d"])),
        ];
        for (text, expected) in cases {
            let expected = expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
            assert_eq!(labels_in_template(text), expected, "{text}");
        }
    }
}
