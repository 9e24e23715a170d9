//! Pipeline planning: reorders stages, removes unused stages and determines which labels must be extracted.

use super::Needs;
use super::filter::each_label;
use super::labels::{ERROR, Wanted};
use crate::ast::{LabelFilter, LabelPick, LabelValue, LogExpr, Parser, Stage, Unwrap};

/// The stages to run, in execution order.
pub(super) struct Plan<'q> {
    pub(super) stages: Vec<&'q Stage>,
    /// The labels that parsers must extract. `None` means all labels.
    pub(super) wanted: Option<Wanted>,
}

/// Plans the pipeline of a query. `needs_line` is whether the caller uses the output line.
pub(super) fn plan<'q>(
    log: &'q LogExpr,
    unwrap: Option<&'q Unwrap>,
    needs: &Needs,
    text_matters: bool,
) -> Plan<'q> {
    let mut stages = in_order(&log.stages);
    leave_out_formats(&mut stages, text_matters);
    let wanted = wanted(&stages, unwrap, needs).map(Wanted::new);
    errors_last(&mut stages);
    if wanted.as_ref().is_some_and(Wanted::is_empty) {
        // No parsed label is used, so remove the parsers. `unpack` stays because it also replaces the line.
        stages.retain(|stage| !matches!(stage, Stage::Parser(parser) if *parser != Parser::Unpack));
    }
    Plan { stages, wanted }
}

/// Moves each line filter up to just after the last preceding `line_format` or `unpack`, so that dropped
/// lines skip the other stages. As a result, line filters see the line as it was before any `decolorize`.
pub(super) fn in_order(stages: &[Stage]) -> Vec<&Stage> {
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
fn leave_out_formats(stages: &mut Vec<&Stage>, text_matters: bool) {
    let asks = |text: &str| text.contains("__line__");
    let mut matters = text_matters;
    for at in (0..stages.len()).rev() {
        match stages[at] {
            Stage::LineFormat(_) if !matters => drop(stages.remove(at)),
            Stage::LineFormat(text) => matters = asks(text),
            Stage::Line(_) | Stage::Parser(_) => matters = true,
            Stage::LabelFormat(formats) => {
                matters |=
                    formats.iter().any(|one| matches!(&one.value, LabelValue::Template(text) if asks(text)));
            }
            Stage::Label(_) | Stage::Decolorize | Stage::Drop(_) | Stage::Keep(_) => {}
        }
    }
}

/// Moves `__error__` filters to the end of each run of label filters. Number conversion errors count as parse
/// errors, so an `__error__` filter must see them even if it precedes the numeric filter.
fn errors_last(stages: &mut [&Stage]) {
    for group in stages.chunk_by_mut(|a, b| matches!((a, b), (Stage::Label(_), Stage::Label(_)))) {
        group.sort_by_key(|stage| looks_at_errors(stage));
    }
}

/// Returns whether the stage is a label filter on `__error__`.
pub(super) fn looks_at_errors(stage: &Stage) -> bool {
    let mut found = false;
    if let Stage::Label(filter) = stage {
        each_label(filter, &mut |label| found |= label == ERROR);
    }
    found
}

/// Returns the labels that the stages or the caller use, or `None` if any label may be used.
fn wanted(stages: &[&Stage], unwrap: Option<&Unwrap>, needs: &Needs) -> Option<Vec<String>> {
    let Needs::Only(names) = needs else { return None };
    let mut names = names.clone();
    let filters = |filters: &[LabelFilter], names: &mut Vec<String>| {
        filters.iter().for_each(|filter| each_label(filter, &mut |label| names.push(label.to_owned())));
    };
    for stage in stages {
        match stage {
            Stage::Label(filter) => filters(std::slice::from_ref(filter), &mut names),
            Stage::LineFormat(text) => names.extend(labels_in_template(text)?),
            Stage::LabelFormat(formats) => {
                for format in formats {
                    match &format.value {
                        LabelValue::Rename(from) => names.push(from.clone()),
                        LabelValue::Template(text) => names.extend(labels_in_template(text)?),
                    }
                }
            }
            Stage::Drop(picks) | Stage::Keep(picks) => {
                names.extend(picks.iter().filter_map(|pick| match pick {
                    LabelPick::Matching(matcher) => Some(matcher.name.clone()),
                    LabelPick::Name(_) => None,
                }));
            }
            Stage::Line(_) | Stage::Parser(_) | Stage::Decolorize => {}
        }
    }
    if let Some(unwrap) = unwrap {
        names.push(unwrap.label.clone());
        filters(&unwrap.filters, &mut names);
    }
    Some(names)
}

/// Returns the labels that a template may read, or `None` if it may read any label. Extra names that are not
/// labels are harmless.
fn labels_in_template(text: &str) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for action in text.split("{{").skip(1) {
        let action = action.split_once("}}").map_or(action, |(action, _)| action);
        let mut last = ' ';
        for (at, c) in action.char_indices() {
            let rest = &action[at + c.len_utf8()..];
            let name = &rest[..rest.find(|c: char| c != '_' && !c.is_alphanumeric()).unwrap_or(rest.len())];
            if c == '.' && !name.is_empty() {
                names.push(name.to_owned());
            } else if (c == '.' && !last.is_ascii_digit())
                || (c == '$' && name.is_empty() && !rest.starts_with('.'))
            {
                return None;
            }
            last = c;
        }
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_templates_ask_for() {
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
