//! Finds the spans of a backup that its span metrics do not include yet.
//!
//! These are the spans of each shard's open period, and of the ended periods whose counts no shard has received. The
//! WAL confirms a delivery only one period later, so the receivers' retry hashes decide. They are complete after all
//! shards have been read, and the candidates wait in a file until then.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use tricord_model::{Seq, ShardId, SpanRecord, Tenant, decode_shared_spans, decode_spans, encode_spans};
use tricord_storage::traces::SpanEntry;
use tricord_storage::{Error, RetryHashes, Store};
use xxhash_rust::xxh3::xxh3_128;

use crate::span_metrics::period_hash;

/// Maximum size of the WAL entries read in one batch.
const MAX_READ_BYTES: u64 = 16 << 20;

/// The location of one tenant's spans of a period whose delivery is unconfirmed.
pub(super) struct UnconfirmedPeriod {
    pub(super) tenant: Tenant,
    pub(super) shard: ShardId,
    /// The ID of the period, or `None` if it has not ended.
    hash: Option<u64>,
    offset: u64,
    len: usize,
}

/// The unconfirmed periods of all shards.
pub(super) struct UncountedSpans {
    path: PathBuf,
    file: File,
    periods: Vec<UnconfirmedPeriod>,
    retry_hashes: Vec<RetryHashes>,
}

impl UncountedSpans {
    pub(super) fn create(path: PathBuf) -> Result<Self, Error> {
        let file = File::create_new(&path).map_err(|error| Error::io("create", &path, &error))?;
        Ok(Self { path, file, periods: Vec::new(), retry_hashes: Vec::new() })
    }

    /// Adds the unconfirmed periods and the retry hashes of a shard.
    pub(super) fn add_shard(
        &mut self,
        store: &Arc<Store>,
        shard: ShardId,
        hashes: RetryHashes,
    ) -> Result<(), Error> {
        self.retry_hashes.push(hashes);

        let delivered_seq = store.span_metrics_delivered(shard);
        let mut read_seq = Seq(0);
        let mut seen = HashSet::new();
        let mut period: BTreeMap<Tenant, Vec<SpanRecord>> = BTreeMap::new();
        loop {
            let entries = store.spans_to_count(shard, read_seq, MAX_READ_BYTES)?;
            if entries.is_empty() {
                return self.add_period(store, shard, None, period);
            }

            for (seq, entry) in entries {
                read_seq = seq;
                match entry {
                    SpanEntry::Spans(tenant, encoded) => {
                        let mut spans = decode_shared_spans(&encoded)?;
                        spans.retain(|span| {
                            seen.insert((tenant.clone(), xxh3_128(&span.span))) && seq > delivered_seq
                        });
                        period.entry(tenant).or_default().extend(spans);
                    }
                    SpanEntry::PeriodEnd { epoch, .. } => {
                        let hash = period_hash(shard, epoch, seq);
                        self.add_period(store, shard, Some(hash), std::mem::take(&mut period))?;
                    }
                }
            }
        }
    }

    fn add_period(
        &mut self,
        store: &Arc<Store>,
        shard: ShardId,
        hash: Option<u64>,
        spans_by_tenant: BTreeMap<Tenant, Vec<SpanRecord>>,
    ) -> Result<(), Error> {
        for (tenant, spans) in spans_by_tenant.into_iter().filter(|(_, spans)| !spans.is_empty()) {
            let encoded = encode_spans(&store.without_deleted_spans(shard, &tenant, spans)?);
            let offset = self.periods.last().map_or(0, |last| last.offset + last.len as u64);
            self.file
                .write_all_at(&encoded, offset)
                .map_err(|error| Error::io("write", &self.path, &error))?;
            self.periods.push(UnconfirmedPeriod { tenant, shard, hash, offset, len: encoded.len() });
        }
        Ok(())
    }

    /// Returns the periods whose counts no shard has received.
    pub(super) fn undelivered_periods(&self) -> impl Iterator<Item = &UnconfirmedPeriod> {
        self.periods.iter().filter(|period| {
            let is_received =
                |hash: u64| self.retry_hashes.iter().any(|hashes| hashes.contains(&period.tenant, hash));
            !period.hash.is_some_and(is_received)
        })
    }

    /// Returns the spans of a period.
    pub(super) fn read(&self, period: &UnconfirmedPeriod) -> Result<Vec<SpanRecord>, Error> {
        let mut encoded = vec![0; period.len];
        self.file
            .read_exact_at(&mut encoded, period.offset)
            .map_err(|error| Error::io("read", &self.path, &error))?;
        Ok(decode_spans(&encoded)?)
    }
}
