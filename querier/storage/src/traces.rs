//! Trace storage.
//!
//! A memtable groups spans by tenant and trace (`table`). A flush writes them as columnar blocks (`block`),
//! with an index from each trace ID to its first block. It also writes data that lets common queries skip the
//! blocks: span counts (`rollup`), a copy of the error spans (`error_spans`) and an index of long spans
//! (`long_spans`).
//!
//! Sampling is recorded as a tombstone in the WAL. Readers hide the traces that it drops, and compaction
//! removes them.

mod block;
mod check;
mod compact;
mod contexts;
mod disk;
mod entry;
mod failed;
mod first;
mod flush;
mod long_spans;
mod note;
mod parts;
mod reader;
mod rolled_up;
pub(crate) mod rollup;
mod sampled;
pub(crate) mod spans;
mod table;
mod thinned;
mod to_count;
mod to_sample;

use tricord_model::Tenant;

use crate::Error;
use crate::metrics::registry::Registry;
use crate::recovery::check::{Looked, StoredTenant};
use crate::signal::{Stored, Tables};
use crate::window::compact::{Builder, ShardSources};
use crate::window::flush::{Job, Names, Writer};
pub use block::{SpanBlock, SpanContext, SpanHead, Wanted, column};
pub(crate) use contexts::Kept;
pub use contexts::{ContextVisitor, Sent};
pub use flush::sort_spans;
pub use long_spans::LongTraces;
pub(crate) use note::Note;
pub use note::receipts;
pub use parts::{Beside, PartVisitor, SpanPart};
pub use rollup::{Alike, Detail, Group, Rollup};
pub(crate) use sampled::Sampling;
pub use sampled::{Sampled, is_chosen, stands_for};
pub(crate) use table::Table;
pub use to_count::SpanEntry;
pub(crate) use to_count::{ToCount, restored_payload};
pub use to_sample::{NothingDue, SampledTime, TRACE_REACH_NS};

/// The storage operations for the trace signal.
pub(crate) struct Traces;

impl Stored for Traces {
    fn records(&self) -> &'static str {
        "spans"
    }

    fn name(&self, tables: &Tables, registry: &Registry, names: &mut Names) {
        for number in tables.traces.spans.keys() {
            names.tenants.extend(registry.tenant_name(*number).map(|name| (*number, name.clone())));
        }
    }

    fn flush(&self, job: &Job, to: &mut Writer) -> Result<u64, Error> {
        flush::flush(job, to)
    }

    /// Copies the spans without deduplication: a span that is in two generations is stored twice in the
    /// output.
    fn merge(
        &self,
        of: &ShardSources,
        tenant: &Tenant,
        to: &mut Builder<'_, '_>,
    ) -> Result<Option<u64>, Error> {
        to.spans(of, tenant).map(|()| None)
    }

    fn check(&self, of: &StoredTenant<'_>, looked: &mut Looked) -> Result<u64, Error> {
        let count = check::spans(of)?;
        check::traces(of)?;
        looked.spans += count;
        Ok(count)
    }
}
