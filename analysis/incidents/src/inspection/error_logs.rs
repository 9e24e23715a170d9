//! Finds the services that log more errors than in their baseline, and the error messages that are new.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::QueryLanguage;
use tricord_correlation::causes::shorten;
use tricord_correlation::period::{HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{ErrorMessage, SystemReader, Timeline, service_entity};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::significance::{SIGNIFICANT_SURPRISE, poisson_surprise};
use tricord_correlation::wording::{format_period, new_finding};
use tricord_engine::Error;
use tricord_engine::summary_reuse::SummaryKey;
use tricord_model::Signal;

use super::abrupt::list_slots;
use super::context::{
    FINDING_BYTES, HistoryKind, InspectedResources, InspectionContext, TREND_INTERVAL_MS, WINDOW_MS,
    round_down,
};
use super::indicator::median;

pub(super) const CHECK_NAME: &str = "error logs";
/// A rise by this factor is normal.
const NORMAL_FACTOR: f64 = 2.0;
/// The lines in a window that are assumed if the baseline has none.
const MIN_EXPECTED_LINES: f64 = 0.1;
/// A new message needs this many lines in the last minutes, with a line in each of them.
const MIN_MESSAGE_LINES: usize = 10;
const MIN_MESSAGE_MINUTES: usize = 5;
/// A minute with less than this share of a message's current rate does not start it.
const MIN_ONSET_SHARE: f64 = 0.25;
/// A message is known if it has this many lines in this time before the end of the baseline.
const KNOWN_LINES: u32 = 3;
const KNOWN_HISTORY_MS: i64 = 25 * HOUR_MS;
/// The same applies around this time last week, because a weekend has other errors than a Monday.
const WEEKLY_OFFSET_MS: i64 = (7 * 24 - 12) * HOUR_MS;

/// The result of the check.
#[derive(Default)]
pub(super) struct ErrorLogChanges {
    /// The services that have more error lines.
    pub(super) changed: BTreeSet<ServiceId>,
    pub(super) new_messages: Vec<Finding>,
}

/// Returns the error lines that each service typically has in a window, in the order of the services.
async fn load_slot(
    context: &InspectionContext<'_>,
    timeline: Timeline,
) -> Result<Arc<[(ServiceId, f64)]>, Error> {
    let Period { start_ms, end_ms } = timeline.period();
    let scale = WINDOW_MS as f64 / timeline.steps[0].duration_ms() as f64;

    let fork = context.session.fork();
    let compute = async {
        let InspectedResources { timeline, directory } =
            InspectedResources::for_timeline(&fork, timeline).await?;
        let reader =
            SystemReader::without_metrics(&fork, &context.request.definitions, &directory, &timeline);
        let services = reader.count_error_lines().await?.into_iter();
        Ok(services.map(|(service, steps)| (service, scale * median(steps.into_iter()))).collect())
    };

    let key =
        SummaryKey { name: format!("error lines from {start_ms}"), signals: vec![Signal::Logs], end_ms };
    context.session.load_summary(key, size_of::<ServiceId>(), &fork, Box::pin(compute)).await
}

async fn has_more_lines(
    context: &InspectionContext<'_>,
    service: &ServiceId,
    lines: f64,
) -> Result<bool, Error> {
    let exceeds = |usual: f64| {
        poisson_surprise(lines, (NORMAL_FACTOR * usual).max(MIN_EXPECTED_LINES)) >= SIGNIFICANT_SURPRISE
    };
    if !exceeds(0.0) {
        return Ok(false);
    }

    let mut usual = Vec::new();
    for timeline in list_slots(context.baseline_of(service)) {
        let slot = load_slot(context, timeline).await?;
        usual.push(slot.binary_search_by(|(other, _)| other.cmp(service)).map_or(0.0, |index| slot[index].1));
    }
    Ok(exceeds(median(usual.into_iter())))
}

/// Removes the first minutes while they have few lines. Otherwise, a sporadic line shortly before a fault would date the
/// message before the fault's incident, and so open a second one.
fn skip_sporadic_lines(minutes: &[(i64, f64)], lines_per_minute: f64) -> &[(i64, f64)] {
    let start = minutes.iter().position(|(_, lines)| *lines >= MIN_ONSET_SHARE * lines_per_minute);
    &minutes[start.unwrap_or(0)..]
}

/// Returns a finding if a message has started in the `recent` period, and lasts until its end.
async fn check_message(
    reader: &SystemReader<'_>,
    service: &ServiceId,
    message: ErrorMessage,
    recent: Period,
) -> Result<Option<Finding>, Error> {
    for end_ms in [recent.start_ms, recent.start_ms - WEEKLY_OFFSET_MS] {
        let before = Period { start_ms: end_ms - KNOWN_HISTORY_MS, end_ms };
        if reader.has_lines(&message, before, KNOWN_LINES).await? {
            return Ok(None);
        }
    }

    // Earlier bursts belong to other problems.
    let all_minutes = reader.count_message(&message, recent, MINUTE_MS).await?;
    let minutes = all_minutes.chunk_by(|a, b| b.0 - a.0 <= WINDOW_MS).next_back().unwrap_or_default();
    let last_minutes = minutes.iter().filter(|(end_ms, _)| *end_ms > recent.end_ms - TREND_INTERVAL_MS);
    let last_lines: f64 = last_minutes.clone().map(|(_, lines)| lines).sum();
    if last_minutes.count() < MIN_MESSAGE_MINUTES || last_lines < MIN_MESSAGE_LINES as f64 {
        return Ok(None);
    }

    let minutes = skip_sporadic_lines(minutes, last_lines / MIN_MESSAGE_MINUTES as f64);
    let onset_ms = minutes[0].0 - MINUTE_MS;
    let lines: f64 = minutes.iter().map(|(_, lines)| lines).sum();
    let evidence = CauseEvidence {
        kind: EvidenceKind::ErrorLogs,
        description: format!(
            "{}, {service} logged a new error {lines} times: \"{}\"",
            format_period(Period { start_ms: onset_ms, ..recent }),
            shorten(&message.example)
        ),
        language: QueryLanguage::Logql,
        query: message.query,
        period: recent,
        count: Some(lines as u64),
    };

    Ok(Some(Finding {
        severity: Severity::Warning,
        symptom: CHECK_NAME.to_owned(),
        check: CHECK_NAME.to_owned(),
        onset_s: Some(onset_ms / 1000),
        ..new_finding(
            FindingKind::Anomaly,
            service_entity(service),
            evidence,
            &format!("read the error logs of {service}"),
        )
    }))
}

/// Returns the most frequent new message of a service, if there is one.
async fn find_new_message(
    context: &InspectionContext<'_>,
    service: &ServiceId,
    recent: Period,
) -> Result<Arc<[Finding]>, Error> {
    let fork = context.fork_for_history(HistoryKind::ErrorLogs);
    let search = async {
        let timeline = Timeline::until(recent.end_ms, TREND_INTERVAL_MS, 1);
        let reader = context.reader.with_timeline(&fork, &timeline);
        for message in reader.sample_error_messages(service, MIN_MESSAGE_LINES).await? {
            if let Some(finding) = check_message(&reader, service, message, recent).await? {
                return Ok(vec![finding]);
            }
        }
        Ok(Vec::new())
    };
    let compute = async { Ok(fork.skip_failed("new error messages", search.await)) };

    let name = format!("new errors of {service:?} from {}", recent.start_ms);
    let key = SummaryKey { name, signals: vec![Signal::Logs], end_ms: recent.end_ms };
    context.session.load_summary(key, FINDING_BYTES, &fork, Box::pin(compute)).await
}

#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<ErrorLogChanges, Error> {
    let mut first_lines_ms: BTreeMap<ServiceId, i64> = BTreeMap::new();
    for entry in context.resources.directory.entries().iter().filter(|entry| entry.signal == Signal::Logs) {
        let first_ms = first_lines_ms.entry(ServiceId::from(&entry.resource)).or_insert(i64::MAX);
        *first_ms = entry.first_seen_ms.min(*first_ms);
    }

    let mut changes = ErrorLogChanges::default();
    let end_ms = context.settled_time_ms(TREND_INTERVAL_MS);
    for (service, steps) in context.reader.count_error_lines().await? {
        // All messages of a new service are new.
        let start_ms = round_down(context.baseline_of(&service).end_ms, TREND_INTERVAL_MS);
        let has_history = context.frozen.of_services.contains_key(&service)
            || first_lines_ms
                .get(&service)
                .is_some_and(|first_ms| first_ms + 2 * TREND_INTERVAL_MS <= start_ms);
        if has_history && start_ms < end_ms {
            changes
                .new_messages
                .extend_from_slice(&find_new_message(context, &service, Period { start_ms, end_ms }).await?);
        }

        // Error lines are a warning only if they last for the whole window.
        if !steps.contains(&0.0) && has_more_lines(context, &service, steps.iter().sum()).await? {
            changes.changed.insert(service);
        }
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sporadic_lines_start_only_a_rare_message() {
        let minutes = [(0, 1.0), (2, 2.0), (3, 9.0), (4, 1.0), (5, 10.0)];
        assert_eq!(skip_sporadic_lines(&minutes, 9.0), &minutes[2..]);
        assert_eq!(skip_sporadic_lines(&minutes, 3.0), minutes);
    }
}
