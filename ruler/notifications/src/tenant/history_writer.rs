//! Moves committed history events from the replicated state to the tenant's logs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tricord_runtime::LogLimiter;

use super::{NotifierRole, TenantHandle};
use crate::backend::HistoryLine;
use crate::state::TenantState;

/// How long events are collected before a write.
const BATCH_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// One write takes no further records after it has this size.
const TARGET_WRITE_BYTES: usize = 2 << 20;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Writes the history whenever this process is the lease holder. Never returns.
pub(crate) async fn write_history(handle: &TenantHandle) {
    let (mut view, log_limiter) = (handle.subscribe(), LogLimiter::new(LOG_INTERVAL));
    let has_work = |(state, role): &(TenantState, NotifierRole)| {
        *role != NotifierRole::Standby && state.history.count() > 0
    };
    while view.wait_for(has_work).await.is_ok() {
        sleep(BATCH_DELAY).await;
        let state = view.borrow().0.clone();
        let (ids, lines) = tricord_runtime::blocking(move || oldest_lines(&state)).await;
        let count = lines.len() as u64;
        if let Err(error) = handle.deps.backend.write_history(&handle.tenant, lines).await {
            if log_limiter.should_log().is_some() {
                tracing::warn!(tenant = handle.tenant.as_str(), %error, "cannot write the notification history");
            }
            if error.retryable() {
                sleep(RETRY_DELAY).await;
                continue;
            }
            handle.metrics.dropped_events.inc_by(count);
        }
        let deleted = handle.update(move |transaction| {
            ids.iter().for_each(|id| transaction.state.history.remove(id));
            Ok(())
        });
        if deleted.await.is_err() {
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Returns the IDs of the oldest records, and the lines of their events.
fn oldest_lines(state: &TenantState) -> (Vec<Arc<str>>, Vec<HistoryLine>) {
    let (mut ids, mut lines, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (id, events) in state.history.iter() {
        ids.push(Arc::clone(id));
        for (position, event) in events.unpack().iter().enumerate() {
            let line = HistoryLine {
                // The position keeps the order of the events of one millisecond.
                time_ns: event.time.as_millisecond() * 1_000_000 + position as i64 % 1_000_000,
                line: serde_json::to_string(event).unwrap_or_default(),
            };
            bytes += line.line.len();
            lines.push(line);
        }
        if bytes >= TARGET_WRITE_BYTES {
            break;
        }
    }
    (ids, lines)
}
