//! The sources of events, the rules that read them, and their write requests.

use anyhow::Result;
use serde_json::json;
use tricord_testkit::{RemoteSeries, TestClient, TestProfile, TestSpan, TestStream, otlp_attributes};

pub(super) const RULES: &str = include_str!("rules.yaml");
/// The number of groups in [`RULES`] that write `tricord_rule_group_completed`. The SQL group does not.
pub(super) const COMPLETING_GROUPS: f64 = 3.0;
/// The time that a counter's request covers.
pub(super) const COUNTER_STEP_MS: i64 = 1_000;

const MILLISECOND_NS: i64 = 1_000_000;
/// The durations of the spans that the rules select, up to two hours.
const LONG_SPANS_MS: [i64; 4] = [11_000, 90_000, 1_200_000, 7_200_000];

/// A signal and the kind of rule that reads it. Its name is that of its alert, and the service of its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Gauge,
    CumulativeCounter,
    DeltaCounter,
    Lines,
    Spans,
    RecordedLines,
    RecordedSpans,
    SqlLines,
    SqlProfiles,
}

impl Source {
    pub(super) const ALL: [Self; 9] = [
        Self::Gauge,
        Self::CumulativeCounter,
        Self::DeltaCounter,
        Self::Lines,
        Self::Spans,
        Self::RecordedLines,
        Self::RecordedSpans,
        Self::SqlLines,
        Self::SqlProfiles,
    ];

    pub(super) fn name(self) -> String {
        format!("{self:?}")
    }

    pub(super) fn is_metric(self) -> bool {
        matches!(self, Self::Gauge | Self::CumulativeCounter | Self::DeltaCounter)
    }

    /// Returns whether the alert fires until the test writes `ledger_handled`. The others resolve by themselves.
    pub(super) fn is_lasting(self) -> bool {
        matches!(self, Self::Gauge | Self::SqlLines | Self::SqlProfiles)
    }

    /// Returns the age at its acknowledgement up to which an event must cause an alert.
    pub(super) fn max_lateness_ms(self) -> i64 {
        match self {
            Self::Gauge => 30 * 60_000,
            // The next evaluation, at most 2 seconds later, must have both samples in its range of 6 seconds.
            Self::CumulativeCounter | Self::DeltaCounter => 3_400,
            _ => 5 * 60_000,
        }
    }

    /// Returns the query for the number of events that a recording or SQL rule has counted, by seed.
    pub(super) fn total_query(self) -> Option<&'static str> {
        match self {
            Self::RecordedLines => Some("sum by (seed) (sum_over_time(ledger:lines[1h]))"),
            Self::RecordedSpans => Some(
                r#"sum by (seed) (label_replace(sum_over_time(ledger:spans[1h]), "seed", "$1", "span.seed", "(.*)"))"#,
            ),
            Self::SqlLines => Some("sum by (seed) (sum_over_time(ledger_sql_lines[1h]))"),
            Self::SqlProfiles => Some("sum by (seed) (sum_over_time(ledger_sql_profiles[1h]))"),
            _ => None,
        }
    }
}

/// Events that are sent together. Sending them again is a retry.
pub(super) struct EventBatch {
    pub(super) source: Source,
    pub(super) seed: u64,
    /// The time of the newest event, which for a span is its end.
    pub(super) time_ms: i64,
    pub(super) count: i64,
    /// The number of events in the earlier batches of this source and seed.
    pub(super) earlier_count: i64,
    /// Whether the events are of a kind that the rule does not select.
    pub(super) is_harmless: bool,
}

impl EventBatch {
    /// Sends the events and waits for the acknowledgement.
    pub(super) async fn send(&self, client: TestClient) -> Result<()> {
        let (service, seed) = (self.source.name(), self.seed.to_string());
        let labels = [("service_name", service.as_str()), ("seed", seed.as_str())];
        let start_ms = self.time_ms - COUNTER_STEP_MS;
        let value = |count: i64| if self.is_harmless { 0.0 } else { count as f64 };

        match self.source {
            Source::Gauge => {
                let series =
                    RemoteSeries::new("ledger_level", &labels).with_sample(self.time_ms, value(self.count));
                client.remote_write(&[series]).await
            }
            Source::CumulativeCounter => {
                let series = RemoteSeries::new("ledger_requests_total", &labels)
                    .with_sample(start_ms, value(self.earlier_count))
                    .with_sample(self.time_ms, value(self.earlier_count + self.count));
                client.remote_write(&[series]).await
            }
            Source::DeltaCounter => {
                let point = json!({
                    "startTimeUnixNano": (start_ms * MILLISECOND_NS).to_string(),
                    "timeUnixNano": (self.time_ms * MILLISECOND_NS).to_string(),
                    "asDouble": value(self.count),
                    "attributes": otlp_attributes(&labels),
                });
                let sum = json!({"isMonotonic": true, "aggregationTemporality": 1, "dataPoints": [point]});
                let scope = json!({"metrics": [{"name": "ledger_failures", "sum": sum}]});
                let body = json!({"resourceMetrics": [{"scopeMetrics": [scope]}]});
                client.post_json("/v1/metrics", &body).await?.success().map(drop)
            }
            Source::Lines | Source::RecordedLines | Source::SqlLines => {
                let level = if self.is_harmless { "info" } else { "error" };
                let lines =
                    self.events().map(|(id, time_ms)| (time_ms * MILLISECOND_NS, format!("{level} {id}")));
                client.push_logs(&[TestStream::new(&labels).with_lines(lines)]).await
            }
            Source::Spans | Source::RecordedSpans => {
                let spans =
                    self.events().map(|(id, end_ms)| self.span(id, end_ms).with_attributes(&labels[1..]));
                let spans: Vec<TestSpan> = spans.collect();
                client.export_spans(&[("service.name", service.as_str())], &spans).await
            }
            Source::SqlProfiles => {
                let stacks = if self.is_harmless { "main;idle 1" } else { "main;spin 1000" };
                for (id, time_ms) in self.events() {
                    let uuid = format!("00000000-0000-4000-8000-{id:012x}");
                    let profile = TestProfile::cpu(time_ms).with_id(&uuid).with_stacks(stacks);
                    client.push_profile(&labels, &profile).await?;
                }
                Ok(())
            }
        }
    }

    /// Returns the ID and the time of each event. The events are a millisecond apart.
    fn events(&self) -> impl Iterator<Item = (u64, i64)> {
        let first_id = (self.seed << 16) + ((self.source as u64) << 8) + self.earlier_count as u64 + 1;
        (first_id..).zip(self.time_ms - self.count + 1..=self.time_ms)
    }

    fn span(&self, id: u64, end_ms: i64) -> TestSpan {
        let long_ms = LONG_SPANS_MS[(self.seed + id) as usize % LONG_SPANS_MS.len()];
        let start_ms = end_ms - if self.is_harmless { 5 } else { long_ms };
        TestSpan::new(id, id, "GET /report", start_ms * MILLISECOND_NS, end_ms * MILLISECOND_NS)
    }
}
