//! Cheap checks that reject a line before it is fully parsed, based on the label filters that follow the
//! parser.

use tricord_model::Labels;

use super::Record;
use super::filter::each_label;
use super::find::Finder;
use super::labels::{LineLabels, Wanted};
use super::needles::{Needle, of_labels};
use super::plan::{Plan, looks_at_errors};
use super::step::{Step, Work};
use crate::ast::{LogExpr, Parser, Stage};

/// The label prefilter measures its selectivity again after this number of lines.
const ROUND: u32 = 4096;
/// Number of lines used to measure the selectivity.
const SAMPLE: u32 = 64;

/// Rejects lines that are missing a required substring or that fail the label filters after a partial parse.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    texts: Vec<Text>,
    labels: Option<LabelProbe>,
}

/// A needle that a line must satisfy, with its compiled searcher.
#[derive(Clone, Debug)]
struct Text {
    needle: Needle,
    finder: Finder,
    /// Whether a label of the current stream satisfies the needle, so that its lines need not contain it.
    is_in_stream: bool,
}

/// Extracts only the labels used by the filters that directly follow the first parser, and runs those
/// filters.
#[derive(Clone, Debug)]
struct LabelProbe {
    /// Number of steps up to and including the last of those filters.
    end: usize,
    wanted: Wanted,
    seen: u32,
    passed: u32,
}

impl Probe {
    /// Returns `None` if the query cannot benefit from a prefilter. `line_filter_count` is the number of
    /// leading line filters, which are not among the steps passed to [`Prefilter::may_match`].
    pub(super) fn new(log: &LogExpr, plan: &Plan<'_>, filters: usize) -> Option<Self> {
        let stages = &plan.stages[filters..];
        let parser = stages.iter().position(|stage| matches!(stage, Stage::Parser(_)))?;
        // A case-insensitive search is no faster than parsing the line.
        let needles = of_labels(log).into_iter().filter(|needle| !needle.ignore_case);
        let texts =
            needles.map(|needle| Text { finder: Finder::new(&needle.any), needle, is_in_stream: false });
        let texts: Vec<_> = texts.collect();
        let labels = LabelProbe::new(stages, parser, plan.wanted.as_ref());
        (!texts.is_empty() || labels.is_some()).then_some(Self { texts, labels })
    }

    pub(super) fn set_stream(&mut self, labels: &Labels) {
        for text in &mut self.texts {
            text.is_in_stream = text.needle.is_in_labels(labels);
        }
    }

    /// Returns false if the label filters are certain to drop the line.
    pub(super) fn passes(
        &mut self,
        steps: &mut [Step],
        record: &Record<'_>,
        labels: &mut LineLabels,
    ) -> bool {
        let has = |text: &Text| {
            text.is_in_stream
                || text.finder.is_in(record.line)
                || record.metadata.iter().any(|(_, value)| text.finder.is_in(value))
        };
        self.texts.iter().all(has)
            && self.labels.as_mut().is_none_or(|probe| probe.passes(steps, record, labels))
    }
}

impl LabelProbe {
    fn new(stages: &[&Stage], parser: usize, wanted: Option<&Wanted>) -> Option<Self> {
        let reads_all = match stages[parser] {
            Stage::Parser(Parser::Json(fields) | Parser::Logfmt { fields, .. }) => fields.is_empty(),
            _ => false,
        };
        let is_filter = |stage: &&Stage| matches!(stage, Stage::Label(_)) && !looks_at_errors(stage);
        let behind = stages[parser + 1..].iter().take_while(|stage| is_filter(stage)).count();
        // If the parser already extracts only a few labels, a partial parse saves nothing.
        if !reads_all || behind == 0 || wanted.is_some() || !stages[..parser].iter().all(is_filter) {
            return None;
        }
        let end = parser + 1 + behind;
        let mut names = Vec::new();
        for stage in &stages[parser + 1..end] {
            if let Stage::Label(filter) = stage {
                each_label(filter, &mut |label| names.push(label.to_owned()));
            }
        }
        Some(Self { end, wanted: Wanted::new(names), seen: 0, passed: 0 })
    }

    fn passes(&mut self, steps: &mut [Step], record: &Record<'_>, labels: &mut LineLabels) -> bool {
        self.seen = (self.seen + 1) % ROUND;
        if self.seen == 0 {
            self.passed = 0;
        }
        // Skip the check if most sampled lines passed, because passing lines are parsed twice.
        if self.seen > SAMPLE && self.passed > SAMPLE / 2 {
            return true;
        }
        labels.begin(record.metadata);
        let mut work = Work {
            labels,
            wanted: Some(&self.wanted),
            original: record.line,
            text: &mut String::new(),
            is_rewritten: false,
            spare: &mut String::new(),
            time_ns: record.time_ns,
            now_ns: 0,
        };
        let passes = steps[..self.end].iter_mut().all(|step| step.run(&mut work));
        self.passed += u32::from(passes && self.seen <= SAMPLE);
        passes
    }
}
