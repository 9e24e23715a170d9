//! The test oracle of the fault tests. A background writer sends samples whose values are serial numbers, and
//! records which writes were acknowledged and when. Afterwards, tests verify that all acknowledged writes are
//! stored. The writer also sends log lines and spans; see `log_oracle` and `spans`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use tokio::task::JoinHandle;
use tricord_testkit::{RemoteSeries, TestClient, eventually};

use super::TIMEOUT;
use super::log_oracle::{DEFAULT_LINES_PER_S, LineOracle};
use super::sender_group::SenderGroup;
use super::spans::{DEFAULT_SPANS_PER_S, SpanOracle};

/// Each serial number is written to this many series, which cover several shards.
pub(crate) const ORACLE_SERIES: usize = 24;
/// Normal number of serials per request.
const MIN_BATCH_SERIALS: u64 = 3;
/// Maximum number of serials per request, for a writer that lags its target rate.
const MAX_BATCH_SERIALS: u64 = 250;
/// Number of serials that one verification query covers.
const SERIALS_PER_QUERY: u64 = 20_000;

pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

/// A background task that writes consecutive serial numbers to [`ORACLE_SERIES`] series.
///
/// The constructors return once every signal has an acknowledged write, so the caller can inject a fault
/// or finish the writer immediately.
pub(crate) struct OracleWriter {
    senders: SenderGroup,
    task: JoinHandle<AckLog>,
    lines: JoinHandle<LineOracle>,
    spans: JoinHandle<SpanOracle>,
}

/// The outcome of all writes of an [`OracleWriter`].
#[derive(Default)]
pub(crate) struct AckLog {
    pub(crate) start_ms: i64,
    pub(crate) acknowledged: BTreeSet<u64>,
    /// The send time and acknowledgement time of each successful request.
    pub(crate) request_times: Vec<(Instant, Instant)>,
    /// The errors of failed requests, including those for log lines and spans.
    pub(crate) errors: Vec<String>,
    pub(crate) lines: Option<LineOracle>,
    pub(crate) spans: Option<SpanOracle>,
}

impl OracleWriter {
    /// Starts a writer that sends samples as fast as it can, one request at a time.
    pub(crate) async fn start(client: TestClient) -> Result<Self> {
        Self::spawn(client, None, DEFAULT_LINES_PER_S, DEFAULT_SPANS_PER_S).wait_for_acks().await
    }

    /// Starts a writer that sends `samples_per_s` samples per second. After a slow request, it catches up
    /// with larger batches.
    pub(crate) async fn with_rate(client: TestClient, samples_per_s: f64) -> Result<Self> {
        Self::with_rates(client, samples_per_s, DEFAULT_LINES_PER_S, DEFAULT_SPANS_PER_S).await
    }

    /// Like [`OracleWriter::with_rate`], with explicit rates for log lines and spans.
    pub(crate) async fn with_rates(
        client: TestClient,
        samples_per_s: f64,
        lines_per_s: f64,
        spans_per_s: f64,
    ) -> Result<Self> {
        let interval = Duration::from_secs_f64(ORACLE_SERIES as f64 / samples_per_s);
        Self::spawn(client, Some(interval), lines_per_s, spans_per_s).wait_for_acks().await
    }

    fn spawn(client: TestClient, interval: Option<Duration>, lines_per_s: f64, spans_per_s: f64) -> Self {
        let mut senders = SenderGroup::default();
        let lines = tokio::spawn(LineOracle::send(client.clone(), lines_per_s, senders.add("lines")));
        let spans = tokio::spawn(SpanOracle::send(client.clone(), spans_per_s, senders.add("spans")));

        let state = senders.add("samples");
        let task = tokio::spawn(async move {
            let mut ack_log = AckLog { start_ms: now_ms(), ..AckLog::default() };
            let (started, mut next_serial) = (Instant::now(), 0);
            while !state.is_stopped() {
                let mut batch_size = MIN_BATCH_SERIALS;
                if let Some(interval) = interval {
                    tokio::time::sleep_until(
                        (started + interval * (next_serial + MIN_BATCH_SERIALS) as u32).into(),
                    )
                    .await;
                    let due = (started.elapsed().as_nanos() / interval.as_nanos()) as u64 - next_serial;
                    batch_size = due.clamp(MIN_BATCH_SERIALS, MAX_BATCH_SERIALS);
                }
                ack_log.send(&client, next_serial..next_serial + batch_size).await;
                next_serial += batch_size;
                if !ack_log.acknowledged.is_empty() {
                    state.record_ack();
                }
            }
            ack_log
        });
        Self { senders, task, lines, spans }
    }

    /// Waits until every signal has an acknowledged write.
    async fn wait_for_acks(self) -> Result<Self> {
        if let Err(error) = self.senders.wait_for_acks().await {
            let ack_log = self.finish().await?;
            bail!("{error:#}: {:?}", ack_log.errors.last());
        }
        Ok(self)
    }

    pub(crate) async fn finish(self) -> Result<AckLog> {
        self.senders.stop();
        let mut ack_log = self.task.await?;
        let (mut lines, mut spans) = (self.lines.await?, self.spans.await?);
        ack_log.errors.append(&mut lines.errors);
        ack_log.errors.append(&mut spans.errors);
        (ack_log.lines, ack_log.spans) = (Some(lines), Some(spans));
        Ok(ack_log)
    }
}

impl AckLog {
    /// Writes `serials` to all series and records the outcome.
    async fn send(&mut self, client: &TestClient, serials: Range<u64>) {
        let sample = |serial: u64| (self.start_ms + serial as i64, serial as f64);
        let series_for = |n: usize| {
            let series = RemoteSeries::new("serial", &[("writer", &n.to_string())]);
            serials.clone().map(sample).fold(series, |series, (t_ms, value)| series.with_sample(t_ms, value))
        };
        let series: Vec<RemoteSeries> = (0..ORACLE_SERIES).map(series_for).collect();
        let sent = Instant::now();
        match client.remote_write(&series).await {
            Ok(()) => {
                self.acknowledged.extend(serials);
                self.request_times.push((sent, Instant::now()));
            }
            Err(error) => self.errors.push(format!("{error:#}")),
        }
    }

    /// Returns the number of acknowledged samples.
    pub(crate) fn sample_count(&self) -> usize {
        self.acknowledged.len() * ORACLE_SERIES
    }

    /// Returns the longest interval between two acknowledgements that overlaps the range `from` to `to`.
    pub(crate) fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let ack_times = |pair: &[(Instant, Instant)]| (pair[0].1, pair[1].1);
        let gaps =
            self.request_times.windows(2).map(ack_times).filter(|(last, next)| *next >= from && *last <= to);
        gaps.map(|(last, next)| next - last).max().unwrap_or_default()
    }

    /// Returns the p99 latency of the writes between `from` and `to`.
    pub(crate) fn p99_latency(&self, from: Instant, to: Instant) -> Result<Duration> {
        let in_range = self.request_times.iter().filter(|(sent, acked)| *sent >= from && *acked <= to);
        let mut latencies: Vec<Duration> = in_range.map(|(sent, acked)| *acked - *sent).collect();
        latencies.sort_unstable();
        latencies
            .get(latencies.len() * 99 / 100)
            .copied()
            .context("no write was acknowledged in this time range")
    }

    /// Like [`AckLog::check_stored`], but waits for expired leases.
    ///
    /// The queries can starve a busy machine's replicas of their leases, which the proxy then reports. Only that
    /// error is retried, so a result that claims to be complete must be correct the first time.
    pub(crate) async fn check_stored_when_leased(&self, client: &TestClient) -> Result<()> {
        eventually(TIMEOUT, || async {
            match self.check_stored(client).await {
                Err(error) if format!("{error:#}").contains("too few replicas are live") => Err(error),
                result => Ok(result),
            }
        })
        .await?
    }

    /// Checks that every series contains every acknowledged serial and no incorrect value, and that every
    /// acknowledged log line and span is stored exactly once.
    pub(crate) async fn check_stored(&self, client: &TestClient) -> Result<()> {
        let last = *self.acknowledged.last().context("nothing was acknowledged")?;
        for from in (0..=last).step_by(SERIALS_PER_QUERY as usize) {
            self.check_chunk(client, from..(from + SERIALS_PER_QUERY).min(last + 1)).await?;
        }
        if let Some(lines) = &self.lines {
            lines.check_stored(client).await?;
        }
        match &self.spans {
            Some(spans) => spans.check_stored(client).await,
            None => Ok(()),
        }
    }

    async fn check_chunk(&self, client: &TestClient, serials: Range<u64>) -> Result<()> {
        let expected: BTreeSet<u64> = self.acknowledged.range(serials.clone()).copied().collect();
        if expected.is_empty() {
            return Ok(());
        }
        let time = format!("{}", (self.start_ms + serials.end as i64 - 1) as f64 / 1000.0);
        let selector = format!("serial[{}ms]", serials.end - serials.start);
        let parameters =
            [("query", selector.as_str()), ("time", time.as_str()), ("partial_response", "deny")];
        let data = client.api("/api/v1/query", &parameters).await?;
        let series = data["result"].as_array().context("no matrix")?;
        ensure!(series.len() == ORACLE_SERIES, "{} of {ORACLE_SERIES} series", series.len());
        for entry in series {
            let mut found = BTreeSet::new();
            for pair in entry["values"].as_array().context("no values")? {
                let t_ms = (pair[0].as_f64().context("no time")? * 1000.0).round() as i64;
                let value: f64 = pair[1].as_str().context("no value")?.parse()?;
                ensure!(
                    value == (t_ms - self.start_ms) as f64,
                    "incorrect value {value} at timestamp {t_ms}"
                );
                ensure!(found.insert(value as u64), "{value} twice in {}", entry["metric"]);
            }
            let missing: Vec<_> = expected.difference(&found).take(10).collect();
            ensure!(missing.is_empty(), "acknowledged but missing in {}: {missing:?}", entry["metric"]);
        }
        Ok(())
    }
}

/// Writes probe series to every shard. Succeeds if the write is acknowledged.
pub(crate) async fn write_probe(client: &TestClient) -> Result<()> {
    let series = |n: usize| RemoteSeries::new("probe", &[("n", &n.to_string())]).with_sample(now_ms(), 1.0);
    let probe_series: Vec<RemoteSeries> = (0..ORACLE_SERIES * 4).map(series).collect();
    client.remote_write(&probe_series).await
}

/// Checks that a query returns all series of an [`OracleWriter`].
pub(crate) async fn check_readable(client: TestClient) -> Result<()> {
    let count = client.value("count(count_over_time(serial[10m]))", None).await?;
    ensure!(count as usize == ORACLE_SERIES, "{count} series");
    Ok(())
}
