//! Dry runs of log rules, which show a rule's author how a line would be stored.

use serde_json::json;
use tricord_model::{Labels, LogRow, Tenant};

use super::{LogRules, RuleSink};
use crate::decode::DecodeBudget;
use crate::decode::logs::{RecordCollector, RecordSink, push};
use crate::error::Error;

/// A log record after all rules have been applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DryRunRecord {
    /// The stream labels.
    pub stream: Labels,
    /// The structured metadata.
    pub metadata: Labels,
    /// The log line.
    pub line: String,
}

impl RecordSink for Option<DryRunRecord> {
    fn push_record(&mut self, stream: &[(&str, &str)], row: &LogRow<'_>) -> bool {
        let labels = |pairs: &[(&str, &str)]| Labels::from_pairs(pairs.iter().copied());
        *self = Some(DryRunRecord {
            stream: labels(stream),
            metadata: labels(row.metadata),
            line: row.line.to_owned(),
        });
        true
    }
}

impl LogRules {
    /// Applies the rules to a line as if `tenant` had pushed it to `stream`, which has the form `{a="b",…}`.
    /// Returns `None` if a rule drops the line.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `stream` is not a valid label set or the record is rejected.
    pub fn dry_run(&self, tenant: &Tenant, stream: &str, line: &str) -> Result<Option<DryRunRecord>, Error> {
        let entry = json!({"ts": "2026-01-01T00:00:00Z", "line": line});
        let body = json!({"streams": [{"labels": stream, "entries": [entry]}]}).to_string();
        let mut result = None;
        let mut budget = DecodeBudget::new(usize::MAX);
        let mut rule_sink = RuleSink::new(self, tenant, &mut result, usize::MAX);
        let mut collector = RecordCollector::new(&mut rule_sink, &mut budget, 0);
        push::decode_json(&body, &mut collector)?;
        let reasons = std::mem::take(&mut collector.rejected.reasons);
        drop(rule_sink);
        match reasons.into_iter().next() {
            Some(reason) => Err(Error::Invalid(reason)),
            None => Ok(result),
        }
    }
}
