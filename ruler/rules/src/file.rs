//! Files with groups of rules, in the format of Prometheus: what they hold, and how it is written.
//!
//! Beyond Prometheus, groups have the further fields of Mimir's ruler, and rules and groups may name the `language` of
//! their expressions. Reading is in `read`, with all its errors in `error`.

mod error;
mod kubernetes;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;

use tricord_model::{Labels, LabelsBuilder};

pub use error::RuleError;
pub use read::ReadOptions;

use crate::expression::{Expression, Language};
use crate::text::Text;

/// What a file holds. Reading checks everything, so that all of it can be evaluated.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RuleFile {
    /// The groups, whose names differ.
    pub groups: Vec<RuleGroup>,
    /// Whether the file has more YAML documents, which are not read.
    pub has_more_documents: bool,
}

/// Rules that are evaluated together, one after the other.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RuleGroup {
    /// The name.
    pub name: String,
    /// The time from one evaluation to the next, in milliseconds; `None` takes the default.
    pub interval_ms: Option<i64>,
    /// How far in the past the rules are evaluated, in milliseconds; `None` takes the default.
    pub query_offset_ms: Option<i64>,
    /// The most series or alerts of each rule; 0 for any number.
    pub limit: u64,
    /// Labels for all rules; those of a rule win.
    pub labels: BTreeMap<String, String>,
    /// The tenants whose data is read; none for the group's own.
    pub source_tenants: Vec<String>,
    /// Evaluations lie at multiples of the interval rather than at a time of the group's own between them.
    pub align_to_interval: bool,
    /// The language of rules that name none.
    pub language: Option<Language>,
    /// The rules, in the order of their evaluation.
    pub rules: Vec<Rule>,
}

/// A rule.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Rule {
    /// The name of the metric that is recorded, or of the alert.
    pub name: String,
    /// What is evaluated.
    pub expression: Expression,
    /// The language as the file names it.
    pub language: Option<Language>,
    /// The rule's own labels with those of the group below them, as they are written in the file.
    pub labels: BTreeMap<String, String>,
    /// The labels that the rule itself names.
    pub own_labels: BTreeMap<String, String>,
    /// What becomes of the result.
    pub kind: RuleKind,
}

/// What becomes of a rule's result.
#[derive(Clone, Debug, PartialEq)]
pub enum RuleKind {
    /// It is written as series.
    Recording,
    /// Each series of it is an alert.
    Alerting(Alerting),
}

/// What an alerting rule has beyond a recording one.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Alerting {
    /// How long a series must be there before its alert fires, in milliseconds.
    pub for_ms: i64,
    /// How long an alert goes on firing without its series, in milliseconds.
    pub keep_firing_for_ms: i64,
    /// The annotations as they are written in the file.
    pub annotations: BTreeMap<String, String>,
    /// The templates of [`Rule::labels`].
    pub(crate) label_texts: Vec<(String, Text)>,
    /// The templates of the annotations.
    pub(crate) annotation_texts: Vec<(String, Text)>,
}

impl Rule {
    /// What only alerting rules have.
    #[must_use]
    pub fn alerting(&self) -> Option<&Alerting> {
        match &self.kind {
            RuleKind::Recording => None,
            RuleKind::Alerting(alerting) => Some(alerting),
        }
    }

    /// Returns whether the rule has no `language` and its expression is valid in both PromQL and LogQL.
    fn is_ambiguous(&self) -> bool {
        self.language.is_none() && self.expression.is_ambiguous()
    }

    /// The series of a recording rule from a series of its result.
    pub(crate) fn recorded(&self, labels: &Labels) -> Labels {
        let mut builder = labels.to_builder();
        builder.set(tricord_model::METRIC_NAME, &self.name);
        set_all(&mut builder, &self.labels);
        builder.finish()
    }

    /// Whether two rules stand for the same one before and after a change: their names and labels are equal.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.alerting().is_some() == other.alerting().is_some()
            && self.name == other.name
            && self.labels == other.labels
    }
}

fn set_all(builder: &mut LabelsBuilder, labels: &BTreeMap<String, String>) {
    labels.iter().for_each(|(name, value)| {
        builder.set(name, value);
    });
}

impl RuleGroup {
    /// The group for clients of Mimir's and Loki's rulers, Grafana among them, which refuse a list with fields that they do
    /// not know: labels of the group stand in its rules, and languages are left out.
    #[must_use]
    pub fn for_clients(&self) -> Self {
        let mut group = self.clone();
        group.labels.clear();
        group.language = None;
        for rule in &mut group.rules {
            rule.own_labels.clone_from(&rule.labels);
            rule.language = None;
        }
        group
    }

    /// Switches to LogQL every rule that has no `language` and is valid in both PromQL and LogQL.
    pub fn prefer_logql(&mut self) {
        if self.language.is_some() {
            return;
        }
        for rule in self.rules.iter_mut().filter(|rule| rule.is_ambiguous()) {
            rule.language = Some(Language::LogQl);
            rule.expression.switch_to_logql();
        }
    }

    /// Expressions that stand in the group before a change keep the language that they have there, unless the new group
    /// names one: what comes back from [`RuleGroup::for_clients`] says none.
    pub fn keep_languages(&mut self, before: &Self) {
        let is_free = self.language.is_none();
        for rule in self.rules.iter_mut().filter(|rule| is_free && rule.language.is_none()) {
            let is_same = |known: &&Rule| known.expression.text() == rule.expression.text();
            let Some(known) = before.rules.iter().find(is_same) else { continue };
            if known.expression.language() != rule.expression.language() || rule.expression.is_ambiguous() {
                rule.language = Some(known.expression.language());
                rule.expression = known.expression.clone();
            }
        }
    }
}
