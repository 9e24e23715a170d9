//! The data model of Prometheus rule files.
//!
//! In addition to the Prometheus format, groups accept the extra fields of Mimir's ruler, and both rules and
//! groups can set the `language` of their expressions. `read` parses and validates files, and `write`
//! serializes them. `scheduled` adds the rules that run once per period: `sql` and `rollup`.

mod error;
mod kubernetes;
mod read;
mod rollup;
mod scheduled;
mod sql;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;

use tricord_model::{Labels, LabelsBuilder, METRIC_NAME};

pub use error::RuleError;
pub use read::ReadOptions;
pub(crate) use rollup::{BUCKET_LABEL, QUANTILE_LABEL, QUANTILES_ERROR};
pub use rollup::{Rollup, RollupKind};
pub use scheduled::{MAX_LATENESS_MS, ScheduledRule, ScheduledTask};
pub use sql::SqlSink;

use crate::alert_template::AlertTemplate;
use crate::expression::{QueryLanguage, RuleExpression};

/// A parsed rule file. Parsing validates all expressions and templates, so every rule can be evaluated.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RuleFile {
    /// The rule groups. Their names are unique.
    pub groups: Vec<RuleGroup>,
    /// Whether the file contains further YAML documents, which were ignored.
    pub has_more_documents: bool,
}

/// A list of rules that are evaluated in order, at the same timestamps.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RuleGroup {
    /// The group name.
    pub name: String,
    /// The evaluation interval in milliseconds, or `None` for the default.
    pub interval_ms: Option<i64>,
    /// How far the query time lags the evaluation time, in milliseconds, or `None` for the default.
    pub query_offset_ms: Option<i64>,
    /// The maximum number of series or alerts per rule, or 0 for unlimited.
    pub limit: u64,
    /// Labels added to every rule. A rule's labels take precedence.
    pub labels: BTreeMap<String, String>,
    /// The tenants whose data the rules query. If empty, they query the tenant that owns the group.
    pub source_tenants: Vec<String>,
    /// Whether evaluations run at exact multiples of the interval, instead of at a per-group offset.
    pub align_to_interval: bool,
    /// The default language of the group's rules.
    pub language: Option<QueryLanguage>,
    /// The rules, in evaluation order.
    pub rules: Vec<Rule>,
    /// The SQL rules and roll-ups. A group that has any has no other rules.
    pub scheduled_rules: Vec<ScheduledRule>,
}

/// A recording or alerting rule.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Rule {
    /// The name of the recorded metric or of the alert.
    pub name: String,
    /// The query to evaluate.
    pub expression: RuleExpression,
    /// The rule's `language` field, if set.
    pub language: Option<QueryLanguage>,
    /// The group's labels merged with the rule's labels, with templates unexpanded.
    pub labels: BTreeMap<String, String>,
    /// The labels set on the rule itself.
    pub rule_labels: BTreeMap<String, String>,
    /// Whether this is a recording or an alerting rule.
    pub kind: RuleKind,
}

/// The type of a rule.
#[derive(Clone, Debug, PartialEq)]
pub enum RuleKind {
    /// The result is written as series.
    Recording,
    /// Each series in the result is an alert.
    Alerting(AlertingRule),
}

/// The fields that only alerting rules have.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AlertingRule {
    /// How long a series must be present before its alert fires, in milliseconds.
    pub for_ms: i64,
    /// How long an alert keeps firing after its series disappears, in milliseconds.
    pub keep_firing_for_ms: i64,
    /// The annotations, with templates unexpanded.
    pub annotations: BTreeMap<String, String>,
    /// The parsed templates of [`Rule::labels`].
    pub(crate) label_templates: Vec<(String, AlertTemplate)>,
    /// The parsed templates of `annotations`.
    pub(crate) annotation_templates: Vec<(String, AlertTemplate)>,
}

impl Rule {
    /// Returns the alerting fields, or `None` for a recording rule.
    #[must_use]
    pub fn alerting(&self) -> Option<&AlertingRule> {
        match &self.kind {
            RuleKind::Recording => None,
            RuleKind::Alerting(alerting) => Some(alerting),
        }
    }

    /// Returns whether the rule has no `language` and its expression is valid in both PromQL and LogQL.
    fn is_ambiguous(&self) -> bool {
        self.language.is_none() && self.expression.is_ambiguous()
    }

    /// Returns the labels that a recording rule writes for one series of its query result.
    #[must_use]
    pub fn output_labels(&self, labels: &Labels) -> Labels {
        let mut builder = labels.to_builder();
        builder.set(METRIC_NAME, &self.name);
        set_all(&mut builder, &self.labels);
        builder.finish()
    }

    /// Returns whether two rules have the same kind, name and labels. Such a rule keeps its state when its
    /// group changes.
    pub(crate) fn has_same_identity(&self, other: &Self) -> bool {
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

fn label_name_error(name: &str) -> Option<String> {
    match name {
        "" => Some("label name must not be empty".to_owned()),
        METRIC_NAME => {
            Some(format!("a rule cannot set the label {METRIC_NAME}, which is determined by record or alert"))
        }
        _ => None,
    }
}

impl RuleGroup {
    /// Returns a copy for clients of the Mimir and Loki ruler APIs. Some of them, including Grafana, reject
    /// unknown fields, so the group's labels move to its rules and `language` is omitted.
    #[must_use]
    pub fn for_api_clients(&self) -> Self {
        let mut group = self.clone();
        group.labels.clear();
        group.language = None;
        for rule in &mut group.rules {
            rule.rule_labels.clone_from(&rule.labels);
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
            rule.language = Some(QueryLanguage::LogQl);
            rule.expression.switch_to_logql();
        }
    }

    /// Copies the language of each unchanged expression from `previous`, unless the new rule or group sets
    /// one. This is necessary because clients edit and resubmit the output of [`RuleGroup::for_api_clients`],
    /// which has no `language` fields.
    pub fn inherit_languages(&mut self, previous: &Self) {
        let has_no_group_language = self.language.is_none();
        for rule in self.rules.iter_mut().filter(|rule| has_no_group_language && rule.language.is_none()) {
            let has_same_text = |old_rule: &&Rule| old_rule.expression.text() == rule.expression.text();
            let Some(old_rule) = previous.rules.iter().find(has_same_text) else { continue };
            if old_rule.expression.language() != rule.expression.language() || rule.expression.is_ambiguous()
            {
                rule.language = Some(old_rule.expression.language());
                rule.expression = old_rule.expression.clone();
            }
        }
    }
}
