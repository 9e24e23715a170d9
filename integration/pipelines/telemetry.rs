//! Sends a known amount of telemetry, and counts how much of it Tricord has stored.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_runtime::now_ms;
use tricord_testkit::{
    START_TIMEOUT, TestClient, TestSpan, eventually, log_record, otlp_attributes, resource_logs,
};

/// The service that [`OrderSender`] reports.
pub(super) const SERVICE: &str = "shop";
/// The attributes of its spans and data points.
const ATTRIBUTES: [(&str, &str); 2] = [("shop.region", "north"), ("currency", "EUR")];

/// The stored telemetry of one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredCounts {
    pub(super) spans: u64,
    pub(super) log_records: u64,
    /// The value of the counter `orders_placed_total`.
    pub(super) orders: u64,
}

impl StoredCounts {
    /// Queries the counts of the last hour. Fails if a signal has no data.
    pub(super) async fn query(client: &TestClient, service: &str) -> Result<Self> {
        let traceql = format!("{{ resource.service.name = \"{service}\" }} | count_over_time()");
        let parameters = [("q", traceql.as_str()), ("since", "1h")];
        let spans = client.get_json("/tempo/api/metrics/query", &parameters).await?;
        let spans = spans["series"][0]["value"].as_f64().context("no spans")?;

        let log_records = client.count_lines(&format!("{{service_name=\"{service}\"}}")).await? as u64;

        let promql = format!("sum(last_over_time(orders_placed_total{{job=\"{service}\"}}[1h]))");
        let orders = client.value(&promql, None).await?;
        Ok(Self { spans: spans as u64, log_records, orders: orders as u64 })
    }

    /// Waits until `service` has exactly these counts.
    pub(super) async fn wait_until_stored(self, client: &TestClient, service: &str) -> Result<()> {
        eventually(START_TIMEOUT, || async {
            let stored = Self::query(client, service).await?;
            ensure!(stored == self, "stored {stored:?}, but expected {self:?}");
            Ok(())
        })
        .await
    }
}

/// Sends OTLP requests over HTTP. Each order is three requests: a span, a log record and a delta of a counter.
pub(super) struct OrderSender {
    client: TestClient,
    start_ms: i64,
}

impl OrderSender {
    pub(super) fn new(address: &str) -> Self {
        Self { client: TestClient::new(address), start_ms: now_ms() - 60_000 }
    }

    /// Returns the counts after `orders` orders.
    pub(super) fn expected_counts(orders: u64) -> StoredCounts {
        StoredCounts { spans: orders, log_records: orders, orders }
    }

    /// Sends the orders with the given numbers.
    pub(super) async fn send(&self, orders: Range<i64>) -> Result<()> {
        for order in orders {
            self.send_at(&[self.start_ms + order]).await?;
        }
        Ok(())
    }

    /// Sends one order for each timestamp, in one request per signal. An order lasts one millisecond.
    pub(super) async fn send_at(&self, times_ms: &[i64]) -> Result<()> {
        let attributes = otlp_attributes(&ATTRIBUTES);
        let mut spans = Vec::new();
        let mut records = Vec::new();
        let mut points = Vec::new();
        for time_ms in times_ms {
            let start = format!("{time_ms}000000");
            let end = format!("{}000000", time_ms + 1);
            let span = TestSpan::new(*time_ms, *time_ms, "order", start.as_str(), end.as_str());
            spans.push(span.with_attributes(&ATTRIBUTES));
            records.push(log_record(start.as_str(), "placed an order", &[]));
            points.push(json!({"startTimeUnixNano": start, "timeUnixNano": end, "asInt": "1", "attributes": attributes}));
        }

        let resource = [("service.name", SERVICE)];
        self.client.export_spans(&resource, &spans).await?;
        self.client.export_logs(&[resource_logs(&resource, &records)]).await?;

        let sum = json!({"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": points});
        let scope = json!({"metrics": [{"name": "orders.placed", "sum": sum}]});
        let entry = json!({"resource": {"attributes": otlp_attributes(&resource)}, "scopeMetrics": [scope]});
        self.client.post_json("/v1/metrics", &json!({"resourceMetrics": [entry]})).await?.success().map(drop)
    }
}
