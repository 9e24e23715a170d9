//! The events of the notification history, and their queries.
//!
//! An event is committed together with the change that it describes. The lease holder then writes it to the
//! tenant's logs as a line of JSON. A crash can repeat that write, so readers drop lines with the same ID.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::ops::Range;

use serde_json::json;
pub(crate) use tricord_api::types::on_call::{FeedbackVerdict, HistoryEvent, HistoryEventKind as EventKind};
use tricord_model::Tenant;

use crate::backend::NotificationBackend;
use crate::error::Error;

/// The name and value of the label that identifies the history stream.
pub const HISTORY_LABEL: (&str, &str) = ("tricord_event", "notification");

/// Selects events. Empty fields match all events.
#[derive(Clone, Debug, Default)]
pub(crate) struct HistoryQuery {
    pub(crate) range_ms: Range<i64>,
    pub(crate) events: Vec<EventKind>,
    pub(crate) page: String,
    pub(crate) alertname: String,
    pub(crate) receiver: String,
    pub(crate) limit: usize,
}

/// The newest events that match a query, newest first.
pub(crate) struct HistoryResult {
    pub(crate) events: Vec<HistoryEvent>,
    /// Whether the limit was reached, so that older events may be missing.
    pub(crate) is_truncated: bool,
}

impl HistoryQuery {
    pub(crate) async fn run(
        &self,
        backend: &dyn NotificationBackend,
        tenant: &Tenant,
    ) -> Result<HistoryResult, Error> {
        let lines = backend.read_history(tenant, &self.to_logql(), self.range_ms.clone(), self.limit).await?;
        let (query, is_truncated) = (self.clone(), lines.len() >= self.limit);
        let parse = move || {
            let mut ids = HashSet::new();
            let events = lines.iter().filter_map(|line| serde_json::from_str::<HistoryEvent>(line).ok());
            events.filter(|event| query.matches(event) && ids.insert(event.id.clone())).collect()
        };
        Ok(HistoryResult { events: tricord_runtime::blocking(parse).await, is_truncated })
    }

    /// Returns a query for a superset of the matching lines. Line filters are much cheaper than a JSON parser.
    fn to_logql(&self) -> String {
        let mut query = format!("{{{}=\"{}\"}}", HISTORY_LABEL.0, HISTORY_LABEL.1);
        for (prefix, value) in
            [("\"page\":", &self.page), ("\"receiver\":", &self.receiver), ("", &self.alertname)]
        {
            if !value.is_empty() {
                // A JSON string is also a valid LogQL string.
                let _ = write!(query, " |= {}", json!(format!("{prefix}{}", json!(value))));
            }
        }
        if !self.events.is_empty() {
            let names: Vec<String> = self.events.iter().map(|kind| kind.name()).collect();
            let _ = write!(query, " |~ `\"event\":\"({})\"`", names.join("|"));
        }
        query
    }

    pub(crate) fn matches(&self, event: &HistoryEvent) -> bool {
        (self.events.is_empty() || self.events.contains(&event.event))
            && (self.page.is_empty() || self.page == event.page)
            && (self.receiver.is_empty() || self.receiver == event.receiver)
            && (self.alertname.is_empty() || event.alertnames.contains(&self.alertname))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_quoted_for_logql() {
        let query = HistoryQuery {
            events: vec![EventKind::PageOpened, EventKind::Feedback],
            page: "ab".to_owned(),
            alertname: "a\"} or `b".to_owned(),
            ..HistoryQuery::default()
        };
        assert_eq!(
            query.to_logql(),
            r#"{tricord_event="notification"} |= "\"page\":\"ab\"" |= "\"a\\\"} or `b\"" |~ `"event":"(page_opened|feedback)"`"#
        );
    }
}
