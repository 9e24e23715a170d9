//! The sources of an import, and the order in which each is read.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_import::{RequestBatcher, SeriesFilter, SourcePosition, TsdbSource, json_lines, remote_read};
use tricord_ingester::decode::json_lines::parse_line;
use tricord_model::format_timestamp;
use tricord_runtime::now_ms;

use super::arguments::ImportCommand;
use super::http_source::HttpSource;
use super::remote_queries::{self, RemoteQuery};
use crate::progress::print_message;

/// Each slice takes a pass over a block's index, so this is longer than the slice for servers.
const BLOCK_SLICE: Duration = Duration::from_secs(6 * 3600);
/// A server that cannot stream its response holds an entire slice in memory.
const SERVER_SLICE: Duration = Duration::from_secs(2 * 3600);
const BUFFER_BYTES: usize = 256 << 10;
/// Long series are split into lines of this many samples.
const EXPORT_SAMPLES_PER_LINE: &str = "50000";

pub(super) enum ImportSource {
    Tsdb {
        dir: PathBuf,
        blocks: TsdbSource,
    },
    RemoteRead {
        server: HttpSource,
        queries: Vec<RemoteQuery>,
    },
    ExportUrl {
        server: HttpSource,
        selectors: Vec<String>,
    },
    /// `identity` is `None` if the file cannot be read twice, such as a pipe.
    ExportFile {
        file: File,
        len: u64,
        identity: Option<String>,
    },
    ExportStdin,
}

impl ImportSource {
    /// Opens the source. Adds external labels that must be removed to `filter`.
    pub(super) async fn open(command: &ImportCommand, filter: &mut SeriesFilter) -> Result<Self> {
        let require_start = || {
            ensure!(command.options().start.is_some(), "--start is required if the source is a URL");
            anyhow::Ok(())
        };
        Ok(match command {
            ImportCommand::Tsdb { dir, .. } => {
                let dir = dir.canonicalize().with_context(|| format!("cannot open {}", dir.display()))?;
                let blocks = TsdbSource::open(&dir, filter)?;
                blocks.warnings().iter().for_each(|warning| print_message(warning));
                Self::Tsdb { dir, blocks }
            }
            ImportCommand::RemoteRead { source, drop_external_labels, http, .. } => {
                let server = HttpSource::for_remote_read(source, http)?;
                require_start()?;
                server.check_connection().await?;
                let queries = remote_queries::plan(&server, *drop_external_labels, filter).await?;
                Self::RemoteRead { server, queries }
            }
            ImportCommand::VictoriaMetrics { source, .. } if source == "-" => Self::ExportStdin,
            ImportCommand::VictoriaMetrics { source, http, options } if source.contains("://") => {
                let mut selectors = options.selectors.clone();
                if selectors.is_empty() {
                    selectors.push(r#"{__name__!=""}"#.to_owned());
                }
                let server = HttpSource::new(source, "/api/v1/export", http)?;
                require_start()?;
                server.check_connection().await?;
                Self::ExportUrl { server, selectors }
            }
            ImportCommand::VictoriaMetrics { source, .. } => {
                Self::open_file(Path::new(source)).with_context(|| format!("cannot open {source}"))?
            }
        })
    }

    fn open_file(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let identity = if metadata.is_file() {
            Some(format!("file {:?}", (path.canonicalize()?, metadata.len(), metadata.modified()?)))
        } else {
            None
        };
        Ok(Self::ExportFile { file, len: metadata.len(), identity })
    }

    /// Identifies the source in a checkpoint. Returns `None` if an import from it cannot resume.
    pub(super) fn identity(&self) -> Option<String> {
        match self {
            Self::Tsdb { dir, blocks } => Some(format!("tsdb {:?}", (dir, blocks.block_ids()))),
            Self::RemoteRead { server, .. } | Self::ExportUrl { server, .. } => Some(server.identity()),
            Self::ExportFile { identity, .. } => identity.clone(),
            Self::ExportStdin => None,
        }
    }

    pub(super) fn directory(&self) -> Option<&Path> {
        if let Self::Tsdb { dir, .. } = self { Some(dir.as_path()) } else { None }
    }

    /// Returns the time of the oldest sample, or `i64::MIN` if it is unknown.
    pub(super) fn start_ms(&self) -> i64 {
        if let Self::Tsdb { blocks, .. } = self { blocks.start_ms() } else { i64::MIN }
    }

    pub(super) fn max_block_series(&self) -> Option<u64> {
        if let Self::Tsdb { blocks, .. } = self { Some(blocks.max_block_series()) } else { None }
    }

    /// Reads the samples in `range`, starting at the batcher's position. It blocks.
    pub(super) fn read(
        &self,
        range: &RangeInclusive<i64>,
        slice: Option<Duration>,
        batcher: &mut RequestBatcher,
    ) -> Result<()> {
        let slice_len_ms = |default: Duration| slice.unwrap_or(default).as_millis() as i64;
        batcher.set_time_range(range.clone());
        match self {
            Self::Tsdb { blocks, .. } => {
                blocks.read(range, slice_len_ms(BLOCK_SLICE), batcher, print_message)?
            }
            Self::RemoteRead { server, queries } => {
                read_slices(range, slice_len_ms(SERVER_SLICE), batcher, |range, batcher| {
                    queries.iter().try_for_each(|query| read_remote(server, query, range, batcher))
                })?;
            }
            Self::ExportUrl { server, selectors } => {
                read_slices(range, slice_len_ms(SERVER_SLICE), batcher, |range, batcher| {
                    read_export(server, selectors, range, batcher)
                })?;
            }
            Self::ExportFile { file, len, .. } => read_lines(file, *len, batcher)?,
            Self::ExportStdin => read_lines(io::stdin(), 0, batcher)?,
        }
        Ok(batcher.flush()?)
    }
}

/// Calls `read` for each remaining slice of `range`, up to the current time.
fn read_slices(
    range: &RangeInclusive<i64>,
    slice_len_ms: i64,
    batcher: &mut RequestBatcher,
    read: impl Fn(&RangeInclusive<i64>, &mut RequestBatcher) -> Result<()>,
) -> Result<()> {
    let (first_ms, last_ms) = (*range.start(), now_ms().min(*range.end()));
    let mut start_ms = first_ms.max(batcher.position().slice_ms);
    while start_ms <= last_ms {
        let end_ms = last_ms.min((start_ms.div_euclid(slice_len_ms) + 1) * slice_len_ms - 1);
        // Responses can contain entire chunks that extend beyond the slice.
        batcher.set_time_range(start_ms..=end_ms);
        read(&(start_ms..=end_ms), batcher)
            .with_context(|| format!("cannot read the slice from {}", format_timestamp(start_ms)))?;
        start_ms = end_ms + 1;
        let fraction = (start_ms - first_ms) as f64 / (last_ms + 1 - first_ms) as f64;
        batcher.advance(SourcePosition { slice_ms: start_ms, fraction, ..SourcePosition::START })?;
        batcher.flush()?;
    }
    Ok(())
}

fn read_remote(
    server: &HttpSource,
    query: &RemoteQuery,
    range: &RangeInclusive<i64>,
    batcher: &mut RequestBatcher,
) -> Result<()> {
    let request = server
        .post()
        .header("Content-Type", "application/x-protobuf")
        .header("Content-Encoding", "snappy")
        .header("X-Prometheus-Remote-Read-Version", "0.1.0")
        .body(remote_read::encode_request(&query.selectors, range)?);
    let (content_type, body) = server.fetch_blocking(request)?;
    batcher.set_dropped_labels(&query.dropped_labels);
    Ok(remote_read::read_response(&content_type, body, batcher)?)
}

fn read_export(
    server: &HttpSource,
    selectors: &[String],
    range: &RangeInclusive<i64>,
    batcher: &mut RequestBatcher,
) -> Result<()> {
    // Rounds outward to whole seconds. The batcher drops the extra samples.
    let (start, end) =
        (range.start().div_euclid(1000).to_string(), (range.end().div_euclid(1000) + 1).to_string());
    let mut form = vec![
        ("start", start.as_str()),
        ("end", end.as_str()),
        ("max_rows_per_line", EXPORT_SAMPLES_PER_LINE),
    ];
    form.extend(selectors.iter().map(|selector| ("match[]", selector.as_str())));
    let (_, body) = server.fetch_blocking(server.post().form(&form))?;
    // The order of the series differs between responses, so an import resumes at the start of the slice.
    let position = batcher.position();
    Ok(json_lines::read(body, 0, parse_line, |_| position, batcher)?)
}

/// `len` is the size of the input in bytes, or 0 if it is unknown.
fn read_lines(input: impl Read, len: u64, batcher: &mut RequestBatcher) -> Result<()> {
    let bytes = Cell::new(0);
    let input = BufReader::with_capacity(BUFFER_BYTES, CountingReader { input, bytes: &bytes });
    let position = |offset: usize| {
        let fraction = if len == 0 { 0.0 } else { bytes.get() as f64 / len as f64 };
        SourcePosition { offset, fraction, ..SourcePosition::START }
    };
    let skipped_lines = batcher.position().offset;
    Ok(json_lines::read(input, skipped_lines, parse_line, position, batcher)?)
}

struct CountingReader<'a, R> {
    input: R,
    bytes: &'a Cell<usize>,
}

impl<R: Read> Read for CountingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(buffer)?;
        self.bytes.set(self.bytes.get() + len);
        Ok(len)
    }
}
