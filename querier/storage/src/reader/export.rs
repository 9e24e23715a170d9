//! Reads all flushed records of a tenant, for a restore with another shard count.
//!
//! The order of the records depends only on the stored data. Deleted records are omitted, as in any query.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tricord_model::{Labels, LogRow, Matcher, MetricMetadata, Sample, SeriesData, SeriesPoints, SpanRecord};
use tricord_profile::{Profile, ProfileSelector, Symbols};
use tricord_promql::downsampling::tag_kept_samples;

use super::metrics::partition::SeriesPartition;
use super::metrics::samples::SampleSelection;
use super::profiles::ProfileVisitor;
use super::{StoreReader, TimeRange};
use crate::Error;
use crate::logs::{LogsQuery, LogsVisitor, RecordInfo};
use crate::manifest::day_len_ms;
use crate::metrics::delta::DeltaState;
use crate::signal::Signal;

/// Memory limit for the samples that are read together.
const MAX_PARTITION_BYTES: u64 = 128 << 20;
/// Makes every series count toward the limit of a partition, even if it has few samples.
const PARTITION_STEPS: usize = 256;
/// Maximum number of float samples or exemplars in one exported record.
const MAX_FLOATS_PER_RECORD: usize = 1024;
/// Maximum number of samples in one exported record of a series that has native histograms.
const MAX_HISTOGRAMS_PER_RECORD: usize = 64;
/// The decoded size at which profiles are exported together.
const PROFILE_GROUP_BYTES: usize = 1 << 20;
const NANOS_PER_MS: i64 = 1_000_000;

/// Stored data in the form in which a write batch takes it.
pub enum ExportedRecord<'a> {
    /// Samples or exemplars of a series. The running total of a delta series is exported as one increment.
    Series(&'a Labels, SeriesData<'a>),
    /// The metadata of a metric family.
    Metadata(&'a str, &'a MetricMetadata),
    /// A span.
    Span(&'a SpanRecord),
    /// A log record and its stream. Records with the same stream and timestamp are exported in arrival order.
    Log(&'a Labels, LogRow<'a>),
    /// Profiles and the symbols to which they refer.
    Profiles(&'a Symbols, Vec<Profile>),
}

type RecordSink<'s> = &'s mut dyn FnMut(ExportedRecord<'_>);

impl StoreReader {
    /// Passes the tenant's records to `sink`. `days` has the start of each day to read. The store must be flushed.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a series with summaries unless `allows_downsampled` is set, or the errors of a query.
    pub fn export(
        &self,
        days: &BTreeSet<i64>,
        allows_downsampled: bool,
        sink: &mut dyn FnMut(ExportedRecord<'_>),
    ) -> Result<(), Error> {
        let day_len_ms = day_len_ms(self.core.config.window_ms);
        for &from_ms in days {
            let day = TimeRange { from_ms, until_ms: from_ms.saturating_add(day_len_ms - 1) };
            self.export_samples(day, allows_downsampled, &mut *sink)?;
            self.scan_stored_exemplars(day, &mut |labels, exemplars| {
                for exemplars in exemplars.chunks(MAX_FLOATS_PER_RECORD) {
                    sink(ExportedRecord::Series(labels, SeriesData { exemplars, ..SeriesData::default() }));
                }
            })?;
            self.export_events(day, &mut *sink)?;
        }

        for (family, metadata) in self.metadata("", 0)? {
            sink(ExportedRecord::Metadata(&family, &metadata));
        }
        self.export_totals(&mut *sink)
    }

    /// Returns whether a compaction has applied a downsampling rule to the tenant's samples.
    ///
    /// # Errors
    /// [`Error`] if stored data is corrupt.
    pub fn has_applied_downsampling(&self) -> Result<bool, Error> {
        let all_time = TimeRange { from_ms: i64::MIN, until_ms: i64::MAX };
        for handle in self.handles.iter() {
            let shard = self.lock_shard(handle)?;
            let generations =
                self.generations(&shard, all_time, |entry| entry.records[Signal::Metrics] > 0)?;
            drop(shard);

            for generation in generations {
                if !self.generation_reader(generation, handle.id).applied_downsampling_rules()?.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn export_samples(
        &self,
        day: TimeRange,
        allows_downsampled: bool,
        sink: RecordSink<'_>,
    ) -> Result<(), Error> {
        let mut partitions = vec![SeriesPartition::new(MAX_PARTITION_BYTES, PARTITION_STEPS, None)];
        while let Some(partition) = partitions.pop() {
            let selection = SampleSelection {
                matchers: &[],
                max_samples: u64::MAX,
                max_labels: None,
                partition: Some(&partition),
            };
            let trim = |_: &Labels, points: &mut SeriesPoints| points.retain_range(day.from_ms, day.until_ms);
            let (mut series, _) = match self.read_series(selection, day, &trim) {
                Err(Error::PartitionTooLarge) => {
                    partitions.extend(partition.split(self, &[], (day.from_ms, day.until_ms))?);
                    continue;
                }
                result => result?,
            };

            series.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
            for (labels, mut points) in series {
                self.check_cancel()?;
                // A series whose summaries an earlier restore has removed has nothing more to lose.
                let has_summaries =
                    points.downsampling.iter().flat_map(|info| &info.dropped).any(|entry| entry.count > 0);
                if has_summaries && !allows_downsampled {
                    let message =
                        format!("series {labels} is downsampled; use --allow-approximate to restore it");
                    return Err(Error::Invalid(message));
                }

                tag_kept_samples(&mut points);
                let limit = if points.histograms.is_empty() {
                    MAX_FLOATS_PER_RECORD
                } else {
                    MAX_HISTOGRAMS_PER_RECORD
                };
                let samples: Vec<Sample> = points.iter().collect();
                for samples in samples.chunks(limit) {
                    sink(ExportedRecord::Series(&labels, SeriesData { samples, ..SeriesData::default() }));
                }
            }
        }
        Ok(())
    }

    /// Exports the running totals of delta series. Writing a total also stores it as a sample, so a total is omitted
    /// if its latest sample was deleted.
    fn export_totals(&self, sink: RecordSink<'_>) -> Result<(), Error> {
        for (labels, state) in self.running_totals()? {
            let matchers: Vec<Matcher> =
                labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
            let latest =
                self.select_unsorted(&matchers, state.end_ms.saturating_sub(1), state.end_ms, u64::MAX)?;

            if latest.iter().any(|(stored, _)| *stored == labels) {
                let samples = [Sample { t_ms: state.end_ms, start_ms: state.start_ms, value: state.total }];
                sink(ExportedRecord::Series(
                    &labels,
                    SeriesData { samples: &samples, exemplars: &[], delta: true },
                ));
            }
        }
        Ok(())
    }

    fn running_totals(&self) -> Result<Vec<(Labels, DeltaState)>, Error> {
        let mut totals = Vec::new();
        for handle in self.handles.iter() {
            let shard = self.lock_shard(handle)?;
            let registry = &shard.registry;
            let Some(tenant) = registry.find_tenant(&self.tenant) else { continue };

            totals.extend(registry.select(tenant, &[]).into_iter().filter_map(|id| {
                // A series that is being evicted may have a successor with the same labels.
                let slot = registry.find(tenant, registry.get(id)?.fingerprint, u32::MAX)?;
                let state = registry.totals.latest(slot, id).filter(|_| registry.id_at(slot) == Some(id))?;
                Some((registry.labels_at(slot)?, state))
            }));
        }
        Ok(totals)
    }

    /// Exports spans, log records and profiles.
    fn export_events(&self, day: TimeRange, sink: RecordSink<'_>) -> Result<(), Error> {
        let start_ns = day.from_ms.saturating_mul(NANOS_PER_MS);
        let end_ns = day.until_ms.saturating_add(1).saturating_mul(NANOS_PER_MS);

        if start_ns >= 0 {
            self.scan_spans(start_ns.cast_unsigned(), (end_ns - 1).cast_unsigned(), &mut |span| {
                sink(ExportedRecord::Span(span));
                ControlFlow::Continue(())
            })?;
        }

        let mut exporter =
            EventExporter { sink, stream: Labels::empty(), profiles: Vec::new(), profile_bytes: 0 };
        let query = LogsQuery { start_ns, end_ns, forward: true, ..LogsQuery::default() };
        self.scan_logs_in_storage_order(&query, &mut exporter)?;
        self.scan_profiles(&ProfileSelector::new(day.from_ms, day.until_ms), &mut exporter)
    }
}

/// Passes the log records and profiles of a scan to a sink.
struct EventExporter<'s> {
    sink: RecordSink<'s>,
    stream: Labels,
    /// Profiles with the same symbols that are not exported yet.
    profiles: Vec<Profile>,
    profile_bytes: usize,
}

impl LogsVisitor for EventExporter<'_> {
    fn start_stream(&mut self, labels: &Labels) {
        self.stream.clone_from(labels);
    }

    fn visit_row(&mut self, record: &LogRow<'_>, _: RecordInfo) -> Result<(), Error> {
        (self.sink)(ExportedRecord::Log(&self.stream, *record));
        Ok(())
    }
}

impl ProfileVisitor for EventExporter<'_> {
    fn needs_spans(&self) -> bool {
        true
    }

    fn visit_profile(&mut self, symbols: &Symbols, profile: &Profile) -> ControlFlow<()> {
        let profile = profile.clone();
        self.profile_bytes += profile.memory_bytes();
        self.profiles.push(profile);

        if self.profile_bytes >= PROFILE_GROUP_BYTES {
            self.end_symbols(symbols)
        } else {
            ControlFlow::Continue(())
        }
    }

    fn end_symbols(&mut self, symbols: &Symbols) -> ControlFlow<()> {
        self.profile_bytes = 0;
        (self.sink)(ExportedRecord::Profiles(symbols, std::mem::take(&mut self.profiles)));
        ControlFlow::Continue(())
    }
}
