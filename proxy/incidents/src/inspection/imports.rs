//! Distinguishes the end of imported data from data that has stopped arriving.
//!
//! Both are the same in storage. But continuous inspection finds a real silence soon after it starts, so one that appears
//! much later has been imported. That observation is stored, because no other process can repeat it.

use std::collections::BTreeMap;

use tricord_api::types::inspection::{Finding, Severity};
use tricord_correlation::period::{DAY_MS, MINUTE_MS};
use tricord_proxy_engine::Error;

use super::context::InspectionContext;
use super::{IngestionState, lower_severity, missing_data};
use crate::incidents::{end_s, has_finding};

const DOCUMENT_KIND: &str = "imports";
const DOCUMENT_NAME: &str = "ends";
/// Continuous inspection finds a silence within this time.
const MAX_DETECTION_DELAY_MS: i64 = 35 * MINUTE_MS;

/// The time at which each import was noticed, by the time at which its data ends. Both are Unix milliseconds.
type ImportEnds = BTreeMap<i64, i64>;

/// Lowers the findings about missing data to `info` if an import explains them.
pub(super) async fn discount(context: &InspectionContext<'_>, findings: &mut [Finding]) -> Result<(), Error> {
    let time_ms = context.window.end_ms;
    let overdue_ms = time_ms - MAX_DETECTION_DELAY_MS;
    let onset_ms = |finding: &Finding| finding.onset_s.map_or(time_ms, |onset_s| onset_s * 1000);
    let is_unexpected = |finding: &&mut Finding| {
        let is_recorded =
            |incident| has_finding(incident, finding) && end_s(incident) > onset_ms(finding) / 1000;
        finding.check == missing_data::CHECK_NAME
            && finding.severity > Severity::Info
            && onset_ms(finding) < overdue_ms
            && !context.incidents.iter().any(is_recorded)
    };

    let unexpected = Vec::from_iter(findings.iter_mut().filter(is_unexpected));
    if unexpected.is_empty() {
        return Ok(());
    }

    let is_import = match context.request.ingestion {
        IngestionState::Unknown => false,
        IngestionState::Receiving => context
            .resources
            .directory
            .entries()
            .iter()
            .all(|entry| entry.is_span_metrics() || entry.last_seen_ms < overdue_ms),
        IngestionState::Monitored => true,
    };

    let (_, mut ends): (_, ImportEnds) =
        context.session.list_documents(DOCUMENT_KIND).await?.pop().unwrap_or_default();
    let new_ends = Vec::from_iter(
        unexpected.iter().map(|finding| onset_ms(finding)).filter(|end_ms| !ends.contains_key(end_ms)),
    );
    if is_import && !new_ends.is_empty() {
        ends.retain(|_, noticed_ms| *noticed_ms > time_ms - DAY_MS);
        ends.extend(new_ends.into_iter().map(|end_ms| (end_ms, time_ms)));
        context.session.put_document(DOCUMENT_KIND, DOCUMENT_NAME, &ends).await?;
    }

    for finding in unexpected {
        if ends.get(&onset_ms(finding)).is_some_and(|noticed_ms| *noticed_ms <= time_ms) {
            lower_severity(finding, Severity::Info, "The data seems to have been imported.");
        }
    }
    Ok(())
}
