//! Log ingestion rules, which drop, sample, mask or relabel log records before they are stored.
//!
//! This module parses and compiles the text of a rule file; the caller reads the file. A rule selects records
//! with a LogQL query and applies one action to them. The rules run between decoding and routing, for all
//! protocols; see [`apply`]. Masks can also apply to spans and exemplars; see [`signal_masks`].

mod apply;
mod dry_run;
mod file;
mod mask;
mod matching;
mod relabel;
mod retry_key;
mod sample;
mod signal_masks;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tricord_model::Tenant;

use self::apply::RuleStep;
use self::file::RuleFile;
use self::mask::HashKey;
use crate::error::Error;

pub(crate) use apply::RuleSink;
pub use dry_run::DryRunRecord;
pub use file::KeySource;
pub(crate) use file::MaskSignal;
pub(crate) use mask::is_identifier;
pub use retry_key::{RetryKey, RetryKeyProvider};
pub(crate) use signal_masks::SignalMasks;

/// Maximum number of rules in a file.
const MAX_RULES: usize = 250;

/// The compiled rules of a rule file, in evaluation order.
pub struct LogRules {
    steps: Vec<RuleStep>,
    /// Idle copies of `steps`, reused by later requests because a regex with a warm cache is several times
    /// faster than a new one.
    step_pool: Mutex<Vec<Vec<RuleStep>>>,
    /// Set if the file has a `hash_key`.
    retry_key: Option<RetryKey>,
}

impl std::fmt::Debug for LogRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogRules").field("rules", &self.steps.len()).finish_non_exhaustive()
    }
}

impl LogRules {
    /// Returns the location of the hash key that a rule file specifies, if any.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file cannot be parsed.
    pub fn key_source(text: &str) -> Result<Option<KeySource>, Error> {
        RuleFile::parse(text).map(|file| file.hash_key).map_err(Error::Invalid)
    }

    /// Compiles the text of a rule file. `key` is the hash key, read from the location that
    /// [`LogRules::key_source`] returns.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file, the key or a rule is invalid. The message names the invalid rule.
    pub fn new(text: &str, key: Option<&[u8]>) -> Result<Self, Error> {
        let file = RuleFile::parse(text).map_err(Error::Invalid)?;
        let retry_key = key.map(RetryKey::from_hash_key);
        let key = key.map(HashKey::new).transpose().map_err(Error::Invalid)?;
        if file.rules.len() > MAX_RULES {
            let reason =
                format!("file has {} rules, which exceeds the limit of {MAX_RULES}", file.rules.len());
            return Err(Error::Invalid(reason));
        }

        let mut steps: Vec<RuleStep> = Vec::with_capacity(file.rules.len());
        for (index, config) in file.rules.into_iter().enumerate() {
            let name = file::describe_rule(index, &config);
            let invalid = |reason: String| {
                let index = index.to_string();
                let message = format!("{name}: {reason}");
                Error::Invalid(
                    tricord_yaml::Error::at_path(text, ["rules", index.as_str()], message).to_string(),
                )
            };

            let step = file::parse_rule(config).and_then(|rule| RuleStep::new(rule, key.as_ref()));
            let step = step.map_err(invalid)?;
            if steps.iter().any(|earlier| earlier.rule.name == step.rule.name) {
                return Err(invalid("an earlier rule has the same name".to_owned()));
            }
            steps.push(step);
        }

        Ok(Self { steps, step_pool: Mutex::default(), retry_key })
    }

    /// Returns each rule's name and the number of records that it has dropped or changed.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.steps.iter().map(|step| (step.rule.name.as_str(), step.rule.records.get()))
    }

    /// Replaces each rule's counter with the counter that `make_counter` returns for the rule's name and
    /// result label.
    pub fn register_counters(&mut self, make_counter: impl Fn(&str, &'static str) -> Counter) {
        for step in &mut self.steps {
            if let Some(rule) = Arc::get_mut(&mut step.rule) {
                let is_drop_rule = rule.action.drops_records();
                rule.records = make_counter(&rule.name, if is_drop_rule { "dropped" } else { "changed" });
            }
        }
    }

    /// Returns whether any rule applies to the tenant.
    pub(crate) fn applies_to(&self, tenant: &Tenant) -> bool {
        self.steps.iter().any(|step| step.rule.applies_to(tenant))
    }
}

#[cfg(test)]
mod tests;
