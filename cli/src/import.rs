//! `tricord import`: copies metric history from TSDB blocks, remote read or VictoriaMetrics exports.
//!
//! A thread reads the source with `tricord_import` and produces remote write requests. [`upload`] sends a few
//! at a time and accounts for them in order, so the checkpoint never passes an unacknowledged sample.
//! [`destination`] checks that the server has those samples, before an import resumes and when it ends.

mod arguments;
mod checkpoint;
mod destination;
mod http_source;
mod limits;
mod read_back;
mod remote_queries;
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
use self::destination::Destination;
use self::limits::ServerLimits;
use self::read_back::Verification;
use self::source::ImportSource;
use crate::ServerConfig;
use crate::progress::{self, print_message};
use crate::table;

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
    let PreparedImport { source, filter, range, max_samples, destination, checkpoint, state } = prepared;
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
        let writer = destination.as_ref().map(|destination| &destination.writer);
        upload::send_batches(batches, writer, &state, checkpoint.as_ref()).await?;
        read_result.await.context("the reader thread stopped unexpectedly")??;

        let Some(destination) = &destination else { return anyhow::Ok(None) };
        let acknowledged = state.borrow().clone();
        destination.verify(&acknowledged).await.map(Some)
    };
    let status_line =
        |elapsed| upload::status_line(&initial, &state.borrow(), elapsed, progress::is_terminal());
    let result = progress::report_during(&shutdown, status_line, work).await;
    let result = result.context("interrupted").and_then(|result| result);

    let state = state.into_inner();
    if result.is_ok() && state.imported == 0 && state.rejected == 0 {
        for selector in &options.selectors {
            print_message(&format!("the source has no samples for --match '{selector}' in the time range"));
        }
    }
    finish(&state, checkpoint.as_ref(), options.dry_run, result)
}

struct PreparedImport {
    source: ImportSource,
    filter: SeriesFilter,
    range: RangeInclusive<i64>,
    /// Maximum number of samples in a request.
    max_samples: u64,
    /// `None` for a dry run.
    destination: Option<Destination>,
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
    let destination = if options.dry_run {
        None
    } else {
        Some(Destination::connect(&server, &writer, options.client.url().is_some()).await?)
    };
    filter.ha_replicas = destination.as_ref().and_then(Destination::ha_replicas);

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
    let state = match &destination {
        Some(destination) => destination.load_state(checkpoint.as_ref()).await?,
        None => ImportState::default(),
    };

    let limits = ServerLimits::fetch(&server).await;
    let range = check_retention(options, &source, &limits, &state, range)?;
    limits.warn_about_limits(source.max_block_series());
    if let Some(file) = &checkpoint {
        file.save(&state)?;
    }
    let max_samples = limits.max_request_samples();
    Ok(PreparedImport { source, filter, range, max_samples, destination, checkpoint, state })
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
    result: Result<Option<Verification>>,
) -> Result<ExitCode> {
    let samples = table::format_count(state.imported, "sample");
    let mut summary = if is_dry_run {
        format!("{samples} would be imported\n")
    } else {
        format!("{samples} imported, {} rejected\n", state.rejected)
    };
    summary.extend(state.reasons.iter().map(|reason| format!("  rejected: {reason}\n")));
    if let Ok(Some(Verification::Passed(description))) = &result {
        summary += &format!("{description}\n");
    }
    table::print(&summary)?;

    // A resumed import would not see the first replica again, and would add the second one.
    let has_mixed_replicas = result.as_ref().is_err_and(|error| {
        matches!(error.downcast_ref::<tricord_import::Error>(), Some(tricord_import::Error::MixedReplicas(_)))
    });
    match (&result, checkpoint) {
        (Err(error), Some(file)) if !has_mixed_replicas => {
            file.save(state).with_context(|| format!("{error:#}"))?;
            bail!("{error:#}; the import is incomplete, and the same command resumes it");
        }
        (_, Some(file)) => file.remove()?,
        (_, None) => {}
    }

    if let Some(Verification::Failed(reason)) = result? {
        bail!("{reason}; check that --url and --write-url belong to one cluster, and repeat the import");
    }
    Ok(if state.rejected == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
