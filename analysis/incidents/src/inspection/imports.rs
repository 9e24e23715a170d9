//! Distinguishes the end of imported data from data that has stopped arriving.
//!
//! Both are the same in storage. But continuous inspection finds a real silence soon after it starts, so one that appears
//! much later has been imported. That observation is stored, because no other process can repeat it.

use std::collections::BTreeMap;

use tricord_api::types::inspection::{Finding, Severity};
use tricord_correlation::causes::SILENCE_SYMPTOM;
use tricord_correlation::period::{DAY_MS, MAX_SCRAPE_INTERVAL_MS, MINUTE_MS};
use tricord_engine::Error;
use tricord_promql::value::EvalGrid;

use super::context::{InspectionContext, MIN_DEAD_MS};
use super::{IngestionState, lower_severity, missing_data};

const DOCUMENT_KIND: &str = "imports";
const DOCUMENT_NAME: &str = "ends";
/// Continuous inspection finds a silence within this time.
const MAX_DETECTION_DELAY_MS: i64 = 35 * MINUTE_MS;
/// A silence is recorded from this age on, which is shortly before it could be mistaken for an import.
const MIN_RECORDED_MS: i64 = 25 * MINUTE_MS;
/// Selects the series that Tricord keeps writing for a tenant with rules, pushed groups or heartbeats.
const OWN_SERIES: &str =
    r#"{__name__=~"tricord_rule_group_completed|push_time_seconds|heartbeat_period_seconds"}"#;

/// The start of each silence, with the time at which it was recognized as an import, if it was. Both are Unix milliseconds.
type SilenceRecords = BTreeMap<i64, Option<i64>>;

/// Lowers the new findings about missing data and requests to `info` while the arriving data has not reached the present.
pub(super) fn discount_backlog(context: &InspectionContext<'_>, findings: &mut [Finding]) {
    if !context.request.may_be_catching_up || context.list_running(MIN_DEAD_MS).next().is_some() {
        return;
    }

    for finding in findings.iter_mut().filter(|finding| context.find_incident(finding).is_none()) {
        if finding.check == missing_data::CHECK_NAME || finding.symptom == SILENCE_SYMPTOM {
            lower_severity(finding, Severity::Info, "Older data is still arriving.");
        }
    }
}

/// Returns whether Tricord writes for the tenant, as it did at `since_ms`. The tenant then seems active without any sender.
async fn has_own_writes(context: &InspectionContext<'_>, since_ms: i64) -> Result<bool, Error> {
    let query = format!("group({OWN_SERIES}) and group({OWN_SERIES} @ {})", since_ms / 1000);
    let grid = EvalGrid::instant(context.request.now_ms);
    let series = context.session.evaluate_promql_with_lookback(&query, grid, MAX_SCRAPE_INTERVAL_MS).await?;
    Ok(!series.is_empty())
}

/// Lowers the findings about missing data to `info` if an import explains them.
pub(super) async fn discount(context: &InspectionContext<'_>, findings: &mut [Finding]) -> Result<(), Error> {
    let time_ms = context.window.end_ms;
    let overdue_ms = time_ms - MAX_DETECTION_DELAY_MS;
    let onset_ms = |finding: &Finding| finding.onset_s.map_or(time_ms, |onset_s| onset_s * 1000);
    let is_long_silence = |finding: &&mut Finding| {
        finding.check == missing_data::CHECK_NAME
            && finding.severity > Severity::Info
            && onset_ms(finding) < time_ms - MIN_RECORDED_MS
    };

    let silences = Vec::from_iter(findings.iter_mut().filter(is_long_silence));
    let Some(since_ms) = silences.first().map(|finding| onset_ms(finding)) else { return Ok(()) };

    let may_be_import = match context.request.ingestion {
        IngestionState::Unknown => false,
        IngestionState::Receiving => {
            context.sent.iter().all(|entry| !entry.is_original() || entry.last_seen_ms < overdue_ms)
                && !has_own_writes(context, since_ms).await?
        }
        IngestionState::Monitored => true,
    };

    let (_, stored): (_, SilenceRecords) =
        context.session.list_documents(DOCUMENT_KIND).await?.pop().unwrap_or_default();
    let mut records = stored.clone();
    for finding in silences {
        let start_ms = onset_ms(finding);
        let is_open = context.find_incident(finding).is_some()
            || missing_data::find_outage_start_ms(context).is_some_and(|outage_ms| outage_ms <= start_ms);
        let recognized = records
            .entry(start_ms)
            .or_insert((may_be_import && start_ms < overdue_ms && !is_open).then_some(time_ms));
        if recognized.is_some_and(|recognized_ms| recognized_ms <= time_ms) {
            lower_severity(finding, Severity::Info, "The data seems to have been imported.");
        }
    }

    if records != stored && context.request.ingestion != IngestionState::Unknown {
        context
            .session
            .put_document(DOCUMENT_KIND, DOCUMENT_NAME, &records.split_off(&(time_ms - 2 * DAY_MS)))
            .await?;
    }
    Ok(())
}
