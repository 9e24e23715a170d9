//! Log pipelines: the filters, parsers and formatters that a query applies to each line.
//!
//! A pipeline is compiled once per query and runs once per line. It reuses its buffers between lines and sets
//! the stream labels once per stream, so a line that a filter drops causes no allocation.

mod address;
mod amount;
mod colour;
mod filter;
mod find;
mod json;

mod labels;
mod line;
mod logfmt;
mod needles;
mod number;
mod pattern;
mod plan;
mod probe;
mod regex;
mod required;
mod shorten;
mod step;
mod unpack;

use tricord_model::Labels;

use crate::ast::{LogExpr, RangeAggregation, RangeOp, Stage, Unwrap};
pub use crate::numbers::{bytes, duration};
use crate::parser::{ParseError, within_budget};
pub use amount::{Amount, AmountText, Weighed};
use filter::each_label;
use labels::Wanted;
pub use labels::{LineLabels, push_name};
pub use line::{LineTest, Literals};
pub use needles::{Needle, needles};
use number::Number;
use plan::plan;
use probe::Probe;
pub use shorten::{Short, Shortener};
use step::{Step, Work};

/// A stored log line, which is the input of a pipeline.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The timestamp, in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The log line.
    pub line: &'a str,
    /// The structured metadata, sorted by name.
    pub metadata: &'a [(&'a str, &'a str)],
}

/// The origin of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// A stream label.
    Stream,
    /// Structured metadata.
    Metadata,
    /// A label that a pipeline stage extracted or set.
    Parsed,
}

/// The labels that the consumer of a pipeline needs. Parsers may skip all other labels, and do not report
/// errors in the input that they skip.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Needs {
    /// All labels.
    #[default]
    All,
    /// Only these labels, such as the grouping labels of an enclosing `sum by (…)`. Empty for `sum(…)`.
    Only(Vec<String>),
}

/// The result of running a line through a pipeline.
#[derive(Clone, Copy, Debug)]
pub struct Output<'p> {
    /// The line, after any stages that rewrite it.
    pub line: &'p str,
    /// The labels after all stages.
    pub labels: &'p LineLabels,
    /// The unwrapped value, or `None` if the pipeline has no `unwrap`. Its source label remains in `labels`.
    pub value: Option<f64>,
}

/// The parts of a stored line that a pipeline reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reads {
    /// How much of the line's text the stages or the consumer need.
    pub text: Text,
    /// The names of the required structured metadata. `None` means all.
    pub metadata: Option<Vec<String>>,
    /// The names of the metadata that [`Pipeline::may_pass`] reads.
    pub filtered: Vec<String>,
}

impl Reads {
    /// Returns whether the pipeline reads the metadata with this name.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.metadata.as_ref().is_none_or(|names| names.iter().any(|one| one == name))
    }
}

/// How much of a line's text is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Text {
    /// The entire text.
    #[default]
    Whole,
    /// Only its length.
    Length,
    /// Neither the text nor its length.
    Nothing,
}

/// A compiled log pipeline.
#[derive(Clone, Debug)]
pub struct Pipeline {
    steps: Vec<Step>,
    /// Number of line filters at the start of `steps`. They need no labels.
    filters: usize,
    /// Number of label filters that directly follow those line filters. They precede any parser, so they need
    /// no text.
    label_filters: usize,
    /// The labels that these leading label filters read.
    filtered: Wanted,
    text_matters: Text,
    probe: Option<Probe>,
    wanted: Option<Wanted>,
    number: Option<Number>,
    amount: Option<Amount>,
    now_ns: i64,
    labels: LineLabels,
    text: String,
    spare: String,
}

impl Pipeline {
    /// Compiles the stages of `log`, followed by an optional `unwrap`. `now_ns` is the current time as seen
    /// by the query.
    ///
    /// # Errors
    /// Returns a [`ParseError`] if a regex, pattern, path or template is invalid.
    pub fn new(
        log: &LogExpr,
        unwrap: Option<&Unwrap>,
        needs: &Needs,
        now_ns: i64,
    ) -> Result<Self, ParseError> {
        Self::prepare(log, unwrap, needs, now_ns, if unwrap.is_none() { Text::Whole } else { Text::Nothing })
    }

    /// Compiles the pipeline of a range aggregation. Unless the aggregation counts bytes, the output text is
    /// unused, so a failing `line_format` whose result is not needed causes no error.
    ///
    /// # Errors
    /// Same as [`Pipeline::new`].
    pub fn of_range(range: &RangeAggregation, needs: &Needs, now_ns: i64) -> Result<Self, ParseError> {
        let counts_bytes = matches!(range.op, RangeOp::Bytes | RangeOp::BytesRate);
        let text_matters = if counts_bytes { Text::Length } else { Text::Nothing };
        Self::prepare(&range.log, range.unwrap.as_ref(), needs, now_ns, text_matters)
    }

    fn prepare(
        log: &LogExpr,
        unwrap: Option<&Unwrap>,
        needs: &Needs,
        now_ns: i64,
        text_matters: Text,
    ) -> Result<Self, ParseError> {
        let plan = plan(log, unwrap, needs, text_matters != Text::Nothing);
        let steps: Vec<Step> =
            within_budget(|| plan.stages.iter().map(|stage| Step::new(stage).map_err(ParseError)).collect())?;
        let filters = steps.iter().take_while(|step| matches!(step, Step::Line(_))).count();
        let is_label_filter = |step: &&Step| matches!(step, Step::Label(_));
        let filtered = plan.stages[filters..].iter().map_while(|stage| match stage {
            Stage::Label(filter) => Some(filter),
            _ => None,
        });
        let mut names = Vec::new();
        filtered.for_each(|filter| each_label(filter, &mut |label| names.push(label.to_owned())));
        Ok(Self {
            filtered: Wanted::new(names),
            amount: Amount::new(&plan.stages[filters..], unwrap, needs),
            probe: Probe::new(log, &plan, filters),
            label_filters: steps[filters..].iter().take_while(is_label_filter).count(),
            steps,
            filters,
            text_matters,
            wanted: plan.wanted,
            number: unwrap.map(Number::new).transpose().map_err(ParseError)?,
            now_ns,
            labels: LineLabels::default(),
            text: String::new(),
            spare: String::new(),
        })
    }

    /// Sets the stream labels for the following lines.
    pub fn set_stream(&mut self, labels: &Labels) {
        self.labels.set_stream(labels);
        if let Some(probe) = &mut self.probe {
            probe.set_stream(labels);
        }
    }

    /// Returns the parts of a line that the caller must load for [`Pipeline::run`].
    #[must_use]
    pub fn reads(&self) -> Reads {
        let needs_none = |step: &Step| matches!(step, Step::Label(_) | Step::Drop(_) | Step::Keep(_));
        Reads {
            text: if self.steps.iter().all(needs_none) { self.text_matters } else { Text::Whole },
            metadata: self.wanted.as_ref().map(|wanted| wanted.names().to_vec()),
            filtered: self.filtered.names().to_vec(),
        }
    }

    /// Removes and returns the leading line filters, for a caller that can evaluate them without
    /// reconstructing the line. The caller must then pass only matching lines to [`Pipeline::run`].
    pub fn take_line_tests(&mut self) -> Vec<LineTest> {
        let tests = self.steps.drain(..std::mem::take(&mut self.filters));
        tests.filter_map(|step| if let Step::Line(test) = step { Some(test) } else { None }).collect()
    }

    /// Returns a projector that reduces lines to the fields that this pipeline reads. Returns `None` unless
    /// the only use of the text is one parser that extracts specific fields.
    #[must_use]
    pub fn shortener(&self) -> Option<Shortener> {
        let mut parser = None;
        for step in &self.steps {
            let found = match (step, &self.wanted) {
                (Step::Label(_) | Step::Drop(_) | Step::Keep(_), _) => continue,
                (Step::Json(_), Some(wanted)) => shorten::Parser::Json(wanted.clone()),
                (Step::JsonPaths(paths), _) => shorten::Parser::JsonPaths(paths.clone()),
                (Step::Logfmt(logfmt), wanted) if logfmt.has_fields() || wanted.is_some() => {
                    let wanted = wanted.clone().filter(|_| !logfmt.has_fields());
                    shorten::Parser::Logfmt(logfmt.clone(), wanted)
                }
                _ => return None,
            };
            if parser.replace((found, step)).is_some() {
                return None;
            }
        }
        let (found, step) = parser.filter(|_| self.text_matters == Text::Nothing)?;
        let amount = self.amount.clone().map(|amount| (amount, step.clone(), self.wanted.clone()));
        Some(Shortener::new(found, amount))
    }

    /// Returns whether the pipeline unwraps a value from each line.
    #[must_use]
    pub fn unwraps(&self) -> bool {
        self.number.is_some()
    }

    /// Returns `false` if a line with this metadata is dropped regardless of its text. Only reads the names
    /// in [`RequiredColumns::filter_labels`].
    pub fn may_pass(&mut self, metadata: &[(&str, &str)]) -> bool {
        let filters = &mut self.steps[self.filters..][..self.label_filters];
        if filters.is_empty() {
            return true;
        }
        self.labels.begin(metadata);
        let labels = &mut self.labels;
        filters.iter().all(|step| !matches!(step, Step::Label(filter) if !filter.passes(labels)))
    }

    /// Runs the pipeline on a line. Returns `None` if a filter drops the line or the label to unwrap is
    /// missing.
    pub fn run<'p>(&'p mut self, record: &Record<'p>) -> Option<Output<'p>> {
        let (filters, steps) = self.steps.split_at_mut(self.filters);
        for filter in filters {
            if let Step::Line(test) = filter
                && !test.passes(record.line)
            {
                return None;
            }
        }
        if let Some(probe) = &mut self.probe
            && !probe.passes(steps, record, &mut self.labels)
        {
            return None;
        }
        self.labels.begin(record.metadata);
        let mut work = Work {
            labels: &mut self.labels,
            wanted: self.wanted.as_ref(),
            original: record.line,
            text: &mut self.text,
            is_rewritten: false,
            spare: &mut self.spare,
            time_ns: record.time_ns,
            now_ns: self.now_ns,
        };
        for step in steps {
            if !step.run(&mut work) {
                return None;
            }
        }
        let is_rewritten = work.is_rewritten;
        let value = match &self.number {
            Some(number) => Some(number.unwrap(&mut self.labels)?),
            None => None,
        };
        self.labels.finish();
        let line = if is_rewritten { self.text.as_str() } else { record.line };
        Some(Output { line, labels: &self.labels, value })
    }
}

#[cfg(test)]
mod tests;
