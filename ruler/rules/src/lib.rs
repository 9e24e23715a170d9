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

mod alert_template;
mod dependencies;
mod error;
mod expression;
mod file;
mod language_guess;
mod rollup;
mod schedule;
mod settings;
mod state;
mod vector_element;

pub use dependencies::{RuleDependencies, supports_range_evaluation};
pub use error::QueryError;
pub use expression::{QueryLanguage, RuleExpression};
pub use file::{
    AlertingRule, ReadOptions, Rollup, RollupKind, Rule, RuleError, RuleFile, RuleGroup, RuleKind,
    ScheduledRule, ScheduledTask, SqlSink,
};
pub use language_guess::starts_with_selector;
pub use rollup::{
    IncrementBalance, Increments, InputLedger, RollupAggregator, RollupQuery, RollupResult,
    add_zero_increments,
};
pub use schedule::GroupSchedule;
pub use settings::EvaluationSettings;
pub use state::{
    Alert, AlertNotification, AlertState, GroupState, Outage, RuleHealth, RuleOutcome, RuleState,
};
pub use vector_element::{TemplateQueryFn, VectorElement, samples_at_step};
