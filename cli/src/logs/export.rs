//! `tricord logs --all`: streams all lines in a time range. If the connection breaks, the export resumes
//! after the last line received.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use tricord_api::routes::signals;
use tricord_api::types::logs::LogExportParams;

use super::LogsArguments;
use super::lines::ExportRecord;
use super::records::{FetchError, RecordStream};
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
    let params = LogExportParams {
        lines: arguments.line_params(query, None),
        cursor: cursor.clone().unwrap_or_default(),
        partial_response: if arguments.allow_partial { "allow" } else { "" }.to_owned(),
        ..LogExportParams::default()
    };

    let request = signals::EXPORT_LOGS.request(&params).into_form();
    let mut stream = RecordStream::open(server, request).await?;
    loop {
        let (mut lines, mut trailer) = (Vec::new(), None);
        for mut record in stream.read().await? {
            if record.is_line() {
                *cursor = record.cursor.take();
                lines.push(record.into_line().map_err(FetchError::Permanent)?);
            } else {
                trailer = Some(record);
            }
        }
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
