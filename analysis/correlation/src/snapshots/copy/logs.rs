//! Copies log lines and change events, one page at a time.

use tricord_engine::Error;
use tricord_engine::catalog::format_selector;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::resources::QueryResources;
use tricord_engine::write::{LogRecord, write_logs};
use tricord_fragment::log::{LogCursor, LogLines, LogLinesQuery};
use tricord_model::Labels;

use super::{CopyJob, TARGET_WRITE_BYTES};
use crate::period::NANOS_PER_MS;
use crate::snapshots::SnapshotSize;
use crate::snapshots::selection::DataSelection;

const MAX_PAGE_LINES: u32 = 10_000;

pub(super) async fn copy(job: &CopyJob<'_>, selection: &DataSelection) -> Result<(), Error> {
    let start_ns = selection.start_ms * NANOS_PER_MS;
    for matchers in &selection.streams {
        let query = LogLinesQuery {
            query: format_selector(matchers),
            start_ns,
            end_ns: (selection.end_ms + 1).saturating_mul(NANOS_PER_MS),
            limit: MAX_PAGE_LINES,
            forward: true,
            cursor: Some(LogCursor { time_ns: start_ns, stream: 0, preceding_lines: 0 }),
            arrived: None,
        };
        copy_pages(job, query).await?;
    }
    Ok(())
}

async fn copy_pages(job: &CopyJob<'_>, mut query: LogLinesQuery) -> Result<(), Error> {
    loop {
        let (page, _memory) = match read_page(job, query.clone()).await {
            Err(Error::Execution(_)) if query.limit > 1 => {
                query.limit = query.limit.div_ceil(8);
                continue;
            }
            page => page?,
        };
        let last = page.lines.last().filter(|_| page.lines.len() == query.limit as usize);
        let cursor = last.map(|line| LogCursor {
            time_ns: line.time_ns,
            stream: line.stream,
            preceding_lines: line.ordinal + 1,
        });
        write_page(job, page).await?;
        let Some(cursor) = cursor else { return Ok(()) };
        (query.start_ns, query.cursor) = (cursor.time_ns, Some(cursor));
        query.limit = (query.limit * 2).min(MAX_PAGE_LINES);
    }
}

async fn read_page(job: &CopyJob<'_>, query: LogLinesQuery) -> Result<(LogLines, QueryResources), Error> {
    let executor = LogQueryExecutor::start(job.engine, job.next_context()?).await?;
    let page = executor.query_lines(query).await?;
    let (_, mut memory) = executor.finish();
    memory.release_permit();
    Ok((page, memory))
}

async fn write_page(job: &CopyJob<'_>, page: LogLines) -> Result<(), Error> {
    let mut lines = page.lines.into_iter().peekable();
    while lines.peek().is_some() {
        let (mut records, mut size) = (Vec::new(), SnapshotSize::default());
        while size.bytes < TARGET_WRITE_BYTES
            && let Some(line) = lines.next()
        {
            let labels = &page.labels[line.labels_index as usize];
            let metadata_bytes: usize =
                labels.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
            size.lines += 1;
            size.bytes += (size_of::<i64>() + line.text.len() + metadata_bytes) as u64;
            records.push(LogRecord {
                labels: Labels::from_sorted(&labels.stream),
                time_ns: line.time_ns,
                line: line.text,
                metadata: labels.metadata.clone(),
            });
        }
        job.charge(size)?;
        write_logs(job.engine, &job.archive, &records).await?;
    }
    Ok(())
}
