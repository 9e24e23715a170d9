//! Finds the spans that a window's generations already contain, so that roll-ups do not count them twice.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::AtomicU64;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, Tenant, TraceId};

use super::super::spans::size;
use super::FINEST;
use crate::Error;
use crate::store_core::StoreCore;
use crate::window::cache::ReadCache;
use crate::window::disk::GenerationReader;
use crate::window::flush::Job;

/// If the stored spans of the traces exceed this size, deduplication is abandoned and queries read spans
/// instead of roll-ups.
const MAX_BYTES: usize = 64 << 20;

/// The stored spans of a set of traces.
#[derive(Debug, Default)]
pub(crate) struct Known {
    spans: HashMap<(TraceId, [u8; 8]), Vec<SpanRecord>, RandomState>,
    /// Whether any of the generations has spans.
    pub(crate) has_spans: bool,
}

impl Known {
    /// Returns whether an identical span is already stored.
    pub(crate) fn has(&self, span: &SpanRecord) -> bool {
        self.spans.get(&(span.trace_id, span.span_id)).is_some_and(|known| known.contains(span))
    }

    /// Reads the stored spans of the given traces. Returns `None` if they exceed [`MAX_EXISTING_BYTES`].
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt.
    pub(crate) fn read(
        disks: &[GenerationReader<'_>],
        ids: &BTreeSet<TraceId>,
    ) -> Result<Option<Self>, Error> {
        let (mut known, mut bytes) = (Self { has_spans: !disks.is_empty(), ..Self::default() }, 0);
        for disk in disks {
            let is_whole = disk.traces(ids, &mut |spans| {
                for span in spans {
                    bytes += size(&span);
                    known.spans.entry((span.trace_id, span.span_id)).or_default().push(span);
                }
                Ok(bytes <= MAX_BYTES)
            })?;
            if !is_whole {
                return Ok(None);
            }
        }
        Ok(Some(known))
    }

    /// Reads the stored spans of a flush job's traces, by tenant. Omits the tenants for which no roll-up can
    /// be written.
    pub(crate) fn of_job(core: &StoreCore, job: &Job) -> BTreeMap<Tenant, Self> {
        let numbers: BTreeSet<&u32> =
            job.memtables.iter().flat_map(|memtable| memtable.tables.traces.spans.keys()).collect();
        let tenants = numbers.into_iter().filter_map(|number| job.names.tenants.get(number));
        tenants.filter_map(|tenant| Some((tenant.clone(), Self::before(core, job, tenant)?))).collect()
    }

    /// Reads the spans that the window's earlier generations have for a tenant's traces in the job. Returns
    /// `None` if one of the generations has no roll-up, because queries could then not use a new roll-up
    /// either.
    fn before(core: &StoreCore, job: &Job, tenant: &Tenant) -> Option<Self> {
        let (cache, bytes) = (ReadCache::new(0, 0), AtomicU64::new(0));
        let mut disks = Vec::new();
        for of in &job.before {
            let disk = GenerationReader::new(core.read_context(), &cache, *of, job.shard, tenant, &bytes);
            let place = of.1.is_merged.then(|| (job.window_ms - of.0) / job.window_len_ms.max(1));
            // Corruption only disables the roll-up here. The queries that need the data report it.
            let rollup = disk.rollup(place.map(|place| place as u16), FINEST).ok()??;
            if rollup.groups.is_empty() {
                continue;
            }
            // Retention classes expire at different times, so a span counted only in another class could lose
            // its count.
            if job.classes.get(tenant) != Some(&of.1.class) {
                return None;
            }
            disks.push(disk);
        }
        if disks.is_empty() {
            return Some(Self::default());
        }
        let traces = job.memtables.iter().flat_map(|memtable| &memtable.tables.traces.spans);
        let own = traces.filter(|(number, _)| job.names.tenants.get(*number) == Some(tenant));
        Self::read(&disks, &own.flat_map(|(_, traces)| traces.keys().copied()).collect()).ok()?
    }
}
