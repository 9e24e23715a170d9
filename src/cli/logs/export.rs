//! `tricord logs --all`: streams all lines in a time range. If the connection breaks, the export resumes
//! after the last line received.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::Arguments;
use super::follow::Failure;
use super::lines::Exported;
use crate::cli::client::Server;

/// Delay before resuming an interrupted export.
const PAUSE: Duration = Duration::from_secs(1);
/// How long to keep retrying without receiving a new line.
const PATIENCE: Duration = Duration::from_secs(60);

/// Prints all matching lines. Stops early if the reader closes stdout.
pub(super) async fn all(arguments: &Arguments, server: &Server, query: &str) -> Result<()> {
    let mut form = arguments.form(query);
    if arguments.allow_partial {
        form.push(("partial_response", "allow".to_owned()));
    }
    let mut cursor = arguments.cursor.clone();
    let (mut last, mut moved) = (cursor.clone(), Instant::now());
    loop {
        let error = match part(arguments, server, &form, &mut cursor).await {
            Ok(()) => return Ok(()),
            Err(Failure::Lasting(error)) => return Err(error),
            Err(Failure::Passing(error)) => error,
        };
        let has_moved = cursor != last;
        match &cursor {
            Some(_) if has_moved => {
                tracing::warn!("{error:#}; going on behind the last line");
                (last, moved) = (cursor.clone(), Instant::now());
            }
            Some(_) if moved.elapsed() < PATIENCE => {}
            Some(cursor) => {
                return Err(error.context(format!("not all lines have come; --cursor {cursor} goes on")));
            }
            None => return Err(error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Sends one export request and prints the lines after `cursor`, advancing the cursor with each line.
async fn part(
    arguments: &Arguments,
    server: &Server,
    form: &[(&'static str, String)],
    cursor: &mut Option<String>,
) -> Result<(), Failure> {
    let form = form.iter().map(|(name, value)| (*name, value.as_str()));
    let form: Vec<_> = form.chain(cursor.as_deref().map(|cursor| ("cursor", cursor))).collect();
    let mut response = server.export(&form).await.map_err(Failure::Passing)?;
    let status = response.status();
    if !status.is_success() {
        let text = response.text().await.unwrap_or_default();
        let read: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        let why = read["error"].as_str().unwrap_or(text.trim_end());
        return Err(Failure::of(status, anyhow!("{why} ({status})")));
    }
    let mut rest = Vec::new();
    loop {
        let piece = response.chunk().await.context("the answer broke off").map_err(Failure::Passing)?;
        let Some(piece) = piece else { return Err(Failure::Passing(anyhow!("the answer broke off"))) };
        rest.extend_from_slice(&piece);
        let Some(end) = rest.iter().rposition(|byte| *byte == b'\n') else { continue };
        let behind = rest.split_off(end + 1);
        let (mut lines, mut last) = (Vec::new(), None);
        for text in rest.split(|byte| *byte == b'\n').filter(|text| !text.is_empty()) {
            let object = serde_json::from_slice(text).context("the answer has no lines");
            let mut object: Exported = object.map_err(Failure::Lasting)?;
            if object.is_line() {
                *cursor = object.cursor.take();
                lines.push(object.line().map_err(Failure::Lasting)?);
            } else {
                last = Some(object);
            }
        }
        rest = behind;
        if !arguments.show(&lines).map_err(Failure::Lasting)? {
            return Ok(());
        }
        match last {
            Some(Exported { error: Some(error), .. }) => return Err(Failure::Passing(anyhow!(error))),
            Some(Exported { warning, .. }) => {
                warning.iter().for_each(|warning| tracing::warn!("{warning}"));
                return Ok(());
            }
            None => {}
        }
    }
}
