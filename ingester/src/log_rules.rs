//! Rules that log records pass before they are stored: they drop, sample, mask and relabel. People write them into a file,
//! which the process reads; here is what its text means.
//!
//! A rule looks at records in LogQL's words and does one thing with those that match. Records of all protocols meet the rules
//! between their decoder and the routing; see [`apply`].

mod apply;
mod file;
mod mask;
mod matching;
mod relabel;
mod sample;
mod trial;

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tricord_model::Tenant;

use self::apply::{Action, Step};
use self::file::File;
use self::mask::HashKey;
use crate::error::Error;

pub(crate) use apply::Ruled;
pub use file::KeySource;
pub use trial::Tried;

/// The most rules in a file.
const MAX_RULES: usize = 250;

/// The rules of a file, in their order.
pub struct LogRules {
    steps: Vec<Step>,
    /// Steps that no request uses now: a regular expression that has warmed up is several times as fast as a new one.
    spare: Mutex<Vec<Vec<Step>>>,
}

impl std::fmt::Debug for LogRules {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogRules").field("rules", &self.steps.len()).finish_non_exhaustive()
    }
}

impl LogRules {
    /// Where the file says that the key for hashes is.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the reason.
    pub fn key_source(text: &str) -> Result<Option<KeySource>, Error> {
        File::parse(text).map(|file| file.hash_key).map_err(Error::Invalid)
    }

    /// The rules of a file with this text. `key` is what [`LogRules::key_source`] leads to.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the rule and the reason.
    pub fn new(text: &str, key: Option<&[u8]>) -> Result<Self, Error> {
        let file = File::parse(text).map_err(Error::Invalid)?;
        let key = key.map(HashKey::new).transpose().map_err(Error::Invalid)?;
        if file.rules.len() > MAX_RULES {
            let reason = format!("there are {} rules, {MAX_RULES} are allowed", file.rules.len());
            return Err(Error::Invalid(reason));
        }
        let mut steps: Vec<Step> = Vec::with_capacity(file.rules.len());
        for (at, written) in file.rules.into_iter().enumerate() {
            let name = file::name(at, &written);
            let invalid = |reason: String| {
                let (index, message) = (at.to_string(), format!("{name}: {reason}"));
                Error::Invalid(
                    tricord_yaml::Error::at_path(text, ["rules", index.as_str()], message).to_string(),
                )
            };
            let step = file::rule(written).and_then(|rule| Step::new(rule, key.as_ref()));
            let step = step.map_err(invalid)?;
            if steps.iter().any(|other| other.rule.name == step.rule.name) {
                return Err(invalid("an earlier rule has the same name".to_owned()));
            }
            steps.push(step);
        }
        Ok(Self { steps, spare: Mutex::default() })
    }

    /// Each rule with the number of records that it has dropped or changed.
    pub fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.steps.iter().map(|step| (step.rule.name.as_str(), step.rule.records.get()))
    }

    /// Counts records by rule and result in counters from elsewhere.
    pub(crate) fn count_in(&mut self, counter: impl Fn(&str, &'static str) -> Counter) {
        for step in &mut self.steps {
            if let Some(rule) = Arc::get_mut(&mut step.rule) {
                let drops = matches!(rule.action, Action::Drop | Action::Keep(_));
                rule.records = counter(&rule.name, if drops { "dropped" } else { "changed" });
            }
        }
    }

    /// Whether any rule looks at this tenant's records.
    pub(crate) fn concern(&self, tenant: &Tenant) -> bool {
        self.steps.iter().any(|step| step.rule.concerns(tenant))
    }
}

#[cfg(test)]
mod tests;
