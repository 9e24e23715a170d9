//! What lines go through: filters, parsers, formats.
//!
//! A pipeline is made once for a query and run for each line. Its buffers stay from line to line, the labels of a stream
//! are laid down once, and a line that a filter drops costs no allocation.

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

/// A line as it is stored.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// Its time, in nanoseconds since 1970.
    pub time_ns: i64,
    /// Its text.
    pub line: &'a str,
    /// Its structured metadata, sorted by name.
    pub metadata: &'a [(&'a str, &'a str)],
}

/// Where a label of a line comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// Its stream.
    Stream,
    /// Its structured metadata.
    Metadata,
    /// The pipeline.
    Parsed,
}

/// Which labels whoever reads the output looks at; a parser need not make others, and what it would fail with is not met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Needs {
    /// All of them.
    #[default]
    All,
    /// These alone: those that `sum by (…)` around keeps, none for `sum(…)`.
    Only(Vec<String>),
}

/// What a pipeline has made of a line.
#[derive(Clone, Copy, Debug)]
pub struct Output<'p> {
    /// The text, as the last format left it.
    pub line: &'p str,
    /// The labels.
    pub labels: &'p LineLabels,
    /// The unwrapped number; none where nothing is unwrapped. The label that it comes from is still among the labels.
    pub value: Option<f64>,
}

/// What a pipeline looks at of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reads {
    /// What of its text matters to the stages, or to whoever reads the output.
    pub text: Text,
    /// Which of its metadata do; none is all.
    pub metadata: Option<Vec<String>>,
    /// The metadata that [`Pipeline::may_pass`] looks at.
    pub filtered: Vec<String>,
}

impl Reads {
    /// Whether metadata of this name is looked at.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.metadata.as_ref().is_none_or(|names| names.iter().any(|one| one == name))
    }
}

/// What is looked at of a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Text {
    /// All of it.
    #[default]
    Whole,
    /// How long it is.
    Length,
    /// Nothing.
    Nothing,
}

/// A pipeline that is ready to run.
#[derive(Clone, Debug)]
pub struct Pipeline {
    steps: Vec<Step>,
    /// The line filters before all other steps; they need no labels.
    filters: usize,
    /// The label filters right behind them, before anything is parsed; they need no text.
    label_filters: usize,
    /// The labels that these look at.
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
    /// Prepares the stages of a query, and what unwraps a number behind them. `now_ns` is the query's own time.
    ///
    /// # Errors
    /// [`ParseError`] where a regular expression, pattern, path or template is wrong.
    pub fn new(
        log: &LogExpr,
        unwrap: Option<&Unwrap>,
        needs: &Needs,
        now_ns: i64,
    ) -> Result<Self, ParseError> {
        Self::prepare(log, unwrap, needs, now_ns, if unwrap.is_none() { Text::Whole } else { Text::Nothing })
    }

    /// As [`Pipeline::new`], for a range aggregation. Unless it counts bytes, nobody looks at the texts of its lines, and
    /// a format that fails does no harm.
    ///
    /// # Errors
    /// As [`Pipeline::new`].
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

    /// The lines that follow are of this stream.
    pub fn set_stream(&mut self, labels: &Labels) {
        self.labels.set_stream(labels);
        if let Some(probe) = &mut self.probe {
            probe.set_stream(labels);
        }
    }

    /// What of a line has to be there when it is run.
    #[must_use]
    pub fn reads(&self) -> Reads {
        let needs_none = |step: &Step| matches!(step, Step::Label(_) | Step::Drop(_) | Step::Keep(_));
        Reads {
            text: if self.steps.iter().all(needs_none) { self.text_matters } else { Text::Whole },
            metadata: self.wanted.as_ref().map(|wanted| wanted.names().to_vec()),
            filtered: self.filtered.names().to_vec(),
        }
    }

    /// Takes the line filters before all other stages away, for whoever can tell them without the whole line: [`Pipeline::run`]
    /// is for lines that pass them.
    pub fn take_line_tests(&mut self) -> Vec<LineTest> {
        let tests = self.steps.drain(..std::mem::take(&mut self.filters));
        tests.filter_map(|step| if let Step::Line(test) = step { Some(test) } else { None }).collect()
    }

    /// What makes lines shorter for it; none where it looks at more than some of their fields.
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

    /// Whether it makes a number of each line.
    #[must_use]
    pub fn unwraps(&self) -> bool {
        self.number.is_some()
    }

    /// False where a line with such metadata will be dropped, whatever its text is. Only what [`Reads::filtered`] names is
    /// looked at.
    pub fn may_pass(&mut self, metadata: &[(&str, &str)]) -> bool {
        let filters = &mut self.steps[self.filters..][..self.label_filters];
        if filters.is_empty() {
            return true;
        }
        self.labels.begin(metadata);
        let labels = &mut self.labels;
        filters.iter().all(|step| !matches!(step, Step::Label(filter) if !filter.passes(labels)))
    }

    /// Runs a line through; none where a filter drops it, or it lacks the label to unwrap.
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
