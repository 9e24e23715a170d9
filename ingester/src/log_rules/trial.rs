//! Dry runs of log rules, which show a rule's author how a line would be stored.

use serde_json::json;
use tricord_model::{Labels, LogRow, Tenant};

use super::{LogRules, Ruled};
use crate::decode::Allowance;
use crate::decode::logs::{Recorder, Records, push};
use crate::error::Error;

/// A log record after all rules have been applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// The stream labels.
    pub stream: Labels,
    /// The structured metadata.
    pub metadata: Labels,
    /// The log line.
    pub line: String,
}

impl Records for Option<Tried> {
    fn record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        let labels = |pairs: &[(&str, &str)]| Labels::from_pairs(pairs.iter().copied());
        *self =
            Some(Tried { stream: labels(stream), metadata: labels(row.metadata), line: row.line.to_owned() });
        true
    }
}

impl LogRules {
    /// Applies the rules to a line as if `tenant` had pushed it to `stream`, which has the form `{a="b",…}`.
    /// Returns `None` if a rule drops the line.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `stream` is not a valid label set or the record is rejected.
    pub fn try_line(&self, tenant: &Tenant, stream: &str, line: &str) -> Result<Option<Tried>, Error> {
        let entry = json!({"ts": "2026-01-01T00:00:00Z", "line": line});
        let body = json!({"streams": [{"labels": stream, "entries": [entry]}]}).to_string();
        let (mut tried, mut allowance) = (None, Allowance::new(usize::MAX));
        let mut ruled = Ruled::new(self, tenant, &mut tried, usize::MAX);
        let mut recorder = Recorder::new(&mut ruled, &mut allowance, 0);
        push::decode_json(&body, &mut recorder)?;
        let refused = std::mem::take(&mut recorder.rejected.reasons);
        drop(ruled);
        match refused.into_iter().next() {
            Some(reason) => Err(Error::Invalid(reason)),
            None => Ok(tried),
        }
    }
}
