//! Rules on trial: what would become of a line, for those who write them.

use serde_json::json;
use tricord_model::{Labels, LogRow, Tenant};

use super::{LogRules, Ruled};
use crate::decode::Allowance;
use crate::decode::logs::{Recorder, Records, push};
use crate::error::Error;

/// What the rules leave of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// The labels of its stream.
    pub stream: Labels,
    /// Its metadata.
    pub metadata: Labels,
    /// Its text.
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
    /// What becomes of a tenant's line that is pushed to the stream `{a="b",…}`; none where a rule drops it.
    ///
    /// # Errors
    /// [`Error::Invalid`] where that is no stream.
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
