//! Log pipelines: the filters, parsers and formatters that a query applies to each line.
//!
//! A pipeline is compiled once per query and runs once per line. It reuses its buffers between lines and sets
//! the stream labels once per stream, so a line that a filter drops causes no allocation.

mod decolorize;
pub mod fields;
mod filter;
mod ip;
mod json;
mod labels;
mod line;
mod logfmt;
mod needles;
mod pattern;
mod plan;
mod prefilter;
mod regex;
mod regex_literals;
mod step;
mod substring_finder;
mod unpack;
mod unwrap;

use tricord_model::Labels;

use crate::ast::{LogExpr, RangeAggregation, RangeOp, Stage, Unwrap};
pub use crate::numbers::{parse_bytes, parse_duration};
use crate::parser::{ParseError, with_query_regex_budget};
use fields::FieldQuery;
pub(crate) use filter::for_each_label;
pub(crate) use labels::ERROR_LABEL;
use labels::RequiredNames;
pub use labels::{LineLabels, push_sanitized_name};
pub use line::{CompiledLineFilter, FilterLiterals};
pub use needles::{SearchNeedle, needles};
use plan::plan_pipeline;
use prefilter::Prefilter;
use step::{LineState, PipelineStep};
use unwrap::UnwrapStage;

/// A stored log line, which is the input of a pipeline.
#[derive(Clone, Copy, Debug)]
pub struct PipelineInput<'a> {
    /// The timestamp, in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The log line.
    pub line: &'a str,
    /// The structured metadata, sorted by name.
    pub metadata: &'a [(&'a str, &'a str)],
}

/// The origin of a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelCategory {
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
pub enum RequiredLabels {
    /// All labels.
    #[default]
    All,
    /// Only these labels, such as the grouping labels of an enclosing `sum by (…)`. Empty for `sum(…)`.
    Only(Vec<String>),
}

/// The result of running a line through a pipeline.
#[derive(Clone, Copy, Debug)]
pub struct PipelineOutput<'p> {
    /// The line, after any stages that rewrite it.
    pub line: &'p str,
    /// The labels after all stages.
    pub labels: &'p LineLabels,
    /// The unwrapped value, or `None` if the pipeline has no `unwrap`. Its source label remains in `labels`.
    pub value: Option<f64>,
}

/// The parts of a stored line that a pipeline reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredColumns {
    /// How much of the line's text the stages or the consumer need.
    pub text: TextUsage,
    /// The names of the required structured metadata. `None` means all.
    pub metadata: Option<Vec<String>>,
    /// The names of the metadata that [`Pipeline::may_pass`] reads.
    pub filter_labels: Vec<String>,
}

impl RequiredColumns {
    /// Returns whether the pipeline reads the metadata with this name.
    #[must_use]
    pub fn needs_metadata(&self, name: &str) -> bool {
        self.metadata.as_ref().is_none_or(|names| names.iter().any(|required| required == name))
    }
}

/// How much of a line's text is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TextUsage {
    /// The entire text.
    #[default]
    Full,
    /// Only its length.
    Length,
    /// Neither the text nor its length.
    Unused,
}

/// A compiled log pipeline.
#[derive(Clone, Debug)]
pub struct Pipeline {
    steps: Vec<PipelineStep>,
    /// Number of line filters at the start of `steps`. They need no labels.
    line_filter_count: usize,
    /// Number of label filters that directly follow those line filters. They precede any parser, so they need
    /// no text.
    label_filter_count: usize,
    /// The labels that these leading label filters read.
    filter_labels: RequiredNames,
    output_text_usage: TextUsage,
    prefilter: Option<Prefilter>,
    required_names: Option<RequiredNames>,
    unwrap_stage: Option<UnwrapStage>,
    field_query: Option<FieldQuery>,
    now_ns: i64,
    labels: LineLabels,
    rewritten: String,
    scratch: String,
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
        required_labels: &RequiredLabels,
        now_ns: i64,
    ) -> Result<Self, ParseError> {
        Self::compile(
            log,
            unwrap,
            required_labels,
            now_ns,
            if unwrap.is_none() { TextUsage::Full } else { TextUsage::Unused },
        )
    }

    /// Compiles the pipeline of a range aggregation. Unless the aggregation counts bytes, the output text is
    /// unused, so a failing `line_format` whose result is not needed causes no error.
    ///
    /// # Errors
    /// Same as [`Pipeline::new`].
    pub fn for_range_aggregation(
        range: &RangeAggregation,
        required_labels: &RequiredLabels,
        now_ns: i64,
    ) -> Result<Self, ParseError> {
        let counts_bytes = matches!(range.op, RangeOp::Bytes | RangeOp::BytesRate);
        let output_text_usage = if counts_bytes { TextUsage::Length } else { TextUsage::Unused };
        Self::compile(&range.log, range.unwrap.as_ref(), required_labels, now_ns, output_text_usage)
    }

    fn compile(
        log: &LogExpr,
        unwrap: Option<&Unwrap>,
        required_labels: &RequiredLabels,
        now_ns: i64,
        output_text_usage: TextUsage,
    ) -> Result<Self, ParseError> {
        let plan = plan_pipeline(log, unwrap, required_labels, output_text_usage != TextUsage::Unused);
        let steps: Vec<PipelineStep> = with_query_regex_budget(|| {
            plan.stages.iter().map(|stage| PipelineStep::new(stage).map_err(ParseError)).collect()
        })?;
        let line_filter_count = steps.iter().take_while(|step| matches!(step, PipelineStep::Line(_))).count();
        let is_label_filter = |step: &&PipelineStep| matches!(step, PipelineStep::Label(_));
        let leading_filters = plan.stages[line_filter_count..].iter().map_while(|stage| match stage {
            Stage::Label(filter) => Some(filter),
            _ => None,
        });
        let mut names = Vec::new();
        leading_filters.for_each(|filter| for_each_label(filter, &mut |label| names.push(label.to_owned())));
        Ok(Self {
            filter_labels: RequiredNames::new(names),
            field_query: FieldQuery::new(&plan, &steps, unwrap, required_labels, output_text_usage),
            prefilter: Prefilter::new(log, &plan, line_filter_count),
            label_filter_count: steps[line_filter_count..].iter().take_while(is_label_filter).count(),
            steps,
            line_filter_count,
            output_text_usage,
            required_names: plan.required_names,
            unwrap_stage: unwrap.map(UnwrapStage::new).transpose().map_err(ParseError)?,
            now_ns,
            labels: LineLabels::default(),
            rewritten: String::new(),
            scratch: String::new(),
        })
    }

    /// Sets the stream labels for the following lines.
    pub fn set_stream(&mut self, labels: &Labels) {
        self.labels.set_stream(labels);
        if let Some(prefilter) = &mut self.prefilter {
            prefilter.set_stream(labels);
        }
    }

    /// Returns the parts of a line that the caller must load for [`Pipeline::run`].
    #[must_use]
    pub fn required_columns(&self) -> RequiredColumns {
        let ignores_text = |step: &PipelineStep| {
            matches!(step, PipelineStep::Label(_) | PipelineStep::Drop(_) | PipelineStep::Keep(_))
        };
        RequiredColumns {
            text: if self.steps.iter().all(ignores_text) { self.output_text_usage } else { TextUsage::Full },
            metadata: self.required_names.as_ref().map(|required_names| required_names.names().to_vec()),
            filter_labels: self.filter_labels.names().to_vec(),
        }
    }

    /// Removes and returns the leading line filters, for a caller that can evaluate them without
    /// reconstructing the line. The caller must then pass only matching lines to [`Pipeline::run`].
    pub fn take_line_filters(&mut self) -> Vec<CompiledLineFilter> {
        let filters = self.steps.drain(..std::mem::take(&mut self.line_filter_count));
        filters
            .filter_map(
                |step| if let PipelineStep::Line(line_filter) = step { Some(line_filter) } else { None },
            )
            .collect()
    }

    /// Removes and returns the part of the pipeline that a caller can evaluate on the fields of a line.
    pub fn take_field_query(&mut self) -> Option<FieldQuery> {
        self.field_query.take()
    }

    /// Returns whether the pipeline unwraps a value from each line.
    #[must_use]
    pub fn has_unwrap(&self) -> bool {
        self.unwrap_stage.is_some()
    }

    /// Returns `false` if a line with this metadata is dropped regardless of its text. Only reads the names
    /// in [`RequiredColumns::filter_labels`].
    pub fn may_pass(&mut self, metadata: &[(&str, &str)]) -> bool {
        let label_filters = &mut self.steps[self.line_filter_count..][..self.label_filter_count];
        if label_filters.is_empty() {
            return true;
        }
        self.labels.start_line(metadata);
        let labels = &mut self.labels;
        label_filters
            .iter()
            .all(|step| !matches!(step, PipelineStep::Label(filter) if !filter.matches(labels)))
    }

    /// Runs the pipeline on a line. Returns `None` if a filter drops the line or the label to unwrap is
    /// missing.
    pub fn run<'p>(&'p mut self, input: &PipelineInput<'p>) -> Option<PipelineOutput<'p>> {
        let (line_filters, steps) = self.steps.split_at_mut(self.line_filter_count);
        for filter in line_filters {
            if let PipelineStep::Line(line_filter) = filter
                && !line_filter.matches(input.line)
            {
                return None;
            }
        }
        if let Some(prefilter) = &mut self.prefilter
            && !prefilter.may_match(steps, input, &mut self.labels)
        {
            return None;
        }
        self.run_steps(input, None)
    }

    /// Like [`Pipeline::run`], but takes the parser's labels from `fields` and ignores the text. This requires that the
    /// line has passed the line filters, and [`fields::StreamFieldQuery::replaces_parser`].
    pub fn run_with_fields<'p>(
        &'p mut self,
        input: &PipelineInput<'p>,
        fields: &[(&str, &str)],
    ) -> Option<PipelineOutput<'p>> {
        self.run_steps(input, Some(fields))
    }

    fn run_steps<'p>(
        &'p mut self,
        input: &PipelineInput<'p>,
        mut fields: Option<&[(&str, &str)]>,
    ) -> Option<PipelineOutput<'p>> {
        self.labels.start_line(input.metadata);
        let mut state = LineState {
            labels: &mut self.labels,
            required_names: self.required_names.as_ref(),
            original: input.line,
            rewritten: &mut self.rewritten,
            is_rewritten: false,
            scratch: &mut self.scratch,
            time_ns: input.time_ns,
            now_ns: self.now_ns,
        };
        for step in &mut self.steps[self.line_filter_count..] {
            // Only label filters precede the parser.
            if let Some(fields) = fields.take_if(|_| !matches!(step, PipelineStep::Label(_))) {
                fields.iter().for_each(|(name, value)| state.labels.insert_parsed(name, value));
            } else if !step.run(&mut state) {
                return None;
            }
        }
        let is_rewritten = state.is_rewritten;
        let value = match &self.unwrap_stage {
            Some(unwrap_stage) => Some(unwrap_stage.unwrap(&mut self.labels)?),
            None => None,
        };
        self.labels.finish();
        let line = if is_rewritten { self.rewritten.as_str() } else { input.line };
        Some(PipelineOutput { line, labels: &self.labels, value })
    }
}

#[cfg(test)]
mod tests;
