//! Stores each agent dictionary as a log stream in an archive of its tenant. A record is a key, a space and
//! a text. All calls go to the shard's primary, so a read sees every acknowledged write.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tricord_fragment::log::{LogLine, LogLinesQuery, LogStreamsQuery, LogTotals, StreamDetail};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody, QueryLimits};
use tricord_metadata_client::{ClusterHandle, DeleteCommand, PrimaryRequest, WriteCommand};
use tricord_model::codec::Writer;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{BatchWriter, DeletionSpec, LogRow, LogsWriter, MatchOp, Matcher, ShardId, Tenant};
use tricord_routing::target_shard;
use tricord_runtime::now_ms;
use tricord_wire::agent_dictionary::ARCHIVE;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of keys in one call of [`DictionaryStore::read`].
pub(super) const MAX_KEYS_PER_READ: usize = 32;
/// Retries store an entry more than once, so a read allows more records than keys.
const MAX_RECORDS_PER_READ: u32 = 64;
const MAX_RESPONSE_BYTES: u64 = 8 << 20;
const MAX_CONCURRENT_READS: usize = 8;
/// An upper bound of all timestamps, in milliseconds.
pub(super) const MAX_TIME_MS: i64 = i64::MAX / NANOS_PER_MS / 2;

/// Identifies the dictionary of one run of an agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DictionaryId {
    tenant: Tenant,
    run: Arc<str>,
}

impl DictionaryId {
    pub(crate) fn new(tenant: &Tenant, agent: &str, start_ms: i64) -> Self {
        Self { tenant: tenant.clone(), run: format!("{agent}^{start_ms}").into() }
    }

    /// Returns the `instance` label of the stream. A hash is short and needs no escaping.
    fn instance(&self) -> String {
        format!("{:016x}", xxh3_64(self.run.as_bytes()))
    }
}

impl fmt::Display for DictionaryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.tenant, self.run)
    }
}

/// The dictionaries of one tenant on one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ArchiveShard {
    pub(super) archive: Tenant,
    pub(super) id: ShardId,
}

/// Client for the dictionaries on the data nodes. Writes are retried until their deadline; reads are not.
pub(super) struct DictionaryStore {
    cluster: ClusterHandle,
    read_permits: Semaphore,
}

impl DictionaryStore {
    pub(super) fn new(cluster: ClusterHandle) -> Self {
        Self { cluster, read_permits: Semaphore::new(MAX_CONCURRENT_READS) }
    }

    /// Waits until the cluster has shards, and returns the shard of a dictionary.
    pub(super) async fn locate(&self, id: &DictionaryId, deadline: Instant) -> Result<ArchiveShard, Error> {
        let map = self.cluster.map_with_shards(deadline).await?;
        let archive = id.tenant.archive(ARCHIVE).map_err(Error::internal)?;
        Ok(ArchiveShard { id: target_shard(&archive, ARCHIVE, &id.instance(), map.shard_count()), archive })
    }

    /// Appends an entry, and returns after it is durable.
    pub(super) async fn write(
        &self,
        id: &DictionaryId,
        key: &str,
        text: &str,
        deadline: Instant,
    ) -> Result<(), Error> {
        let shard = self.locate(id, deadline).await?;
        let batch = encode_record(&id.instance(), &format!("{key} {text}"), now_ms());

        let counts = self
            .call_primary(
                &WriteCommand { tenant: &shard.archive, is_internal: false },
                shard.id,
                batch,
                deadline,
            )
            .await?;

        match counts.rejected_logs {
            0 => Ok(()),
            _ => Err(Error::new(ErrorKind::Unavailable, counts.reasons.join("; "))),
        }
    }

    /// Returns the stored entries among `keys`, oldest first.
    pub(super) async fn read(
        &self,
        id: &DictionaryId,
        keys: &[String],
        deadline: Instant,
    ) -> Result<Vec<(String, Arc<str>)>, Error> {
        let filter = format!(" |~ \"^({}) \"", keys.join("|"));
        let records = self.read_newest(id, &filter, MAX_RECORDS_PER_READ, deadline).await?;
        let entries = records.iter().rev().filter_map(|record| record.text.split_once(' '));
        Ok(entries.map(|(key, text)| (key.to_owned(), text.into())).collect())
    }

    /// Returns the time of a dictionary's newest record, or `None` if the dictionary does not exist.
    pub(super) async fn last_write_ms(
        &self,
        id: &DictionaryId,
        deadline: Instant,
    ) -> Result<Option<i64>, Error> {
        let records = self.read_newest(id, "", 1, deadline).await?;
        Ok(records.first().map(|record| record.time_ns / NANOS_PER_MS))
    }

    /// Returns the sorted `instance` labels of the dictionaries that have records in a time range.
    pub(super) async fn list(
        &self,
        shard: &ArchiveShard,
        range_ms: Range<i64>,
        deadline: Instant,
    ) -> Result<Vec<String>, Error> {
        let query = streams_query(range_ms, StreamDetail::Values("instance".to_owned()));
        match self.execute(shard, query, deadline).await? {
            PartialBody::Names(instances) => Ok(instances),
            _ => Err(unexpected_result()),
        }
    }

    /// Returns the number and size of the dictionaries.
    pub(super) async fn totals(&self, shard: &ArchiveShard, deadline: Instant) -> Result<LogTotals, Error> {
        match self.execute(shard, streams_query(0..MAX_TIME_MS, StreamDetail::Totals), deadline).await? {
            PartialBody::LogTotals(totals) => Ok(totals),
            _ => Err(unexpected_result()),
        }
    }

    /// Deletes the records up to `end_ms` from dictionaries that [`DictionaryStore::list`] returned.
    pub(super) async fn delete(
        &self,
        shard: &ArchiveShard,
        instances: &[String],
        end_ms: i64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let pattern = instances.join("|");
        let deletion = DeletionSpec {
            selectors: vec![vec![
                Matcher::new("instance", MatchOp::Regex, &pattern).map_err(Error::internal)?,
            ]],
            end_ms,
            log_query: Some(format!("{{instance=~{pattern:?}}}")),
            ..DeletionSpec::default()
        };

        let mut encoded = Vec::new();
        deletion.encode(&mut Writer::new(&mut encoded));
        let command = DeleteCommand { tenant: &shard.archive, deletion: encoded.into() };
        self.call_primary(&command, shard.id, Bytes::new(), deadline).await.map(drop)
    }

    async fn call_primary(
        &self,
        request: &impl PrimaryRequest,
        shard: ShardId,
        body: Bytes,
        deadline: Instant,
    ) -> Result<pb::WriteCounts, Error> {
        let mut responses = self.cluster.call_primaries(request, vec![(shard, body)], deadline).await;
        responses.remove(&shard).ok_or_else(unexpected_result)?
    }

    async fn read_newest(
        &self,
        id: &DictionaryId,
        filter: &str,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<LogLine>, Error> {
        let query = LogLinesQuery {
            query: format!("{{instance={:?}}}{filter}", id.instance()),
            start_ns: 0,
            end_ns: MAX_TIME_MS * NANOS_PER_MS,
            limit,
            forward: false,
            cursor: None,
            arrived: None,
        };

        let shard = self.locate(id, deadline).await?;
        match self.execute(&shard, FragmentBody::LogLines(query), deadline).await? {
            PartialBody::LogLines(result) => Ok(result.lines),
            _ => Err(unexpected_result()),
        }
    }

    async fn execute(
        &self,
        shard: &ArchiveShard,
        body: FragmentBody,
        deadline: Instant,
    ) -> Result<PartialBody, Error> {
        let limits = QueryLimits { max_bytes: MAX_RESPONSE_BYTES, ..QueryLimits::default() };
        let fragment =
            Fragment { now_ms: now_ms(), horizon_ms: i64::MIN, expired_logs: Vec::new(), limits, body };
        let fragment = fragment.encode().map_err(Error::internal)?;

        let call = async {
            let _permit = self.read_permits.acquire().await.map_err(Error::internal)?;
            let map = self.cluster.map();
            let primary = map.shard(shard.id).and_then(|config| Some((config.primary?, config.epoch)));
            let (node, epoch) =
                primary.ok_or_else(|| Error::new(ErrorKind::Unavailable, "the shard has no primary"))?;

            let request = pb::ExecuteRequest {
                cluster_id: map.cluster_id.clone(),
                tenant: shard.archive.as_str().to_owned(),
                shards: vec![pb::ShardEpoch { shard: shard.id.0, epoch: epoch.0 }],
                fragment: fragment.into(),
                timeout_ms: deadline.saturating_duration_since(Instant::now()).as_millis() as u64 + 1,
                ..pb::ExecuteRequest::default()
            };

            let mut chunks = self.cluster.data_node(node)?.execute(request).await?;
            let mut encoded = Vec::new();
            while let Some(chunk) = chunks.next().await {
                encoded.extend_from_slice(&chunk?.partial);
            }
            Partial::decode_shared(Bytes::from(encoded)).map(|partial| partial.body).map_err(Error::internal)
        };

        let result = timeout_at(deadline, call).await;
        result.map_err(|_| Error::new(ErrorKind::Timeout, "timeout while reading from the data node"))?
    }
}

fn encode_record(instance: &str, line: &str, time_ms: i64) -> Bytes {
    let mut chunk = LogsWriter::new();
    let row = LogRow { time_ns: time_ms * NANOS_PER_MS, line, metadata: &[] };
    chunk.push(&[("instance", instance), ("job", ARCHIVE)], &row);
    let mut batch = BatchWriter::default();
    batch.push_log_chunk(&chunk.finish());
    batch.finish().into()
}

fn streams_query(range_ms: Range<i64>, detail: StreamDetail) -> FragmentBody {
    let start_ns = range_ms.start * NANOS_PER_MS;
    let end_ns = range_ms.end * NANOS_PER_MS;
    FragmentBody::LogStreams(LogStreamsQuery { matchers: Vec::new(), start_ns, end_ns, detail })
}

fn unexpected_result() -> Error {
    Error::internal("the data node returned an unexpected result")
}
