//! Sends the requests of an import, and tracks and formats its progress.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::{StreamExt, stream};
use reqwest::StatusCode;
use tokio::sync::mpsc;
use tricord_import::WriteBatch;

use super::checkpoint::{CheckpointFile, ImportState};
use crate::client::ApiClient;
use crate::progress::round_up_duration;
use crate::retry;

const MAX_CONCURRENT_REQUESTS: usize = 4;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
const MAX_REASONS: usize = 10;
const BAR_WIDTH: usize = 20;

/// The samples that the server rejected from one request.
struct RejectedSamples {
    count: u64,
    reason: String,
}

/// Sends batches until the reader stops, and applies them to `state` in order. A dry run has no `writer`.
pub(super) async fn send_batches(
    mut batches: mpsc::Receiver<WriteBatch>,
    writer: Option<&ApiClient>,
    state: &RefCell<ImportState>,
    checkpoint: Option<&CheckpointFile>,
) -> Result<()> {
    let requests = stream::poll_fn(move |context| batches.poll_recv(context)).map(|batch| async move {
        let rejected = match writer.filter(|_| batch.samples > 0) {
            Some(writer) => send(writer, &batch.body).await?,
            None => None,
        };
        anyhow::Ok((batch, rejected))
    });
    let mut responses = std::pin::pin!(requests.buffered(MAX_CONCURRENT_REQUESTS));
    let mut saved_at = Instant::now();
    while let Some(response) = responses.next().await {
        let (WriteBatch { position, samples: mut accepted, probes, .. }, rejected) = response?;
        let mut state = state.borrow_mut();
        if let Some(RejectedSamples { count, reason }) = rejected {
            accepted = accepted.saturating_sub(count);
            state.rejected = state.rejected.saturating_add(count);
            if state.reasons.len() < MAX_REASONS && !state.reasons.contains(&reason) {
                state.reasons.push(reason);
            }
        } else {
            // A response does not list the rejected samples, so only complete requests can be read back.
            state.probes.merge(probes);
        }
        state.imported += accepted;
        state.position = position;
        if let Some(file) = checkpoint.filter(|_| saved_at.elapsed() >= CHECKPOINT_INTERVAL) {
            file.save(&state)?;
            saved_at = Instant::now();
        }
    }
    Ok(())
}

async fn send(writer: &ApiClient, body: &[u8]) -> Result<Option<RejectedSamples>> {
    let response = retry::send(|| writer.remote_write(body.to_vec())).await?;
    let status = response.status();
    if status.is_success() {
        return Ok(None);
    }
    let message = retry::read_error(response).await;
    match parse_rejection(&message) {
        Some(rejected) if status == StatusCode::BAD_REQUEST => Ok(Some(rejected)),
        _ => bail!("cannot write samples: {message}"),
    }
}

/// Parses the ingester's response to a request whose remaining samples it has stored.
fn parse_rejection(message: &str) -> Option<RejectedSamples> {
    let (count, rest) = message.split_once(" samples and ")?;
    let (_, reason) = rest.split_once(" were rejected: ")?;
    Some(RejectedSamples { count: count.parse().ok()?, reason: reason.to_owned() })
}

/// Formats the progress. The rate and the remaining time consider only the work since `initial`.
pub(super) fn status_line(
    initial: &ImportState,
    state: &ImportState,
    elapsed: Duration,
    has_bar: bool,
) -> String {
    let seconds = elapsed.as_secs_f64();
    let rate = state.imported.saturating_sub(initial.imported) as f64 / seconds;
    let mut line = format!("{} samples, {rate:.0}/s", state.imported);
    if state.rejected > 0 {
        line += &format!(", {} rejected", state.rejected);
    }
    let fraction = state.position.fraction.clamp(0.0, 1.0);
    if fraction > initial.position.fraction {
        let remaining =
            round_up_duration(seconds * (1.0 - fraction) / (fraction - initial.position.fraction));
        line = format!("{:.0}%, {line}, {remaining} left", (fraction * 100.0).floor());
        if has_bar {
            line = format!("[{:BAR_WIDTH$}] {line}", "#".repeat((fraction * BAR_WIDTH as f64) as usize));
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_remaining_time_from_the_current_run() {
        let state = |imported, fraction| {
            let position =
                tricord_import::SourcePosition { fraction, ..tricord_import::SourcePosition::START };
            ImportState { imported, position, ..ImportState::default() }
        };
        let line = |from, to| status_line(&from, &to, Duration::from_secs(10), true);
        assert_eq!(line(state(0, 0.0), state(50, 0.0)), "50 samples, 5/s");
        assert_eq!(
            line(state(100, 0.25), state(200, 0.5)),
            "[##########          ] 50%, 200 samples, 10/s, 20s left"
        );
    }
}
