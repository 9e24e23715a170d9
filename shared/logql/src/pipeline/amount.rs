//! A fast path for a label that the query only uses as a number, by unwrapping it or comparing it with
//! numbers. Lines that differ only in that label do not have to run through the pipeline individually.

use super::filter::{Filter, Test, each_label};
use super::labels::{ERROR, LineLabels, SUFFIX, Wanted};
use super::number::converted;
use super::shorten::MARK;
use super::step::{Step, Work};
use super::{Needs, Short};
use crate::ast::{Conversion, LabelFilter, Stage, Unwrap};

/// To trace which words of a line end up in the label, each word is replaced by a numeric marker: this
/// prefix, followed by the word's index.
const SAMPLE: &str = "73105";
/// Width of the zero-padded index in a marker.
const DIGITS: usize = 3;

/// A label that is only used as a number, with the comparisons and the conversion that the query applies to
/// it.
#[derive(Clone, Debug)]
pub struct Amount {
    label: String,
    tests: Vec<Test>,
    unwrap: Option<Conversion>,
}

/// The outcome of evaluating the numeric label of a line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Weighed {
    /// A comparison failed, so the line is dropped.
    No,
    /// All comparisons passed. Holds the unwrapped value, or 0 if the query has no `unwrap`.
    Yes(f64),
}

/// The value of the numeric label, as a template for lines that differ only in their variable words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmountText {
    /// The label value, with the placeholder byte `0x01` for each variable word.
    pub text: String,
    /// For each placeholder, the index of its word in the full line.
    pub words: Vec<usize>,
}

impl Amount {
    /// Returns `None` if no label is used only as a number.
    pub(super) fn new(stages: &[&Stage], unwrap: Option<&Unwrap>, needs: &Needs) -> Option<Self> {
        let Needs::Only(needed) = needs else { return None };
        let parser = stages.iter().position(|stage| matches!(stage, Stage::Parser(_)))?;
        let mut filters = Vec::new();
        for stage in &stages[parser + 1..] {
            let Stage::Label(filter) = stage else { return None };
            each_of_all(filter, &mut filters);
        }
        unwrap.into_iter().flat_map(|unwrap| &unwrap.filters).for_each(|one| each_of_all(one, &mut filters));
        let compared = || filters.iter().find_map(|filter| Some(test(filter)?.0));
        let label = unwrap.map(|unwrap| unwrap.label.clone()).or_else(compared)?;
        let looks_at = |filter: &LabelFilter| {
            let mut found = false;
            each_label(filter, &mut |name| found |= name == label);
            found
        };
        let is_early =
            stages[..parser].iter().any(|stage| !matches!(stage, Stage::Label(one) if !looks_at(one)));
        if is_early || label == ERROR || label.ends_with(SUFFIX) || needed.contains(&label) {
            return None;
        }
        let mut tests = Vec::new();
        for filter in filters.into_iter().filter(|filter| looks_at(filter)) {
            tests.push(test(filter)?.1);
        }
        Some(Self { label, tests, unwrap: unwrap.map(|unwrap| unwrap.conversion) })
    }

    /// Returns the name of the label.
    #[must_use]
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Evaluates the comparisons and the `unwrap` on a label value. Returns `None` if the value cannot be
    /// converted, in which case the line must run through the pipeline.
    #[must_use]
    pub fn weigh(&self, text: &str) -> Option<Weighed> {
        let value = match self.unwrap {
            Some(conversion) => converted(conversion, text).ok()?,
            None => 0.0,
        };
        let mut passes = true;
        for test in &self.tests {
            passes &= test.holds(text).ok()?;
        }
        Some(if passes { Weighed::Yes(value) } else { Weighed::No })
    }

    /// Runs `parser` on a projected line to find the words that make up the label's value. Returns `None` if
    /// that fails, or if another label contains one of these words.
    pub(super) fn find(&self, parser: &Step, wanted: Option<&Wanted>, short: &Short) -> Option<AmountText> {
        if short.text.contains(SAMPLE) || short.words.len() >= 10usize.pow(DIGITS as u32) {
            return None;
        }
        let mut sample = String::with_capacity(2 * short.text.len());
        for (at, part) in short.text.split(MARK).enumerate() {
            if at > 0 {
                sample.push_str(&format!("{SAMPLE}{:0DIGITS$}", at - 1));
            }
            sample.push_str(part);
        }
        let mut labels = LineLabels::default();
        labels.begin(&[]);
        let mut work = Work {
            labels: &mut labels,
            wanted,
            original: &sample,
            text: &mut String::new(),
            is_rewritten: false,
            spare: &mut String::new(),
            time_ns: 0,
            now_ns: 0,
        };
        if !parser.clone().run(&mut work) || labels.get(ERROR).is_some_and(|error| !error.is_empty()) {
            return None;
        }
        let (mut text, mut places) = (String::new(), Vec::new());
        for (at, part) in labels.get(&self.label)?.split(SAMPLE).enumerate() {
            let (place, rest) = if at == 0 { ("", part) } else { part.split_at_checked(DIGITS)? };
            if at > 0 {
                places.push(place);
                text.push(MARK);
            }
            text.push_str(rest);
        }
        let has = |value: &str| places.iter().any(|place| value.contains(&format!("{SAMPLE}{place}")));
        if labels.iter().any(|(name, value, _)| name != self.label && has(value)) {
            return None;
        }
        let word = |place: &&str| short.words.get(place.parse::<usize>().ok()?).copied();
        let words = places.iter().map(word).collect::<Option<Vec<_>>>()?;
        Some(AmountText { text, words })
    }
}

/// Flattens nested `and` filters into a list of filters that must all match.
fn each_of_all<'f>(filter: &'f LabelFilter, all: &mut Vec<&'f LabelFilter>) {
    match filter {
        LabelFilter::And(left, right) => {
            each_of_all(left, all);
            each_of_all(right, all);
        }
        _ => all.push(filter),
    }
}

/// Returns the label and the comparison if `filter` is a numeric comparison.
fn test(filter: &LabelFilter) -> Option<(String, Test)> {
    match Filter::new(filter) {
        Ok(Filter::Compared(label, test)) => Some((label, test)),
        _ => None,
    }
}
