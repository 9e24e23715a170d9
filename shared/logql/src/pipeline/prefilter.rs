//! Cheap checks that reject a line before it is fully parsed, based on the label filters that follow the
//! parser.

use tricord_model::Labels;

use super::PipelineInput;
use super::filter::for_each_label;
use super::labels::{LineLabels, RequiredNames};
use super::needles::{SearchNeedle, label_filter_needles};
use super::plan::{PipelinePlan, is_error_filter};
use super::step::{LineState, PipelineStep};
use super::substring_finder::SubstringFinder;
use crate::ast::{LogExpr, Parser, Stage};

/// The label prefilter measures its selectivity again after this number of lines.
const RESAMPLE_INTERVAL_LINES: u32 = 4096;
/// Number of lines used to measure the selectivity.
const SAMPLE_LINES: u32 = 64;

/// Rejects lines that are missing a required substring or that fail the label filters after a partial parse.
#[derive(Clone, Debug)]
pub(super) struct Prefilter {
    needle_checks: Vec<NeedleCheck>,
    label_prefilter: Option<LabelPrefilter>,
}

/// A needle that a line must satisfy, with its compiled searcher.
#[derive(Clone, Debug)]
struct NeedleCheck {
    needle: SearchNeedle,
    finder: SubstringFinder,
    /// Whether a label of the current stream satisfies the needle, so that its lines need not contain it.
    is_in_stream: bool,
}

/// Extracts only the labels used by the filters that directly follow the first parser, and runs those
/// filters.
#[derive(Clone, Debug)]
struct LabelPrefilter {
    /// Number of steps up to and including the last of those filters.
    step_count: usize,
    required_names: RequiredNames,
    lines_seen: u32,
    samples_passed: u32,
}

impl Prefilter {
    /// Returns `None` if the query cannot benefit from a prefilter. `line_filter_count` is the number of
    /// leading line filters, which are not among the steps passed to [`Prefilter::may_match`].
    pub(super) fn new(log: &LogExpr, plan: &PipelinePlan<'_>, line_filter_count: usize) -> Option<Self> {
        let stages = &plan.stages[line_filter_count..];
        let parser_index = stages.iter().position(|stage| matches!(stage, Stage::Parser(_)))?;
        // A case-insensitive search is no faster than parsing the line.
        let needles = label_filter_needles(log).into_iter().filter(|needle| !needle.ignore_case);
        let needle_checks = needles.map(|needle| NeedleCheck {
            finder: SubstringFinder::new(&needle.any),
            needle,
            is_in_stream: false,
        });
        let needle_checks: Vec<_> = needle_checks.collect();
        let label_prefilter = LabelPrefilter::new(stages, parser_index, plan.required_names.as_ref());
        (!needle_checks.is_empty() || label_prefilter.is_some())
            .then_some(Self { needle_checks, label_prefilter })
    }

    pub(super) fn set_stream(&mut self, labels: &Labels) {
        for check in &mut self.needle_checks {
            check.is_in_stream = check.needle.is_in_labels(labels);
        }
    }

    /// Returns false if the label filters are certain to drop the line.
    pub(super) fn may_match(
        &mut self,
        steps: &mut [PipelineStep],
        input: &PipelineInput<'_>,
        labels: &mut LineLabels,
    ) -> bool {
        let is_satisfied = |check: &NeedleCheck| {
            check.is_in_stream
                || check.finder.occurs_in(input.line)
                || input.metadata.iter().any(|(_, value)| check.finder.occurs_in(value))
        };
        self.needle_checks.iter().all(is_satisfied)
            && self.label_prefilter.as_mut().is_none_or(|prefilter| prefilter.may_match(steps, input, labels))
    }
}

impl LabelPrefilter {
    fn new(stages: &[&Stage], parser_index: usize, required_names: Option<&RequiredNames>) -> Option<Self> {
        let extracts_all_fields = match stages[parser_index] {
            Stage::Parser(Parser::Json(fields) | Parser::Logfmt { fields, .. }) => fields.is_empty(),
            _ => false,
        };
        let is_filter = |stage: &&Stage| matches!(stage, Stage::Label(_)) && !is_error_filter(stage);
        let filter_count = stages[parser_index + 1..].iter().take_while(|stage| is_filter(stage)).count();
        // If the parser already extracts only a few labels, a partial parse saves nothing.
        if !extracts_all_fields
            || filter_count == 0
            || required_names.is_some()
            || !stages[..parser_index].iter().all(is_filter)
        {
            return None;
        }
        let step_count = parser_index + 1 + filter_count;
        let mut names = Vec::new();
        for stage in &stages[parser_index + 1..step_count] {
            if let Stage::Label(filter) = stage {
                for_each_label(filter, &mut |label| names.push(label.to_owned()));
            }
        }
        Some(Self { step_count, required_names: RequiredNames::new(names), lines_seen: 0, samples_passed: 0 })
    }

    fn may_match(
        &mut self,
        steps: &mut [PipelineStep],
        input: &PipelineInput<'_>,
        labels: &mut LineLabels,
    ) -> bool {
        self.lines_seen = (self.lines_seen + 1) % RESAMPLE_INTERVAL_LINES;
        if self.lines_seen == 0 {
            self.samples_passed = 0;
        }
        // Skip the check if most sampled lines passed, because passing lines are parsed twice.
        if self.lines_seen > SAMPLE_LINES && self.samples_passed > SAMPLE_LINES / 2 {
            return true;
        }
        labels.start_line(input.metadata);
        let mut state = LineState {
            labels,
            required_names: Some(&self.required_names),
            original: input.line,
            rewritten: &mut String::new(),
            is_rewritten: false,
            scratch: &mut String::new(),
            time_ns: input.time_ns,
            now_ns: 0,
        };
        let passes = steps[..self.step_count].iter_mut().all(|step| step.run(&mut state));
        self.samples_passed += u32::from(passes && self.lines_seen <= SAMPLE_LINES);
        passes
    }
}
