//! Compiled pipeline stages and their execution.

use super::colour;
use super::filter::Filter;
use super::json::Fields;
use super::json::Paths;
use super::labels::{LineLabels, Sink, Wanted};
use super::line::LineTest;
use super::logfmt::Logfmt;
use super::pattern::Pattern;
use super::regex::Groups;
use super::unpack::Unpack;
use crate::ast::{LabelFormat, LabelPick, LabelValue, Parser, Stage};
use crate::template::{Scope, Template, TemplateError};

const JSON_ERROR: &str = "JSONParserErr";
const LOGFMT_ERROR: &str = "LogfmtParserErr";
const TEMPLATE_ERROR: &str = "TemplateFormatErr";

/// A compiled pipeline stage.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Line(LineTest),
    Label(Filter),
    Json(Fields),
    JsonPaths(Paths),
    Logfmt(Logfmt),
    Regexp(Groups),
    Pattern(Pattern),
    Unpack(Unpack),
    LineFormat(Template),
    LabelFormat(Vec<(String, Format)>),
    Decolorize,
    Drop(Vec<LabelPick>),
    Keep(Vec<LabelPick>),
}

/// The source of a `label_format` value.
#[derive(Clone, Debug)]
pub(super) enum Format {
    Rename(String),
    Template(Template),
}

/// The state of one line as it moves through the pipeline.
pub(super) struct Work<'a> {
    pub(super) labels: &'a mut LineLabels,
    /// The labels that parsers must extract. `None` means all labels.
    pub(super) wanted: Option<&'a Wanted>,
    /// The stored line.
    pub(super) original: &'a str,
    /// The current line if `is_rewritten` is set.
    pub(super) text: &'a mut String,
    pub(super) is_rewritten: bool,
    /// Output buffer for the next rewrite or template.
    pub(super) spare: &'a mut String,
    pub(super) time_ns: i64,
    pub(super) now_ns: i64,
}

impl Step {
    pub(super) fn new(stage: &Stage) -> Result<Self, String> {
        Ok(match stage {
            Stage::Line(filter) => Self::Line(LineTest::new(filter)?),
            Stage::Label(filter) => Self::Label(Filter::new(filter)?),
            Stage::Parser(Parser::Json(paths)) if paths.is_empty() => Self::Json(Fields::default()),
            Stage::Parser(Parser::Json(paths)) => Self::JsonPaths(Paths::new(paths)?),
            Stage::Parser(Parser::Logfmt { strict, keep_empty, fields }) => {
                Self::Logfmt(Logfmt::new(*strict, *keep_empty, fields)?)
            }
            Stage::Parser(Parser::Regexp(pattern)) => {
                Self::Regexp(Groups::new(pattern).map_err(|error| format!("invalid regexp parser: {error}"))?)
            }
            Stage::Parser(Parser::Pattern(pattern)) => Self::Pattern(
                Pattern::parser(pattern).map_err(|error| format!("invalid pattern parser: {error}"))?,
            ),
            Stage::Parser(Parser::Unpack) => Self::Unpack(Unpack::default()),
            Stage::LineFormat(text) => Self::LineFormat(template("line", text)?),
            Stage::LabelFormat(formats) => {
                Self::LabelFormat(formats.iter().map(format).collect::<Result<_, String>>()?)
            }
            Stage::Decolorize => Self::Decolorize,
            Stage::Drop(picks) => Self::Drop(picks.clone()),
            Stage::Keep(picks) => Self::Keep(picks.clone()),
        })
    }

    /// Runs the stage. Returns false if the line is dropped.
    pub(super) fn run(&mut self, work: &mut Work<'_>) -> bool {
        let line = if work.is_rewritten { work.text.as_str() } else { work.original };
        match self {
            Self::Line(test) => return test.passes(line),
            Self::Label(filter) => return filter.passes(work.labels),
            Self::LineFormat(_) | Self::Decolorize | Self::Unpack(_) => self.rewrite(work),
            Self::LabelFormat(formats) => {
                formats.iter().for_each(|(label, format)| set_label(work, label, format))
            }
            Self::Drop(picks) => picks.iter().for_each(|pick| drop_label(work.labels, pick)),
            Self::Keep(picks) => work.labels.retain(|name, value| {
                picks.iter().any(|pick| match pick {
                    LabelPick::Name(picked) => picked == name,
                    LabelPick::Matching(matcher) => matcher.name == name && matcher.matches(value),
                })
            }),
            _ => self.parse(line, work.labels, work.wanted),
        }
        true
    }

    fn parse(&mut self, line: &str, labels: &mut LineLabels, wanted: Option<&Wanted>) {
        if wanted.is_some_and(|wanted| wanted.is_found(labels)) {
            return;
        }
        let mut sink = Sink::new(labels, wanted);
        match self {
            Self::Json(fields) => {
                if let Err(error) = fields.read(line, &mut sink) {
                    labels.fail(JSON_ERROR, error);
                }
            }
            Self::JsonPaths(paths) => {
                if let Err(error) = paths.read(line, labels) {
                    labels.fail(JSON_ERROR, error);
                }
            }
            Self::Logfmt(logfmt) => {
                let has_fields = logfmt.has_fields();
                let result =
                    if has_fields { logfmt.read_fields(line, labels) } else { logfmt.read(line, &mut sink) };
                if let Err(error) = result {
                    labels.fail(LOGFMT_ERROR, &error);
                }
            }
            Self::Regexp(groups) => groups.read(line, &mut sink),
            Self::Pattern(pattern) => pattern.capture(line, |name, value| {
                if sink.wants(name) {
                    sink.put(name, value);
                }
            }),
            _ => {}
        }
    }

    /// Runs a stage that replaces the line.
    fn rewrite(&mut self, work: &mut Work<'_>) {
        work.spare.clear();
        let line = if work.is_rewritten { work.text.as_str() } else { work.original };
        let is_new = match self {
            Self::Decolorize => colour::strip(line, work.spare),
            Self::Unpack(unpack) => {
                let result = unpack.read(line, &mut Sink::new(work.labels, work.wanted), work.spare);
                let is_unseen = work.wanted.is_some_and(Wanted::is_empty);
                if let Err(error) = result
                    && !is_unseen
                {
                    work.labels.fail(JSON_ERROR, error);
                }
                result == Ok(true)
            }
            Self::LineFormat(template) => render(template, work),
            _ => false,
        };
        if is_new {
            std::mem::swap(work.text, work.spare);
            work.is_rewritten = true;
        }
    }
}

fn template(name: &str, text: &str) -> Result<Template, String> {
    Template::parse_named(name, text)
        .map_err(|TemplateError(error)| format!("invalid {name} template: {error}"))
}

fn format(format: &LabelFormat) -> Result<(String, Format), String> {
    let value = match &format.value {
        LabelValue::Rename(from) => Format::Rename(from.clone()),
        LabelValue::Template(text) => Format::Template(template("label", text)?),
    };
    Ok((format.label.clone(), value))
}

/// Renders the template into `state.scratch`. On failure, records the error in the labels and returns false.
fn render(template: &Template, work: &mut Work<'_>) -> bool {
    work.spare.clear();
    let line = if work.is_rewritten { work.text.as_str() } else { work.original };
    let view = View { labels: work.labels, line, time_ns: work.time_ns, now_ns: work.now_ns };
    let result = template.render(&view, work.spare);
    if let Err(TemplateError(error)) = &result {
        work.labels.fail(TEMPLATE_ERROR, error);
    }
    result.is_ok()
}

fn set_label(work: &mut Work<'_>, label: &str, format: &Format) {
    match format {
        Format::Rename(from) => work.labels.rename(from, label),
        Format::Template(template) => {
            if render(template, work) {
                work.labels.set(label, work.spare);
            }
        }
    }
}

fn drop_label(labels: &mut LineLabels, pick: &LabelPick) {
    let name = match pick {
        LabelPick::Name(name) => name,
        LabelPick::Matching(matcher) => {
            if !labels.tested(&matcher.name).is_some_and(|value| matcher.matches(value)) {
                return;
            }
            &matcher.name
        }
    };
    if name.starts_with("__error") { labels.forget(name) } else { labels.remove(name) }
}

/// The line data that a template can access.
struct View<'a> {
    labels: &'a LineLabels,
    line: &'a str,
    time_ns: i64,
    now_ns: i64,
}

impl Scope for View<'_> {
    fn label(&self, name: &str) -> Option<&str> {
        self.labels.tested(name)
    }

    fn labels(&self, visit: &mut dyn FnMut(&str, &str)) {
        self.labels.iter().for_each(|(name, value, _)| visit(name, value));
    }

    fn line(&self) -> &str {
        self.line
    }

    fn time_ns(&self) -> i64 {
        self.time_ns
    }

    fn now_ns(&self) -> i64 {
        self.now_ns
    }
}
