//! Changes that users record through the API. Each is a log record of the tenant, in a stream that has the
//! service's labels and `tricord_event="change"`. The line is the description.

use tricord_api::types::changes::{Change, ChangeEvidence, ChangeSource, DEPLOYMENT};
use tricord_engine::Error;
use tricord_engine::write::LogRecord;
use tricord_fragment::log::LineLabels;
use tricord_model::Labels;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::text::quote;

use crate::QueryLanguage;
use crate::period::{MINUTE_MS, NANOS_PER_MS, Period};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// Matches the streams of all recorded changes.
const STREAM_MATCHER: &str = r#"tricord_event="change""#;
const SERVICE_LABELS: [&str; 3] = ["deployment_environment_name", "service_namespace", "service_name"];
const KIND_LABEL: &str = "change_kind";
const VERSION_LABEL: &str = "service_version";
const REVISION_LABEL: &str = "vcs_ref_head_revision";
const MAX_RECORDS: u32 = 10_000;
const MAX_FIELD_BYTES: usize = 256;
const MAX_DESCRIPTION_BYTES: usize = 4_096;
/// The same limit as for all other telemetry.
const MAX_FUTURE_MS: i64 = 10 * MINUTE_MS;
/// A request without a time is a retry if an equal change is at most this old.
const RETRY_WINDOW_MS: i64 = 10 * MINUTE_MS;

/// A change to record. Only the name of the service is required.
#[derive(Clone, Debug)]
pub struct NewChange {
    /// The changed service.
    pub service: ServiceId,
    /// The time of the change in Unix milliseconds. The default is the time of the request.
    pub time_ms: Option<i64>,
    /// The kind of change. The default is `deployment`.
    pub kind: String,
    /// The new version.
    pub version: String,
    /// The commit of the new version.
    pub revision: String,
    /// Free text. The default names the kind and the version.
    pub description: String,
}

impl NewChange {
    fn validate(&self, now_ms: i64) -> Result<(), Error> {
        for (name, value, limit) in [
            ("service", &self.service.name, MAX_FIELD_BYTES),
            ("namespace", &self.service.namespace, MAX_FIELD_BYTES),
            ("environment", &self.service.environment, MAX_FIELD_BYTES),
            ("kind", &self.kind, MAX_FIELD_BYTES),
            ("version", &self.version, MAX_FIELD_BYTES),
            ("revision", &self.revision, MAX_FIELD_BYTES),
            ("description", &self.description, MAX_DESCRIPTION_BYTES),
        ] {
            if value.len() > limit {
                let reason = format!("{} bytes exceed the maximum of {limit}", value.len());
                return Err(Error::invalid_parameter(name, reason));
            }
        }
        if self.time_ms.is_some_and(|time_ms| !(1..=now_ms + MAX_FUTURE_MS).contains(&time_ms)) {
            let reason = "must be after 1970 and at most 10 minutes in the future";
            return Err(Error::invalid_parameter("time", reason));
        }
        Ok(())
    }

    fn to_change(&self, now_ms: i64) -> Change {
        let kind = if self.kind.is_empty() { DEPLOYMENT } else { &self.kind };
        let mut change = new_change(self.service.clone(), self.time_ms.unwrap_or(now_ms), kind);
        change.version.clone_from(&self.version);
        change.revision.clone_from(&self.revision);
        change.description = match (self.description.as_str(), self.version.as_str()) {
            ("", "") => kind.to_owned(),
            ("", version) => format!("{kind} of version {version}"),
            (description, _) => description.to_owned(),
        };
        change
    }
}

fn service_labels(service: &ServiceId) -> impl Iterator<Item = (&'static str, &str)> {
    SERVICE_LABELS
        .into_iter()
        .zip([&service.environment, &service.namespace, &service.name].map(String::as_str))
}

/// Returns the selector of the stream with exactly this service's changes.
fn selector(service: &ServiceId) -> String {
    let matchers: Vec<String> =
        service_labels(service).map(|(name, value)| format!("{name}={}", quote(value))).collect();
    format!("{{{STREAM_MATCHER}, {}}}", matchers.join(", "))
}

fn new_change(service: ServiceId, time_ms: i64, kind: &str) -> Change {
    let evidence = ChangeEvidence::new(QueryLanguage::Logql, selector(&service), time_ms);
    Change::new(ChangeSource::Api, service, time_ms, kind, evidence)
}

fn to_record(change: &Change) -> LogRecord {
    let metadata = [
        (KIND_LABEL, change.kind.as_str()),
        (DETECTED_LEVEL, "info"),
        (VERSION_LABEL, change.version.as_str()),
        (REVISION_LABEL, change.revision.as_str()),
    ];
    let metadata = metadata.into_iter().filter(|(_, value)| !value.is_empty());
    let mut labels = vec![("tricord_event", "change")];
    labels.extend(service_labels(&change.service));
    LogRecord {
        labels: Labels::from_pairs(labels),
        time_ns: change.time_ms * NANOS_PER_MS,
        line: change.description.clone(),
        metadata: metadata.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    }
}

fn parse_record(labels: &LineLabels, time_ns: i64, line: &str) -> Change {
    let get = |name: &str| labels.get(name).unwrap_or_default().to_owned();
    let [environment, namespace, name] = SERVICE_LABELS.map(get);
    let kind = labels.get(KIND_LABEL).unwrap_or(DEPLOYMENT);
    let mut change = new_change(ServiceId { environment, namespace, name }, time_ns / NANOS_PER_MS, kind);
    change.version = get(VERSION_LABEL);
    change.revision = get(REVISION_LABEL);
    change.description = if line.is_empty() { kind } else { line }.to_owned();
    change
}

/// Returns the distinct changes in the selected streams, oldest first.
async fn query(
    session: &CorrelationSession<'_>,
    selector: &str,
    period: Period,
) -> Result<Vec<Change>, Error> {
    let (records, _memory) = session.query_lines(selector, period, MAX_RECORDS).await?;
    if records.lines.len() >= MAX_RECORDS as usize {
        session
            .warn(format!("read only the oldest {MAX_RECORDS} recorded changes; use a shorter time range"));
    }
    let mut changes = Vec::with_capacity(records.lines.len());
    for line in &records.lines {
        if let Some(labels) = records.labels.get(line.labels_index as usize) {
            changes.push(parse_record(labels, line.time_ns, &line.text));
        }
    }
    changes.sort_by(|a, b| (a.time_ms, a.sort_key()).cmp(&(b.time_ms, b.sort_key())));
    changes.dedup_by(|a, b| a.time_ms == b.time_ms && a.sort_key() == b.sort_key());
    Ok(changes)
}

/// Returns the recorded changes of all services, oldest first.
pub(super) async fn load(session: &CorrelationSession<'_>, period: Period) -> Result<Vec<Change>, Error> {
    query(session, &format!("{{{STREAM_MATCHER}}}"), period).await
}

/// Stores a change durably, and returns it. If the request is a retry, returns the stored change instead.
///
/// # Errors
/// [`Error::BadData`] if a field is too long or the time is out of range. Also fails if the write fails.
#[tricord_runtime::boxed_future]
pub async fn record_change(
    session: &CorrelationSession<'_>,
    request: &NewChange,
    now_ms: i64,
) -> Result<Change, Error> {
    request.validate(now_ms)?;
    let change = request.to_change(now_ms);
    let instant = Period::new("time", change.time_ms, change.time_ms + 1)?;
    // The first attempt may have reached a proxy whose clock is ahead.
    let period = if request.time_ms.is_some() { instant } else { instant.widen(RETRY_WINDOW_MS, MINUTE_MS) };
    let stored = query(session, &selector(&change.service), period).await?;
    for earlier in stored.into_iter().rev() {
        if earlier.sort_key() == change.sort_key() {
            return Ok(earlier);
        }
        // After a deployment of another version, an equal request is a new deployment.
        if request.time_ms.is_none() && earlier.is_deployment() && change.is_deployment() {
            break;
        }
    }
    session.write_log(to_record(&change)).await?;
    Ok(change)
}
