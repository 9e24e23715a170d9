//! `tricord logs --follow`: prints the server's live tail, and resumes it from its last checkpoint.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Result, anyhow};
use tricord_api::client::PARTIAL_RESPONSE_HEADER;
use tricord_api::routes::signals;
use tricord_api::types::logs::LogTailParams;

use super::LogsArguments;
use super::lines::{DroppedRange, ExportRecord};
use super::records::{FetchError, RecordStream};
use crate::client::ApiClient;
use crate::table::escape_control_chars;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The server sends a heartbeat every five seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Prints the newest lines and then all new lines, until the reader closes stdout.
pub(super) async fn run(arguments: &LogsArguments, server: &ApiClient, query: &str) -> Result<()> {
    let mut follower = LogFollower::default();
    loop {
        match follower.print_response(arguments, server, query).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(FetchError::Transient(error)) if follower.has_connected => {
                follower.warn_once(&format!("{error:#}; retrying"));
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(FetchError::Transient(error) | FetchError::Permanent(error)) => return Err(error),
        }
    }
}

/// The state that outlives a response.
#[derive(Default)]
struct LogFollower {
    /// The last checkpoint. Empty until the existing lines have been received.
    resume: String,
    /// The timestamps of the lines that the server would send again after a resume, by cursor.
    received: HashMap<String, String>,
    has_connected: bool,
    /// Whether a warning has been logged since the last checkpoint.
    has_warned: bool,
    /// The warning of the last checkpoint. It can be permanent, and must not hide a later one.
    checkpoint_warning: Option<String>,
}

impl LogFollower {
    /// Prints the new lines of one response. Returns false if the reader has closed stdout.
    async fn print_response(
        &mut self,
        arguments: &LogsArguments,
        server: &ApiClient,
        query: &str,
    ) -> Result<bool, FetchError> {
        let params = LogTailParams {
            lines: arguments.line_params(query, Some(arguments.limit.max(1) as u64)),
            resume: self.resume.clone(),
            ..LogTailParams::default()
        };
        let request = signals::TAIL_LOGS.request(&params).into_form();
        let request = request.with_headers(&[(PARTIAL_RESPONSE_HEADER, "allow")]);
        let mut stream = with_idle_timeout(RecordStream::open(server, request)).await?;
        self.has_connected = true;

        loop {
            let mut lines = Vec::new();
            let mut trailer = None;
            for mut record in with_idle_timeout(stream.read()).await? {
                if let Some(cursor) = record.cursor.take() {
                    let is_new = self.received.insert(cursor, record.timestamp.clone()).is_none();
                    // The server sends at least one existing line.
                    if is_new && (arguments.limit > 0 || !self.resume.is_empty()) {
                        lines.push(record.into_line().map_err(FetchError::Permanent)?);
                    }
                } else if record.end.is_some() {
                    trailer = Some(record);
                } else {
                    self.apply_status(record);
                }
            }

            if !arguments.print_lines(&lines).map_err(FetchError::Permanent)? {
                return Ok(false);
            }
            match trailer {
                Some(ExportRecord { error: Some(error), .. }) => {
                    return Err(FetchError::Permanent(anyhow!(error)));
                }
                Some(ExportRecord { end: Some(end), .. }) if end == "duration" => return Ok(true),
                Some(_) => return Err(FetchError::Transient(anyhow!("the server is shutting down"))),
                None => {}
            }
        }
    }

    fn apply_status(&mut self, status: ExportRecord) {
        if let Some(DroppedRange { start, end }) = &status.dropped {
            tracing::warn!("lines may have been skipped; print them with --all --start {start} --end {end}");
        }
        let is_new = status.warning != self.checkpoint_warning;
        if let Some(warning) = status.warning.as_ref().filter(|_| is_new) {
            self.warn_once(warning);
        }
        if let Some(resume) = status.resume {
            self.resume = resume;
            self.received.retain(|_, timestamp| *timestamp >= status.resume_timestamp);
            self.has_warned = false;
            self.checkpoint_warning = status.warning;
        }
    }

    /// Logs a warning once per outage instead of on every poll.
    fn warn_once(&mut self, message: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!("{}", escape_control_chars(message));
        }
    }
}

async fn with_idle_timeout<T>(future: impl Future<Output = Result<T, FetchError>>) -> Result<T, FetchError> {
    let result = tokio::time::timeout(IDLE_TIMEOUT, future).await;
    result.unwrap_or_else(|_| Err(FetchError::Transient(anyhow!("request timed out"))))
}
