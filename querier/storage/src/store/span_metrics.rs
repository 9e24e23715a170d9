//! Reads the spans that are still to be counted for span metrics, and encodes the entries that end a period.

use bytes::Bytes;
use tricord_model::{Epoch, Seq, ShardId, Tenant, span_note};

use crate::disk_space::has_disk_space;
use crate::shard::payload::{NonSeriesSections, PayloadReader, PayloadWriter};
use crate::traces::{EntryMetadata, PeriodOptions, SpanEntry};
use crate::{Error, Store, ValidatedBatch};

impl Store {
    /// Returns whether a shard has spans that are uncounted or that affect later periods. Returns `false` for
    /// a fenced shard, because its delivery state may be incomplete.
    #[must_use]
    pub fn has_spans_to_count(&self, shard: ShardId) -> bool {
        self.core.find(shard).is_some_and(|handle| {
            let state = handle.state.read();
            state.corruption.is_none() && !state.span_metrics_backlog.entries.is_empty()
        })
    }

    /// Returns whether the WAL is larger than the free disk space, or a shard has too many entries to count.
    #[must_use]
    pub fn is_span_backlog_full(&self) -> bool {
        let wal_bytes = self.core.wal.get().map_or(0, |wal| wal.bytes());
        !has_disk_space(&self.core.config.dir, wal_bytes as usize)
            || self.core.handles().iter().any(|handle| handle.state.read().span_metrics_backlog.is_full())
    }

    /// Returns the period end up to which a shard's span metrics have been delivered.
    #[must_use]
    pub fn span_metrics_delivered(&self, shard: ShardId) -> Seq {
        self.core.find(shard).map_or(Seq(0), |handle| handle.state.read().span_metrics_backlog.delivered)
    }

    /// Returns the last applied entry that ended a period of the shard, or 0. Does not wait for the WAL
    /// replay.
    #[must_use]
    pub fn last_span_period_end(&self, shard: ShardId) -> Seq {
        self.core
            .shards
            .find(shard)
            .map_or(Seq(0), |handle| handle.state.read().span_metrics_backlog.last_period_end)
    }

    /// Returns the committed entries after `after` that are relevant to span metrics, up to about `max_bytes`
    /// but at least one.
    ///
    /// # Errors
    /// [`Error`] if the WAL is corrupt or cannot be read.
    pub fn spans_to_count(
        &self,
        shard: ShardId,
        after: Seq,
        max_bytes: u64,
    ) -> Result<Vec<(Seq, SpanEntry)>, Error> {
        let Some(handle) = self.core.find(shard) else { return Ok(Vec::new()) };
        let (pending, mut recent) = {
            let mut state = handle.state.write();
            if state.corruption.is_some() {
                return Ok(Vec::new());
            }
            (
                state.span_metrics_backlog.entries_between(after, state.committed.get(), max_bytes),
                state.span_metrics_backlog.recent.take(),
            )
        };

        let mut found = Vec::new();
        for seq in pending {
            while recent.front().is_some_and(|(first, _)| *first < seq) {
                recent.pop_front();
            }
            if let Some((_, payload)) = recent.front().filter(|(first, _)| *first == seq) {
                found.extend(decode_span_entry(payload, Epoch::default())?.map(|entry| (seq, entry)));
                continue;
            }

            let entries = self.entries(shard, Seq(seq.0.saturating_sub(1)), 1)?;
            // The entry has since been truncated or trimmed from the WAL.
            let Some(entry) = entries.into_iter().flatten().next().filter(|entry| entry.seq == seq) else {
                break;
            };
            found.extend(decode_span_entry(&entry.payload, entry.epoch)?.map(|entry| (seq, entry)));
        }
        Ok(found)
    }

    /// Returns an entry that ends a period and records that metrics have been delivered up to the period end
    /// `delivered`. The caller must append the entry in `epoch`.
    #[must_use]
    pub fn span_period_end_entry(
        &self,
        delivered: Seq,
        epoch: Epoch,
        options: PeriodOptions,
    ) -> ValidatedBatch {
        ValidatedBatch { payload: period_end_payload(delivered, epoch, options), ..ValidatedBatch::default() }
    }
}

fn period_end_payload(delivered: Seq, epoch: Epoch, options: PeriodOptions) -> Bytes {
    let mut sections = NonSeriesSections::default();
    let [spans, ..] = &mut sections.events;
    let metadata = EntryMetadata::PeriodEnd { delivered, epoch: Some(epoch), options };
    *spans = metadata.to_span_section().into();
    PayloadWriter::default().finish(&Tenant::self_monitoring(), &sections)
}

/// Converts the payload of a backup's entry for a restore. If the entry ends a period and lacks its original
/// `epoch`, the epoch is added to the payload. Other payloads are returned unchanged.
pub(crate) fn restored_payload(payload: Bytes, epoch: Epoch) -> Bytes {
    /// A period end without an epoch is much smaller than this, so larger entries need no decoding.
    const MAX_PERIOD_END_BYTES: usize = 256;
    match (payload.len() <= MAX_PERIOD_END_BYTES).then(|| decode_metadata(&payload)) {
        Some(Ok((_, _, Some(EntryMetadata::PeriodEnd { delivered, epoch: None, .. })))) => {
            period_end_payload(delivered, epoch, PeriodOptions::default())
        }
        _ => payload,
    }
}

/// Decodes a payload for span metrics. `epoch` is used only for period ends.
fn decode_span_entry(bytes: &Bytes, epoch: Epoch) -> Result<Option<SpanEntry>, Error> {
    Ok(match decode_metadata(bytes)? {
        (tenant, spans, Some(EntryMetadata::CountSpans(_))) => Some(SpanEntry::Spans(tenant, spans)),
        (_, _, Some(EntryMetadata::PeriodEnd { epoch: original, options, .. })) => {
            Some(SpanEntry::PeriodEnd { epoch: original.unwrap_or(epoch), options })
        }
        _ => None,
    })
}

/// Decodes a payload's tenant, its span section, and the metadata in that section.
fn decode_metadata(bytes: &Bytes) -> Result<(Tenant, Bytes, Option<EntryMetadata>), Error> {
    let mut payload = PayloadReader::new(bytes)?;
    let tenant = payload.tenant.clone();
    let mut samples = Vec::new();
    while payload.next_single_sample()?.is_some() || payload.next(&mut samples)?.is_some() {}
    let sections = payload.finish()?;
    let [spans, ..] = &sections.events;
    let metadata = span_note(spans.as_slice()).map(EntryMetadata::decode).transpose()?;
    Ok((tenant, bytes.slice_ref(spans.as_slice()), metadata))
}
