//! Journals: append-only sequences of timestamped entries, which hold the results and the progress of
//! scheduled jobs.
//!
//! A journal consists of log streams in the tenant's `journals` archive, all on one shard. An entry is one
//! log record, so it is stored completely or not at all. If a stream has several entries with the same
//! timestamp, reads return only the first in WAL order, which is the same on every replica. Concurrent
//! writers therefore agree on an entry by appending their own and reading it back.
//!
//! No function takes an admission permit, and a missing shard is always an error.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use tricord_fragment::FragmentBody;
use tricord_fragment::log::{LogLinesQuery, LogStreamsQuery, StreamDetail};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{DeletionSpec, Labels, Matcher, ShardId, Tenant};
use tricord_routing::target_shard;

use crate::context::QueryContext;
use crate::delete_command::delete_in_shards;
use crate::engine::Engine;
use crate::error::Error;
use crate::merge::logql::{merge_lines, merge_totals};
use crate::plan::target::ScrapeTarget;
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;
use crate::write::{LogRecord, write_logs_in_context};

/// Maximum size of an entry's body. Writers must enforce it.
pub const MAX_ENTRY_BYTES: usize = 4 << 20;
/// Maximum size of the response to one read.
const MAX_READ_BYTES: u64 = 8 * MAX_ENTRY_BYTES as u64;
/// The name of the archive, and the `job` label of its streams.
const ARCHIVE: &str = "journals";
/// How far ahead of the reader's clock the clock of a writer may be.
const MAX_CLOCK_SKEW_MS: i64 = 86_400_000;

/// An entry of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEntry {
    /// The timestamp in Unix milliseconds, which must not be negative or in the future.
    pub time_ms: i64,
    /// The content.
    pub body: Bytes,
}

/// One journal of a tenant. The names of journals and streams must be printable ASCII.
pub struct Journal<'a> {
    engine: &'a Engine,
    archive: Tenant,
    context: QueryContext,
    name: &'a str,
}

impl<'a> Journal<'a> {
    /// Refers to the journal `name` of the context's tenant. The journal need not exist.
    ///
    /// # Errors
    /// [`Error::BadData`] if the context has several tenants.
    pub fn new(engine: &'a Engine, context: &QueryContext, name: &'a str) -> Result<Self, Error> {
        let archive = context.single_tenant()?.archive(ARCHIVE);
        let archive = archive.map_err(|error| Error::Internal(error.to_string()))?;
        let mut context = context.for_tenant(archive.clone()).with_partial_results(false);
        // Journals have their own limits. A low query limit must not make them unreadable.
        context.limits.max_bytes = MAX_READ_BYTES;
        context.limits.max_series = u64::from(u32::MAX);
        context.limits.max_samples = u64::from(u32::MAX);
        Ok(Self { engine, archive, context, name })
    }

    /// Appends an entry, and returns after it and all earlier entries of the journal are durable.
    ///
    /// # Errors
    /// Same as [`write_logs_in_context`].
    #[tricord_runtime::boxed_future]
    pub async fn append(&self, stream: &str, entry: &JournalEntry) -> Result<(), Error> {
        let record = LogRecord {
            labels: Labels::from_pairs([("instance", self.name), ("job", ARCHIVE), ("stream", stream)]),
            time_ns: entry.time_ms.saturating_mul(NANOS_PER_MS),
            line: BASE64.encode(&entry.body),
            metadata: Vec::new(),
        };
        write_logs_in_context(self.engine, &self.context, &[record]).await
    }

    /// Returns the oldest entries within `range_ms`. The result may have fewer than `limit` entries even if
    /// more exist, but is empty only if there are none.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the shard is missing.
    #[tricord_runtime::boxed_future]
    pub async fn read(
        &self,
        stream: &str,
        range_ms: Range<i64>,
        limit: u32,
    ) -> Result<Vec<JournalEntry>, Error> {
        match self.fetch_entries(stream, range_ms.clone(), limit, true).await {
            // The entries exceed `MAX_READ_BYTES`.
            Err(Error::Execution(_)) if limit > 1 => self.fetch_entries(stream, range_ms, 1, true).await,
            result => result,
        }
    }

    /// Returns the highest timestamp in a stream that is less than `before_ms`.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the shard is missing.
    #[tricord_runtime::boxed_future]
    pub async fn last_time_ms(&self, stream: &str, before_ms: i64) -> Result<Option<i64>, Error> {
        Ok(self.fetch_entries(stream, 0..before_ms, 1, false).await?.first().map(|entry| entry.time_ms))
    }

    /// Returns the size of the streams named `stream` in all journals of the tenant.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a shard is missing.
    #[tricord_runtime::boxed_future]
    pub async fn tenant_bytes(&self, stream: &str) -> Result<u64, Error> {
        let body = FragmentBody::LogStreams(LogStreamsQuery {
            matchers: vec![vec![Matcher::equal("stream", stream)]],
            start_ns: 0,
            end_ns: (tricord_runtime::now_ms() + MAX_CLOCK_SKEW_MS) * NANOS_PER_MS,
            detail: StreamDetail::Totals,
        });

        let mut result =
            fetch(self.engine, &self.context, ShardSelection::All, ReplicaSelection::Few, body).await?;
        self.context.check_missing(std::mem::take(&mut result.missing))?;
        // Base64 adds a third, which compression removes again.
        Ok(merge_totals(result.partials)?.bytes / 4 * 3)
    }

    /// Deletes the entries of all streams that are older than `time_ms`. This uses one of the shard's
    /// tombstones, so call it rarely.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the shard is missing.
    #[tricord_runtime::boxed_future]
    pub async fn delete_before(&self, time_ms: i64) -> Result<(), Error> {
        let deletion = DeletionSpec {
            selectors: vec![vec![Matcher::equal("instance", self.name)]],
            start_ms: 0,
            end_ms: time_ms.saturating_sub(1),
            log_query: Some(format!("{{instance={:?}}}", self.name)),
            ..DeletionSpec::default()
        };
        let has_journal =
            |shard: ShardId, shards: u32| shard == target_shard(&self.archive, ARCHIVE, self.name, shards);
        delete_in_shards(self.engine, &self.archive, &deletion, has_journal).await
    }

    async fn fetch_entries(
        &self,
        stream: &str,
        range_ms: Range<i64>,
        limit: u32,
        forward: bool,
    ) -> Result<Vec<JournalEntry>, Error> {
        let start_ms = range_ms.start.max(0);
        let end_ms = range_ms.end.min(tricord_runtime::now_ms() + MAX_CLOCK_SKEW_MS);
        if start_ms >= end_ms {
            return Ok(Vec::new());
        }

        let body = FragmentBody::LogLines(LogLinesQuery {
            query: format!("{{instance={:?}, stream={stream:?}}}", self.name),
            start_ns: start_ms * NANOS_PER_MS,
            end_ns: end_ms * NANOS_PER_MS,
            limit,
            forward,
            cursor: None,
            arrived: None,
        });
        let shards =
            ShardSelection::Target(ScrapeTarget { job: ARCHIVE.to_owned(), instance: self.name.to_owned() });

        let mut result = fetch(self.engine, &self.context, shards, ReplicaSelection::Few, body).await?;
        self.context.check_missing(std::mem::take(&mut result.missing))?;
        let mut lines = merge_lines(result.partials, limit as usize, forward)?.lines;
        lines.dedup_by_key(|line| line.time_ns);

        let is_heavy = lines.iter().map(|line| line.text.len() as u64).sum::<u64>() > MAX_INLINE_MERGE_BYTES;
        let decode = move || -> Result<Vec<JournalEntry>, Error> {
            let mut entries = Vec::with_capacity(lines.len());
            for line in lines {
                let body = BASE64.decode(&line.text);
                let body =
                    body.map_err(|error| Error::Internal(format!("corrupt journal entry: {error}")))?;
                entries.push(JournalEntry { time_ms: line.time_ns / NANOS_PER_MS, body: body.into() });
            }
            Ok(entries)
        };
        tricord_runtime::blocking_when(is_heavy, decode).await
    }
}
