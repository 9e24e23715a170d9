//! Evaluates recording and alerting rules with Prometheus semantics. This crate has no clock and does no I/O.
//!
//! [`RuleFile::parse`] and [`RuleGroup::parse`] validate their input, so every group that they return can be
//! evaluated. The caller keeps a [`GroupState`] per group. At each timestamp of the group's
//! [`GroupSchedule`], it does the following for each rule:
//!
//! 1. Query [`Rule::expression`] at [`GroupState::query_time_ms`], and convert the result to
//!    [`VectorElement`]s with [`samples_at_step`].
//! 2. Call [`GroupState::evaluate`].
//! 3. Write the [`RuleOutcome::samples`].
//! 4. Call [`GroupState::commit`] with the outcome and the result of the write.
//!
//! After the last rule, the caller sends the alerts from [`GroupState::take_due_notifications`].
//!
//! Missed evaluations are caught up in the same way, oldest first and without notifications.
//! [`RuleDependencies`] determines whether one range query per rule can cover all of them.
//! [`GroupState::replace_group`] applies a changed group definition, and [`GroupState::rebuild`] restores the
//! state of a group that another process evaluated.
//!
//! A [`ScheduledRule`] runs once per period instead. [`RollupAggregator`] computes one period of a roll-up.
//! [`ScheduledMetrics`] adapts the expressions that read the results of such rules.

mod alert_template;
mod data_gap;
mod dependencies;
mod error;
mod expression;
mod file;
mod language_guess;
mod late_data;
mod partial_data;
mod recheck_policy;
mod rollup;
mod schedule;
mod scheduled_metrics;
mod settings;
mod state;
mod vector_element;

pub use dependencies::{RuleDependencies, supports_range_evaluation};
pub use error::QueryError;
pub use expression::{QueryLanguage, RuleExpression};
pub use file::{
    AlertingRule, MAX_LATENESS_MS, ReadOptions, Rollup, RollupKind, Rule, RuleError, RuleFile, RuleGroup,
    RuleKind, ScheduledRule, ScheduledTask, SqlSink,
};
pub use language_guess::starts_with_selector;
pub use late_data::{LATE_FIRING_MS, LateDataPolicy, ResultTrend};
pub use rollup::{
    EDIT_NOTICE, GapSearch, IncrementBalance, Increments, InputLedger, LOST_TAGS_NOTICE, OLD_SAMPLES_NOTICE,
    ROLLUP_NOTICES, RollupAggregator, RollupQuery, RollupResult, add_zero_increments,
};
pub use schedule::GroupSchedule;
pub use scheduled_metrics::{MetricReader, ScheduledMetrics};
pub use settings::EvaluationSettings;
pub use state::{
    ALERT_NAME_LABEL, ALERTS, Alert, AlertNotification, AlertState, FiringHistory, GroupState, LATE_ALERTS,
    Outage, PartialResult, RuleHealth, RuleOutcome, RuleState, SettledResults,
};
pub use vector_element::{TemplateQueryFn, VectorElement, samples_at_step};
