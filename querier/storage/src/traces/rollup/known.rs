//! Spans that generations of a window have already: they are in a roll-up, and must not count again.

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

/// Where traces that go on have more bytes than this on disk, spans are read instead of roll-ups.
const MAX_BYTES: usize = 64 << 20;

/// Spans of some traces, as generations have them.
#[derive(Debug, Default)]
pub(crate) struct Known {
    spans: HashMap<(TraceId, [u8; 8]), Vec<SpanRecord>, RandomState>,
    /// Whether any of the generations has spans.
    pub(crate) has_spans: bool,
}

impl Known {
    /// Whether a span is there.
    pub(crate) fn has(&self, span: &SpanRecord) -> bool {
        self.spans.get(&(span.trace_id, span.span_id)).is_some_and(|known| known.contains(span))
    }

    /// Reads what generations have of some traces; nothing where that is too much.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when it is damaged.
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

    /// What earlier generations have of the traces of each tenant with spans, as far as it can have a roll-up.
    pub(crate) fn of_job(core: &StoreCore, job: &Job) -> BTreeMap<Tenant, Self> {
        let numbers: BTreeSet<&u32> =
            job.memtables.iter().flat_map(|memtable| memtable.tables.traces.spans.keys()).collect();
        let tenants = numbers.into_iter().filter_map(|number| job.names.tenants.get(number));
        tenants.filter_map(|tenant| Some((tenant.clone(), Self::before(core, job, tenant)?))).collect()
    }

    /// What earlier generations of its window have of a job's traces; nothing where one of them has no roll-up, so that
    /// another one would be of no use.
    fn before(core: &StoreCore, job: &Job, tenant: &Tenant) -> Option<Self> {
        let (cache, bytes) = (ReadCache::new(0, 0), AtomicU64::new(0));
        let mut disks = Vec::new();
        for of in &job.before {
            let disk = GenerationReader::new(core.read_context(), &cache, *of, job.shard, tenant, &bytes);
            let place = of.1.is_merged.then(|| (job.window_ms - of.0) / job.window_len_ms.max(1));
            // What is damaged is told where it is read for its own sake.
            let rollup = disk.rollup(place.map(|place| place as u16), FINEST).ok()??;
            if rollup.groups.is_empty() {
                continue;
            }
            // Of two retention classes one goes before the other, with all that it alone has counted.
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
