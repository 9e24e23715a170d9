//! `tricord import`: copies metric history from TSDB blocks, remote read or VictoriaMetrics exports.
//!
//! A thread reads the source with `tricord_import` and produces remote write requests. [`upload`] sends a few
//! at a time and accounts for them in order, so the checkpoint never passes an unacknowledged sample.

mod arguments;
mod checkpoint;
mod http_source;
mod limits;
mod source;
mod upload;

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use tokio::sync::{mpsc, oneshot};
use tricord_import::{RequestBatcher, SeriesFilter};
use tricord_model::format_timestamp;
use tricord_runtime::{Shutdown, now_ms};

pub use self::arguments::ImportArguments;
use self::arguments::ImportOptions;
use self::checkpoint::{CheckpointFile, ImportState};
use self::limits::ServerLimits;
use self::source::ImportSource;
use crate::ServerConfig;
use crate::client::ApiClient;
use crate::progress::{self, print_message};
use crate::{server_checks, table};

/// Maximum number of encoded requests that wait to be sent.
const MAX_QUEUED_REQUESTS: usize = 2;

/// Runs the command.
pub async fn run(
    arguments: &ImportArguments,
    overrides: &dyn ServerConfig,
    shutdown: Shutdown,
) -> Result<ExitCode> {
    let options = arguments.command.options();
    let prepared = tokio::select! {
        prepared = prepare(arguments, overrides) => prepared?,
        () = shutdown.cancelled() => bail!("interrupted"),
    };
    let PreparedImport { source, filter, range, max_samples, writer, checkpoint, state } = prepared;
    let (sender, batches) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let (result_sender, read_result) = oneshot::channel();
    let mut batcher = RequestBatcher::new(filter, state.position, max_samples, move |batch| {
        sender.blocking_send(batch).is_ok()
    });
    let slice = options.slice;
    // Not on the blocking pool, whose shutdown would wait for a read from stdin.
    std::thread::Builder::new()
        .spawn(move || {
            let _ = result_sender.send(source.read(&range, slice, &mut batcher));
        })
        .context("cannot start the reader thread")?;

    let (initial, state) = (state.clone(), RefCell::new(state));
    let work = async {
        upload::send_batches(batches, writer.as_ref(), &state, checkpoint.as_ref()).await?;
        read_result.await.context("the reader thread stopped unexpectedly")?
    };
    let status_line =
        |elapsed| upload::status_line(&initial, &state.borrow(), elapsed, progress::is_terminal());
    let result = progress::report_during(&shutdown, status_line, work).await;
    let result = result.context("interrupted").and_then(|result| result);
    finish(&state.into_inner(), checkpoint.as_ref(), options.dry_run, result)
}

struct PreparedImport {
    source: ImportSource,
    filter: SeriesFilter,
    range: RangeInclusive<i64>,
    /// Maximum number of samples in a request.
    max_samples: u64,
    /// `None` for a dry run.
    writer: Option<ApiClient>,
    /// `None` for a dry run and for stdin.
    checkpoint: Option<CheckpointFile>,
    state: ImportState,
}

/// Opens the source, checks the server and loads the checkpoint.
async fn prepare(arguments: &ImportArguments, overrides: &dyn ServerConfig) -> Result<PreparedImport> {
    let options = arguments.command.options();
    let (mut filter, range) = (options.series_filter()?, options.time_range()?);
    let source = ImportSource::open(&arguments.command, &mut filter).await?;
    let server = options.client.api_client(overrides)?;
    let writer = match &options.write_url {
        Some(url) => options.client.api_client_for_url(url).context("--write-url")?,
        None => server.clone(),
    };
    if !options.dry_run {
        server_checks::check_write_access(&writer).await?;
    }
    let checkpoint = match source.identity().filter(|_| !options.dry_run) {
        Some(source_identity) => {
            let tenant = options.client.tenant();
            let identity =
                format!("{source_identity} {:?}", (writer.display_url(), tenant, &range, options.slice));
            let identity = format!("{identity} {}", options.filter_identity(&filter));
            Some(CheckpointFile::new(options.checkpoint.as_deref(), &identity, source.directory())?)
        }
        None => None,
    };
    let saved = checkpoint.as_ref().map(CheckpointFile::load).transpose()?.flatten();
    if let (Some(file), Some(_)) = (&checkpoint, &saved) {
        print_message(&format!("resuming from the checkpoint {}", file.path().display()));
    }
    let state = saved.unwrap_or_default();
    let limits = ServerLimits::fetch(&server).await;
    let range = check_retention(options, &source, &limits, &state, range)?;
    limits.warn_about_limits(source.max_block_series());
    if let Some(file) = &checkpoint {
        file.save(&state)?;
    }
    let (max_samples, writer) = (limits.max_request_samples(), (!options.dry_run).then_some(writer));
    Ok(PreparedImport { source, filter, range, max_samples, writer, checkpoint, state })
}

/// Returns the range to import. Fails if the source has expired samples, unless `--skip-expired` is set.
fn check_retention(
    options: &ImportOptions,
    source: &ImportSource,
    limits: &ServerLimits,
    state: &ImportState,
    range: RangeInclusive<i64>,
) -> Result<RangeInclusive<i64>> {
    let Some(oldest_ms) = limits.oldest_writable_ms(now_ms()) else { return Ok(range) };
    let oldest = format_timestamp(oldest_ms);
    if options.skip_expired {
        print_message(&format!("skipping samples before {oldest}, where the retention period starts"));
        return Ok(oldest_ms.max(*range.start())..=*range.end());
    }
    // The start of a file is unknown without `--start`. The server then reports expired samples as rejected.
    let start_ms = source.start_ms().max(*range.start()).max(state.position.slice_ms);
    ensure!(
        start_ms == i64::MIN || start_ms >= oldest_ms,
        "the import starts at {}, but the server's retention period starts at {oldest}; raise --retention on the \
         server, or use --skip-expired",
        format_timestamp(start_ms)
    );
    Ok(range)
}

/// Prints the summary, and saves or removes the checkpoint.
fn finish(
    state: &ImportState,
    checkpoint: Option<&CheckpointFile>,
    is_dry_run: bool,
    result: Result<()>,
) -> Result<ExitCode> {
    let samples = table::format_count(state.imported, "sample");
    let mut summary = match is_dry_run {
        true => format!("{samples} would be imported\n"),
        false => format!("{samples} imported, {} rejected\n", state.rejected),
    };
    summary.extend(state.reasons.iter().map(|reason| format!("  rejected: {reason}\n")));
    table::print(&summary)?;
    match (result, checkpoint) {
        (Ok(()), Some(file)) => file.remove()?,
        (Ok(()), None) => {}
        (Err(error), Some(file)) if file.save(state).is_ok() => {
            bail!("{error:#}; the import is incomplete, and the same command resumes it")
        }
        (Err(error), _) => return Err(error),
    }
    Ok(if state.rejected == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
