//! The test oracle for logs. It sends numbered lines, retries each request until it is acknowledged, as log
//! shippers do, and then verifies that every line is stored exactly once.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::time::{sleep, sleep_until};
use tricord_testkit::{TestClient, TestStream};

use super::oracle::now_ms;
use super::sender_group::SenderState;

/// The rate is low, because a slow machine runs a test for longer and must then verify more lines.
pub(crate) const DEFAULT_LINES_PER_S: f64 = 400.0;
/// Lines are distributed round-robin over this many streams, which cover several shards.
const STREAMS: u64 = 12;
/// Normal number of lines per request. A sender that lags its target rate sends up to [`MAX_BATCH_LINES`].
const MIN_BATCH_LINES: u64 = 48;
const MAX_BATCH_LINES: u64 = 4_800;
/// Timestamp increment between lines. Every fourth line repeats the timestamp of the previous line.
const STEP_NS: i64 = 1_000;
/// Number of lines that one verification query covers. It is below [`QUERY_LIMIT`], so that duplicates are
/// visible.
const LINES_PER_QUERY: u64 = 4_000;
const QUERY_LIMIT: &str = "5000";
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

static NEXT_RUN_ID: AtomicU64 = AtomicU64::new(0);

/// Records which lines one sender has sent and which were acknowledged.
#[derive(Debug)]
pub(crate) struct LineOracle {
    start_ms: i64,
    /// A label value that distinguishes this sender's streams from those of other senders.
    run_id: String,
    /// All lines with a lower number were acknowledged.
    pub(crate) acknowledged: u64,
    /// The number of subsequent lines that were sent without an acknowledgement. They may or may not be
    /// stored.
    unacknowledged: u64,
    /// The errors of failed attempts.
    pub(crate) errors: Vec<String>,
}

impl LineOracle {
    /// Sends `lines_per_s` lines per second until the sender is stopped.
    pub(crate) async fn send(client: TestClient, lines_per_s: f64, state: Arc<SenderState>) -> Self {
        let run_id = NEXT_RUN_ID.fetch_add(1, Ordering::Relaxed).to_string();
        let mut oracle =
            Self { start_ms: now_ms(), run_id, acknowledged: 0, unacknowledged: 0, errors: Vec::new() };
        let started = Instant::now();
        while !state.is_stopped() {
            let next_at =
                Duration::from_secs_f64((oracle.acknowledged + MIN_BATCH_LINES) as f64 / lines_per_s);
            sleep_until((started + next_at).into()).await;
            let due = (started.elapsed().as_secs_f64() * lines_per_s) as u64;
            oracle.unacknowledged =
                due.saturating_sub(oracle.acknowledged).clamp(MIN_BATCH_LINES, MAX_BATCH_LINES);
            let streams = oracle.streams(oracle.acknowledged..oracle.acknowledged + oracle.unacknowledged);
            while let Err(error) = client.push_logs(&streams).await {
                oracle.errors.push(format!("{error:#}"));
                if state.is_stopped() {
                    return oracle;
                }
                sleep(RETRY_BACKOFF).await;
            }
            oracle.acknowledged += std::mem::take(&mut oracle.unacknowledged);
            state.record_ack();
        }
        oracle
    }

    /// Returns the timestamp of line `number`.
    fn time_ns(&self, number: u64) -> i64 {
        let timestamp_index = number - u64::from(number % 4 == 3);
        self.start_ms * 1_000_000 + timestamp_index as i64 * STEP_NS
    }

    fn streams(&self, numbers: Range<u64>) -> Vec<TestStream> {
        let stream = |stream: u64| {
            // Assign groups of four, so that lines with equal timestamps are in the same stream.
            let stream_numbers = numbers.clone().filter(|number| number / 4 % STREAMS == stream);
            let lines = stream_numbers.map(|number| (self.time_ns(number), line_text(number)));
            TestStream::new(&[("app", "oracle"), ("run", &self.run_id), ("part", &stream.to_string())])
                .with_lines(lines)
        };
        (0..STREAMS).map(stream).collect()
    }

    /// Checks that every acknowledged line is stored exactly once with its timestamp, and that there are no
    /// unexpected lines.
    pub(crate) async fn check_stored(&self, client: &TestClient) -> Result<()> {
        ensure!(self.acknowledged > 0, "no line was acknowledged: {:?}", self.errors.first());
        let sent = self.acknowledged + self.unacknowledged;
        for from in (0..sent).step_by(LINES_PER_QUERY as usize) {
            self.check_chunk(client, from..(from + LINES_PER_QUERY).min(sent)).await?;
        }
        Ok(())
    }

    async fn check_chunk(&self, client: &TestClient, numbers: Range<u64>) -> Result<()> {
        let query = format!("{{app=\"oracle\", run=\"{}\"}}", self.run_id);
        // A chunk starts at a multiple of four, so its first line never shares a timestamp with the previous
        // chunk.
        let end_ns = self.start_ms * 1_000_000 + numbers.end as i64 * STEP_NS;
        let (start, end) = (self.time_ns(numbers.start).to_string(), end_ns.to_string());
        let parameters = [
            ("query", query.as_str()),
            ("start", &start),
            ("end", &end),
            ("limit", QUERY_LIMIT),
            ("partial_response", "deny"),
        ];
        let response = client.get_json("/loki/api/v1/query_range", &parameters).await?;
        let streams = response["data"]["result"].as_array().context("no streams")?;
        let mut counts = vec![0_u32; (numbers.end - numbers.start) as usize];
        for value in streams.iter().flat_map(|stream| stream["values"].as_array().into_iter().flatten()) {
            let line = value[1].as_str().context("no text")?;
            let number: u64 = line.split(' ').nth(1).context("no number")?.parse()?;
            let time = self.time_ns(number).to_string();
            ensure!(
                value[0] == time.as_str() && line == line_text(number),
                "{value} differs from line {number} as it was sent"
            );
            let slot = number.checked_sub(numbers.start).and_then(|index| counts.get_mut(index as usize));
            *slot.with_context(|| format!("line {number} is outside {numbers:?}"))? += 1;
        }
        let has_wrong_count =
            |(number, count): &(u64, u32)| if *number < self.acknowledged { *count != 1 } else { *count > 1 };
        let mismatches: Vec<_> = numbers.clone().zip(counts).filter(has_wrong_count).collect();
        let examples = &mismatches[..mismatches.len().min(10)];
        ensure!(
            mismatches.is_empty(),
            "{} of lines {numbers:?} are missing or duplicated, for example {examples:?}",
            mismatches.len()
        );
        Ok(())
    }
}

fn line_text(number: u64) -> String {
    format!("request {number} took {}ms", number % 97)
}

/// Writes one line to each of many probe streams. Succeeds if the write is acknowledged.
pub(crate) async fn write_probe_lines(client: &TestClient) -> Result<()> {
    let stream = |part: u64| {
        TestStream::new(&[("app", "probe"), ("part", &part.to_string())])
            .with_line(now_ms() * 1_000_000, "a probe")
    };
    let streams: Vec<TestStream> = (0..STREAMS * 4).map(stream).collect();
    client.push_logs(&streams).await
}
