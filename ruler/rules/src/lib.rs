//! Recording and alerting rules, evaluated as Prometheus does, without a clock and without I/O.
//!
//! [`RuleFile::read`] and [`RuleGroup::read`] check everything, so that whatever they answer can be evaluated. Whoever runs
//! a group holds a [`GroupState`] and does for each round of its [`Schedule`], rule by rule:
//!
//! 1. ask [`Rule::expression`] at [`GroupState::query_time_ms`], and make [`Element`]s of the answer with [`elements_at`],
//! 2. [`GroupState::evaluate`],
//! 3. store the [`Outcome::samples`],
//! 4. [`GroupState::finish`], with the outcome and whether it was stored;
//!
//! and at the end of the round sends the [`GroupState::notices`].
//!
//! Rounds that were missed are made up for in the same way and in their order, without notices; [`Dependencies`] tells
//! whether one range query for each rule can answer all of them. A changed group goes on with [`GroupState::replace`], and
//! one that was evaluated elsewhere with [`GroupState::rebuild`].

mod dependencies;
mod expression;
mod file;
mod language_guess;
mod schedule;
mod settings;
mod state;
mod text;
mod vector_sample;

pub use dependencies::{Dependencies, may_go_by_range};
pub use expression::{Expression, Language};
pub use file::{Alerting, ReadOptions, Rule, RuleError, RuleFile, RuleGroup, RuleKind};
pub use language_guess::starts_with_selector;
pub use schedule::Schedule;
pub use settings::Settings;
pub use state::{Alert, AlertState, Change, GroupState, Health, Notification, Outcome, RuleState};
pub use vector_sample::{Element, Query, elements_at};
