//! The test oracle for logs. It sends numbered lines, retries each request until it is acknowledged, as log
//! shippers do, and then verifies that every line is stored exactly once.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::time::{sleep, sleep_until};
use tricord_testkit::Client;

use super::oracle::now_ms;

pub(crate) const LINES_PER_S: f64 = 1_000.0;
/// Lines are distributed round-robin over this many streams, which cover several shards.
const STREAMS: u64 = 12;
/// Normal number of lines per request. A sender that lags its target rate sends up to [`MAX_BATCH_LINES`].
const TOGETHER: u64 = 48;
const MOST_TOGETHER: u64 = 4_800;
/// Timestamp increment between lines. Every fourth line repeats the timestamp of the previous line.
const STEP_NS: i64 = 1_000;
/// Lines that one verification query covers. It is below [`QUERY_LIMIT`], so that duplicates are visible.
const CHUNK: u64 = 4_000;
const MOST_ANSWERED: &str = "5000";
const AGAIN: Duration = Duration::from_millis(50);

static SENDERS: AtomicU64 = AtomicU64::new(0);

/// Records which lines one sender has sent and which were acknowledged.
#[derive(Debug)]
pub(crate) struct Lines {
    start_ms: i64,
    /// A label value that distinguishes this sender's streams from those of other senders.
    run: String,
    /// All lines with a lower number were acknowledged.
    pub(crate) taken: u64,
    /// The number of subsequent lines that were sent without an acknowledgement. They may or may not be
    /// stored.
    unsure: u64,
    /// The errors of failed attempts.
    pub(crate) refusals: Vec<String>,
}

impl Lines {
    /// Sends `lines_per_s` lines per second until `stop` is set.
    pub(crate) async fn send(client: Client, lines_per_s: f64, stop: Arc<AtomicBool>) -> Self {
        let run = SENDERS.fetch_add(1, Ordering::Relaxed).to_string();
        let mut lines = Self { start_ms: now_ms(), run, taken: 0, unsure: 0, refusals: Vec::new() };
        let began = Instant::now();
        while !stop.load(Ordering::Relaxed) {
            let next_at = Duration::from_secs_f64((lines.taken + TOGETHER) as f64 / lines_per_s);
            sleep_until((began + next_at).into()).await;
            let due = (began.elapsed().as_secs_f64() * lines_per_s) as u64;
            lines.unsure = due.saturating_sub(lines.taken).clamp(TOGETHER, MOST_TOGETHER);
            let body = lines.request(lines.taken..lines.taken + lines.unsure).to_string();
            while let Err(error) = push(&client, &body).await {
                lines.refusals.push(format!("{error:#}"));
                if stop.load(Ordering::Relaxed) {
                    return lines;
                }
                sleep(AGAIN).await;
            }
            lines.taken += std::mem::take(&mut lines.unsure);
        }
        lines
    }

    /// Returns the timestamp of line `number`.
    fn time_ns(&self, number: u64) -> i64 {
        let shared = number - u64::from(number % 4 == 3);
        self.start_ms * 1_000_000 + shared as i64 * STEP_NS
    }

    fn request(&self, numbers: Range<u64>) -> Value {
        let stream = |stream: u64| {
            // Assign groups of four, so that lines with equal timestamps are in the same stream.
            let of_stream = numbers.clone().filter(|number| number / 4 % STREAMS == stream);
            let values = of_stream.map(|number| json!([self.time_ns(number).to_string(), text(number)]));
            let labels = json!({"app": "oracle", "run": self.run, "part": stream.to_string()});
            json!({"stream": labels, "values": values.collect::<Vec<_>>()})
        };
        json!({"streams": (0..STREAMS).map(stream).collect::<Vec<_>>()})
    }

    /// Checks that every acknowledged line is stored exactly once with its timestamp, and that there are no
    /// unexpected lines.
    pub(crate) async fn check_kept(&self, client: &Client) -> Result<()> {
        ensure!(self.taken > 0, "no line was acknowledged: {:?}", self.refusals.first());
        let sent = self.taken + self.unsure;
        for from in (0..sent).step_by(CHUNK as usize) {
            self.check_chunk(client, from..(from + CHUNK).min(sent)).await?;
        }
        Ok(())
    }

    async fn check_chunk(&self, client: &Client, numbers: Range<u64>) -> Result<()> {
        let query = format!("{{app=\"oracle\", run=\"{}\"}}", self.run);
        // A chunk starts at a multiple of four, so its first line never shares a timestamp with the previous
        // chunk.
        let end_ns = self.start_ms * 1_000_000 + numbers.end as i64 * STEP_NS;
        let (start, end) = (self.time_ns(numbers.start).to_string(), end_ns.to_string());
        let parameters = [
            ("query", query.as_str()),
            ("start", &start),
            ("end", &end),
            ("limit", MOST_ANSWERED),
            ("partial_response", "deny"),
        ];
        let answer = client.get("/loki/api/v1/query_range", &parameters).await?.success()?.json()?;
        let streams = answer["data"]["result"].as_array().context("no streams")?;
        let mut found = vec![0_u32; (numbers.end - numbers.start) as usize];
        for value in streams.iter().flat_map(|stream| stream["values"].as_array().into_iter().flatten()) {
            let line = value[1].as_str().context("no text")?;
            let number: u64 = line.split(' ').nth(1).context("no number")?.parse()?;
            let time = self.time_ns(number).to_string();
            ensure!(value[0] == time.as_str() && line == text(number), "{value}, and line {number} was sent");
            let place = number.checked_sub(numbers.start).and_then(|at| found.get_mut(at as usize));
            *place.with_context(|| format!("line {number} is not among {numbers:?}"))? += 1;
        }
        let is_wrong = |(number, times): &(u64, u32)| match *number < self.taken {
            true => *times != 1,
            false => *times > 1,
        };
        let wrong: Vec<_> = numbers.clone().zip(found).filter(is_wrong).collect();
        let shown = &wrong[..wrong.len().min(10)];
        ensure!(wrong.is_empty(), "{} of lines {numbers:?} are not there once, as {shown:?}", wrong.len());
        Ok(())
    }
}

fn text(number: u64) -> String {
    format!("request {number} took {}ms", number % 97)
}

/// Writes one line to each of many probe streams. Succeeds if the write is acknowledged.
pub(crate) async fn acknowledges_lines(client: &Client) -> Result<()> {
    let stream = |part: u64| {
        let time_ns = (now_ms() * 1_000_000).to_string();
        json!({"stream": {"app": "probe", "part": part.to_string()}, "values": [[time_ns, "a probe"]]})
    };
    let streams: Vec<Value> = (0..STREAMS * 4).map(stream).collect();
    push(client, &json!({ "streams": streams }).to_string()).await
}

async fn push(client: &Client, body: &str) -> Result<()> {
    let headers = [("content-type", "application/json")];
    client.post("/loki/api/v1/push", &headers, body).await?.success().map(drop)
}
