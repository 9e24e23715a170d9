//! Deterministic test data with every signal.

use std::sync::LazyLock;

use anyhow::{Context, Result};
use serde_json::{Value, json};
pub(super) use tricord_model::time_units::DAY_MS;
use tricord_testkit::{
    RemoteSeries, SpanKind, TestClient, TestProfile, TestSpan, TestStream, otlp_attributes, resource_spans,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::faults::oracle::now_ms;

pub(super) const DEFAULT_TENANT: &str = "default";
/// The tenant with its own retention class.
pub(super) const ARCHIVE_TENANT: &str = "archive";
/// The number of timestamps in a batch.
pub(super) const STEPS: i64 = 40;
/// Enough series and streams to cover all shards.
const INSTANCES: i64 = 8;

/// The start of the current day (UTC). It is read once, so that batches stay on distinct days if a test runs
/// across midnight.
static TODAY_MS: LazyLock<i64> = LazyLock::new(|| now_ms() / DAY_MS * DAY_MS);

/// The data of one tenant in a time range.
#[derive(Clone, Copy, Debug)]
pub(super) struct TestBatch {
    pub(super) tenant: &'static str,
    pub(super) start_ms: i64,
    pub(super) step_ms: i64,
    /// Determines the values and IDs.
    pub(super) seed: i64,
    /// The number of extra log records, and of extra spans, with 1 KiB of random text each.
    pub(super) bulk_records: i64,
}

impl TestBatch {
    /// Returns a batch that covers most of a past day (UTC).
    pub(super) fn days_ago(days: i64) -> Self {
        let start_ms = *TODAY_MS - days * DAY_MS + 3_600_000;
        Self { tenant: DEFAULT_TENANT, start_ms, step_ms: 1_800_000, seed: days, bulk_records: 0 }
    }

    /// Returns a batch that ended a few minutes ago.
    pub(super) fn recent(seed: i64) -> Self {
        let start_ms = (now_ms() / 1_000 - 600) * 1_000 + seed;
        Self { start_ms, step_ms: 10_000, seed, ..Self::days_ago(0) }
    }

    /// Returns different data in the same time range for [`ARCHIVE_TENANT`].
    pub(super) fn for_archive(self) -> Self {
        Self { tenant: ARCHIVE_TENANT, seed: self.seed + 100, ..self }
    }

    /// Returns further data for the same series and streams, between the timestamps of this batch.
    pub(super) fn late_data(self) -> Self {
        Self { start_ms: self.start_ms + 7_000, seed: self.seed + 1_000, bulk_records: 0, ..self }
    }

    pub(super) fn day_ms(&self) -> i64 {
        self.start_ms / DAY_MS * DAY_MS
    }

    pub(super) fn end_ms(&self) -> i64 {
        self.time_ms(STEPS)
    }

    fn time_ms(&self, step: i64) -> i64 {
        self.start_ms + step * self.step_ms
    }

    fn time_ns(&self, step: i64, offset_ms: i64) -> String {
        ((self.time_ms(step) + offset_ms) * 1_000_000).to_string()
    }

    fn random_hex(&self, number: i64) -> String {
        format!("{:032x}", xxh3_128(format!("{} {number}", self.seed).as_bytes()))
    }

    fn random_text(&self, number: i64) -> String {
        (0..32).map(|part| self.random_hex(-1 - number * 32 - part)).collect()
    }

    /// Returns the ID of a trace. It is random, except that trace 0 starts with its time, as in AWS X-Ray.
    pub(super) fn trace_id(&self, number: i64) -> String {
        let random = self.random_hex(number);
        if number == 0 { format!("{:08x}{}", self.start_ms / 1_000, &random[8..]) } else { random }
    }

    pub(super) async fn write(&self, writer: &TestClient) -> Result<()> {
        self.write_floats(writer).await?;
        let writer = writer.clone().with_tenant(self.tenant);
        writer.post_json("/v1/metrics", &self.histograms()).await?.success().context("histograms")?;
        writer.push_logs(&self.logs()).await.context("logs")?;
        writer.export_traces(&self.traces()).await.context("traces")?;
        for step in [0, STEPS - 1] {
            let profile =
                TestProfile::cpu(self.time_ms(step)).with_generated_stacks((self.seed + step) as u64, 30, 0);
            writer.push_profile(&[("service_name", "shop")], &profile).await?;
        }
        Ok(())
    }

    pub(super) async fn write_floats(&self, writer: &TestClient) -> Result<()> {
        let mut all = Vec::new();
        for instance in 0..INSTANCES {
            let host = format!("host-{instance}");
            let labels = [("job", "shop"), ("instance", host.as_str())];
            let mut gauge = RemoteSeries::new("temperature", &labels);
            let mut counter = RemoteSeries::new("requests_total", &labels);
            for step in 0..STEPS {
                let value = (step * step + self.seed + instance) % 101;
                gauge.samples.push((self.time_ms(step), value as f64 / 7.0));
                counter.samples.push((self.time_ms(step), (step * (self.seed + instance)) as f64));
            }
            all.extend([gauge, counter]);
        }
        writer.clone().with_tenant(self.tenant).remote_write(&all).await
    }

    /// Returns an OTLP request with a native histogram and its exemplars.
    fn histograms(&self) -> Value {
        let point = |step: i64| {
            let counts = [step + 1, self.seed * step, 2 * step];
            let exemplar = json!({
                "timeUnixNano": self.time_ns(step, 0), "asDouble": 1.25, "traceId": self.trace_id(step),
                "spanId": "00000000000000aa",
            });
            json!({
                "timeUnixNano": self.time_ns(step, 0), "count": counts.iter().sum::<i64>().to_string(),
                "sum": step as f64 * 1.5, "scale": 3, "exemplars": [exemplar],
                "positive": {"offset": 2, "bucketCounts": counts.map(|count| count.to_string())},
            })
        };
        let points: Vec<Value> = (0..STEPS).map(point).collect();
        let histogram = json!({"aggregationTemporality": 2, "dataPoints": points});
        let metrics = [json!({"name": "latency", "unit": "s", "exponentialHistogram": histogram})];
        let shop = json!({"attributes": otlp_attributes(&resource("shop"))});
        json!({"resourceMetrics": [{"resource": shop, "scopeMetrics": [{"metrics": metrics}]}]})
    }

    fn logs(&self) -> Vec<TestStream> {
        let mut streams = Vec::new();
        for instance in 0..INSTANCES {
            let pod = format!("pod-{instance}");
            let mut shop = TestStream::new(&[("service_name", "shop"), ("pod", &pod)]);
            for step in 0..STEPS {
                let level = ["info", "warn", "error"][step as usize % 3];
                let line = format!("level={level} card={} took={}", step % 7, step + self.seed);
                shop.add_line(self.time_ns(step, instance), &line, &[("trace_id", &self.trace_id(step))]);
            }
            streams.push(shop);

            if instance < self.bulk_records {
                let numbers = (instance..self.bulk_records).step_by(INSTANCES as usize);
                let lines = numbers.map(|n| (self.time_ns(n % STEPS, n), self.random_text(2 * n)));
                streams.push(TestStream::new(&[("service_name", "bulk"), ("pod", &pod)]).with_lines(lines));
            }
        }
        streams
    }

    fn traces(&self) -> [Value; 2] {
        let span = |trace: i64, id: u64, parent: u64, note: &str| {
            let (name, kind) =
                if parent == 0 { ("checkout", SpanKind::Server) } else { ("charge", SpanKind::Client) };
            let start_ns = self.time_ns(trace % STEPS, trace + kind as i64);
            let end_ns = self.time_ns(trace % STEPS, 2 * trace + 100);
            TestSpan::new(self.trace_id(trace), id, name, start_ns, end_ns)
                .with_parent(parent)
                .with_kind(kind)
                .with_error(trace % 5 == 0)
                .with_attributes(&[("note", note)])
        };

        let pair = |n: i64| [span(n, 0xaa, 0, &format!("order {}", n % 3)), span(n, 0xbb, 0xaa, "card")];
        let shop: Vec<TestSpan> = (0..STEPS).flat_map(pair).collect();
        let bulk: Vec<TestSpan> =
            (0..self.bulk_records).map(|n| span(STEPS + n, 0xaa, 0, &self.random_text(2 * n + 1))).collect();
        [resource_spans(&resource("shop"), &shop), resource_spans(&resource("bulk"), &bulk)]
    }
}

fn resource(service: &str) -> [(&str, &str); 2] {
    [("service.name", service), ("service.version", "1.2")]
}
