//! The test oracle of the fault tests. A background writer sends samples whose values are serial numbers, and
//! records which writes were acknowledged and when. Afterwards, tests verify that all acknowledged writes are
//! stored. The writer also sends log lines and spans; see `log_oracle` and `spans`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use tokio::task::JoinHandle;
use tricord_testkit::{Client, RemoteSeries};

use super::log_oracle::{LINES_PER_S, Lines};
use super::spans::{SPANS_PER_S, Spans};

/// Each serial number is written to this many series, which cover several shards.
pub(crate) const SERIES: usize = 24;
/// Normal number of serials per request.
const TOGETHER: u64 = 3;
/// Maximum number of serials per request, for a writer that lags its target rate.
const MOST_TOGETHER: u64 = 250;
/// Serials that one verification query covers.
const CHUNK: u64 = 20_000;

pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

/// A background task that writes consecutive serial numbers to [`ORACLE_SERIES`] series.
pub(crate) struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Written>,
    beside: Option<(JoinHandle<Lines>, JoinHandle<Spans>)>,
}

struct Beside {
    lines_per_s: f64,
    spans_per_s: f64,
}

impl Default for Beside {
    fn default() -> Self {
        Self { lines_per_s: LINES_PER_S, spans_per_s: SPANS_PER_S }
    }
}

/// The outcome of all writes of an [`OracleWriter`].
#[derive(Default)]
pub(crate) struct Written {
    pub(crate) start_ms: i64,
    pub(crate) acknowledged: BTreeSet<u64>,
    /// The send time and acknowledgement time of each successful request.
    pub(crate) moments: Vec<(Instant, Instant)>,
    /// The errors of failed requests, including those for log lines and spans.
    pub(crate) refusals: Vec<String>,
    pub(crate) lines: Option<Lines>,
    pub(crate) spans: Option<Spans>,
}

impl Writer {
    /// Starts a writer that sends samples as fast as it can, one request at a time.
    pub(crate) fn start(client: Client) -> Self {
        Self::run(client, None, Some(Beside::default()))
    }

    /// Starts a writer without log lines, which older versions do not support, and without spans.
    pub(crate) fn of_samples(client: Client) -> Self {
        Self::run(client, None, None)
    }

    /// Starts a writer that sends `samples_per_s` samples per second. After a slow request, it catches up
    /// with larger batches.
    pub(crate) fn at_rate(client: Client, samples_per_s: f64) -> Self {
        Self::at_rates(client, samples_per_s, LINES_PER_S, SPANS_PER_S)
    }

    /// Like [`OracleWriter::with_rate`], with explicit rates for log lines and spans.
    pub(crate) fn at_rates(client: Client, samples_per_s: f64, lines_per_s: f64, spans_per_s: f64) -> Self {
        let every = Duration::from_secs_f64(SERIES as f64 / samples_per_s);
        Self::run(client, Some(every), Some(Beside { lines_per_s, spans_per_s }))
    }

    fn run(client: Client, every: Option<Duration>, beside: Option<Beside>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let send = |beside: Beside| {
            let lines = Lines::send(client.clone(), beside.lines_per_s, Arc::clone(&stop));
            let spans = Spans::send(client.clone(), beside.spans_per_s, Arc::clone(&stop));
            (tokio::spawn(lines), tokio::spawn(spans))
        };
        let beside = beside.map(send);
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut written = Written { start_ms: now_ms(), ..Written::default() };
            let (began, mut next) = (Instant::now(), 0);
            while !stopped.load(Ordering::Relaxed) {
                let mut together = TOGETHER;
                if let Some(every) = every {
                    tokio::time::sleep_until((began + every * (next + TOGETHER) as u32).into()).await;
                    let due = (began.elapsed().as_nanos() / every.as_nanos()) as u64 - next;
                    together = due.clamp(TOGETHER, MOST_TOGETHER);
                }
                written.send(&client, next..next + together).await;
                next += together;
            }
            written
        });
        Self { stop, task, beside }
    }

    pub(crate) async fn finish(self) -> Result<Written> {
        self.stop.store(true, Ordering::Relaxed);
        let mut written = self.task.await?;
        if let Some((lines, spans)) = self.beside {
            let (mut lines, mut spans) = (lines.await?, spans.await?);
            written.refusals.append(&mut lines.refusals);
            written.refusals.append(&mut spans.refusals);
            (written.lines, written.spans) = (Some(lines), Some(spans));
        }
        Ok(written)
    }
}

impl Written {
    /// Writes `serials` to all series and records the outcome.
    async fn send(&mut self, client: &Client, serials: Range<u64>) {
        let at = |serial: u64| (self.start_ms + serial as i64, serial as f64);
        let one = |n: usize| {
            let series = RemoteSeries::new("serial", &[("writer", &n.to_string())]);
            serials.clone().map(at).fold(series, |series, (t_ms, value)| series.at(t_ms, value))
        };
        let series: Vec<RemoteSeries> = (0..SERIES).map(one).collect();
        let sent = Instant::now();
        match client.remote_write(&series).await {
            Ok(()) => {
                self.acknowledged.extend(serials);
                self.moments.push((sent, Instant::now()));
            }
            Err(error) => self.refusals.push(format!("{error:#}")),
        }
    }

    /// Returns the number of acknowledged samples.
    pub(crate) fn samples(&self) -> usize {
        self.acknowledged.len() * SERIES
    }

    /// Returns the longest interval between two acknowledgements that overlaps the range `from` to `to`.
    pub(crate) fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let ended = |pair: &[(Instant, Instant)]| (pair[0].1, pair[1].1);
        let gaps = self.moments.windows(2).map(ended).filter(|(last, next)| *next >= from && *last <= to);
        gaps.map(|(last, next)| next - last).max().unwrap_or_default()
    }

    /// Returns the p99 latency of the writes between `from` and `to`.
    pub(crate) fn p99(&self, from: Instant, to: Instant) -> Result<Duration> {
        let within = self.moments.iter().filter(|(sent, ended)| *sent >= from && *ended <= to);
        let mut taken: Vec<Duration> = within.map(|(sent, ended)| *ended - *sent).collect();
        taken.sort_unstable();
        taken.get(taken.len() * 99 / 100).copied().context("nothing was acknowledged then")
    }

    /// Checks that every series contains every acknowledged serial and no incorrect value, and that every
    /// acknowledged log line and span is stored exactly once.
    pub(crate) async fn check_kept(&self, client: &Client) -> Result<()> {
        let last = *self.acknowledged.last().context("nothing was acknowledged")?;
        for from in (0..=last).step_by(CHUNK as usize) {
            self.check_chunk(client, from..(from + CHUNK).min(last + 1)).await?;
        }
        if let Some(lines) = &self.lines {
            lines.check_kept(client).await?;
        }
        match &self.spans {
            Some(spans) => spans.check_kept(client).await,
            None => Ok(()),
        }
    }

    async fn check_chunk(&self, client: &Client, serials: Range<u64>) -> Result<()> {
        let expected: BTreeSet<u64> = self.acknowledged.range(serials.clone()).copied().collect();
        if expected.is_empty() {
            return Ok(());
        }
        let time = format!("{}", (self.start_ms + serials.end as i64 - 1) as f64 / 1000.0);
        let range = format!("serial[{}ms]", serials.end - serials.start);
        let parameters = [("query", range.as_str()), ("time", time.as_str()), ("partial_response", "deny")];
        let data = client.api("/api/v1/query", &parameters).await?;
        let series = data["result"].as_array().context("no matrix")?;
        ensure!(series.len() == SERIES, "{} of {SERIES} series", series.len());
        for one in series {
            let mut found = BTreeSet::new();
            for pair in one["values"].as_array().context("no values")? {
                let t_ms = (pair[0].as_f64().context("no time")? * 1000.0).round() as i64;
                let value: f64 = pair[1].as_str().context("no value")?.parse()?;
                ensure!(value == (t_ms - self.start_ms) as f64, "{value} at {t_ms}");
                ensure!(found.insert(value as u64), "{value} twice in {}", one["metric"]);
            }
            let missing: Vec<_> = expected.difference(&found).take(10).collect();
            ensure!(missing.is_empty(), "acknowledged but missing in {}: {missing:?}", one["metric"]);
        }
        Ok(())
    }
}

/// Writes probe series to every shard. Succeeds if the write is acknowledged.
pub(crate) async fn acknowledges(client: &Client) -> Result<()> {
    let series = |n: usize| RemoteSeries::new("probe", &[("n", &n.to_string())]).at(now_ms(), 1.0);
    let all: Vec<RemoteSeries> = (0..SERIES * 4).map(series).collect();
    client.remote_write(&all).await
}

/// Checks that a query returns all series of an [`OracleWriter`].
pub(crate) async fn written(client: Client) -> Result<()> {
    let count = client.value("count(count_over_time(serial[10m]))", None).await?;
    ensure!(count as usize == SERIES, "{count} series");
    Ok(())
}
