//! `tricord logs --all`: streams all lines in a time range. If the connection breaks, the export resumes
//! after the last line received.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use tricord_api::client::error_message;
use tricord_api::routes::signals;
use tricord_api::time::DurationParam;
use tricord_api::types::logs::{LogExportParams, LogLineParams};

use super::LogsArguments;
use super::follow::FetchError;
use super::lines::ExportRecord;
use crate::client::ApiClient;

/// Delay before resuming an interrupted export.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long to keep retrying without receiving a new line.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Prints all matching lines. Stops early if the reader closes stdout.
pub(super) async fn run(arguments: &LogsArguments, server: &ApiClient, query: &str) -> Result<()> {
    let mut cursor = arguments.cursor.clone();
    let (mut last_cursor, mut last_progress) = (cursor.clone(), Instant::now());
    loop {
        let error = match stream_from_cursor(arguments, server, query, &mut cursor).await {
            Ok(()) => return Ok(()),
            Err(FetchError::Permanent(error)) => return Err(error),
            Err(FetchError::Transient(error)) => error,
        };
        let has_progressed = cursor != last_cursor;
        match &cursor {
            Some(_) if has_progressed => {
                tracing::warn!("{error:#}; resuming after the last line");
                (last_cursor, last_progress) = (cursor.clone(), Instant::now());
            }
            Some(_) if last_progress.elapsed() < RETRY_TIMEOUT => {}
            Some(cursor) => {
                return Err(
                    error.context(format!("the export is incomplete; resume it with --cursor {cursor}"))
                );
            }
            None => return Err(error),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Sends one export request and prints the lines after `cursor`, advancing the cursor with each line.
async fn stream_from_cursor(
    arguments: &LogsArguments,
    server: &ApiClient,
    query: &str,
    cursor: &mut Option<String>,
) -> Result<(), FetchError> {
    let lines = LogLineParams {
        query: query.to_owned(),
        start: arguments.start.clone().unwrap_or_default(),
        end: arguments.end.clone().unwrap_or_default(),
        since: Some(DurationParam(i64::try_from(arguments.since.as_millis()).unwrap_or(i64::MAX))),
        limit: None,
    };
    let params = LogExportParams {
        lines,
        cursor: cursor.clone().unwrap_or_default(),
        partial_response: if arguments.allow_partial { "allow" } else { "" }.to_owned(),
        ..LogExportParams::default()
    };

    let request = signals::EXPORT_LOGS.request(&params).into_form();
    let mut response = server.send(request).await.map_err(FetchError::Transient)?;
    let status = response.status();
    if !status.is_success() {
        let message = error_message(&response.bytes().await.unwrap_or_default());
        return Err(FetchError::from_status(status, anyhow!("{message} ({status})")));
    }
    let mut buffer = Vec::new();
    loop {
        let chunk =
            response.chunk().await.context("the response was truncated").map_err(FetchError::Transient)?;
        let Some(chunk) = chunk else {
            return Err(FetchError::Transient(anyhow!("the response was truncated")));
        };
        buffer.extend_from_slice(&chunk);
        let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') else { continue };
        let incomplete_line = buffer.split_off(end + 1);
        let (mut lines, mut trailer) = (Vec::new(), None);
        for text in buffer.split(|byte| *byte == b'\n').filter(|text| !text.is_empty()) {
            let record = serde_json::from_slice(text).context("cannot parse the export response");
            let mut record: ExportRecord = record.map_err(FetchError::Permanent)?;
            if record.is_line() {
                *cursor = record.cursor.take();
                lines.push(record.into_line().map_err(FetchError::Permanent)?);
            } else {
                trailer = Some(record);
            }
        }
        buffer = incomplete_line;
        if !arguments.print_lines(&lines).map_err(FetchError::Permanent)? {
            return Ok(());
        }
        match trailer {
            Some(ExportRecord { error: Some(error), .. }) => {
                return Err(FetchError::Transient(anyhow!(error)));
            }
            Some(ExportRecord { warning, .. }) => {
                warning.iter().for_each(|warning| tracing::warn!("{warning}"));
                return Ok(());
            }
            None => {}
        }
    }
}
