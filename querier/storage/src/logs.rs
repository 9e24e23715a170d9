//! Log storage.
//!
//! Log records stay in memory in the compressed chunks in which they arrived. A flush sorts the records of a
//! window by stream and timestamp and writes them as blocks (see [`crate::log_block`]). Compaction copies
//! blocks unchanged unless they contain deleted or expired records. Queries pass a [`LogsVisitor`] to the
//! reader, which decodes only the parts that the query needs.

mod check;
mod compact;
mod counts;
mod deletes;
mod disk;
mod entry;
mod flush;
mod minutes;
pub(crate) mod past;
mod reader;
mod repeats;
mod sift;
mod table;
mod visit;

use tricord_model::Tenant;

use crate::Error;
use crate::metrics::registry::Registry;
use crate::recovery::check::{Looked, StoredTenant};
use crate::signal::{Stored, Tables};
use crate::window::compact::{Builder, ShardSources};
use crate::window::flush::{Job, Names, Writer};
pub(crate) use deletes::Deletes;
pub use past::read_rule;
pub use reader::{Alike, Beside, LogsNeedle, LogsQuery, LogsVisitor, StreamCounts, shard_of};
pub(crate) use repeats::{Repeats, TenantRepeats};
pub(crate) use table::Table;

/// The storage operations for the logs signal.
pub(crate) struct Logs;

impl Stored for Logs {
    fn records(&self) -> &'static str {
        "log records"
    }

    fn name(&self, tables: &Tables, registry: &Registry, names: &mut Names) {
        for number in tables.logs.chunks.keys() {
            names.tenants.extend(registry.tenant_name(*number).map(|name| (*number, name.clone())));
        }
    }

    fn flush(&self, job: &Job, to: &mut Writer) -> Result<u64, Error> {
        flush::flush(job, to)
    }

    fn merge(
        &self,
        of: &ShardSources,
        tenant: &Tenant,
        to: &mut Builder<'_, '_>,
    ) -> Result<Option<u64>, Error> {
        to.logs(of, tenant).map(Some)
    }

    fn check(&self, of: &StoredTenant<'_>, looked: &mut Looked) -> Result<u64, Error> {
        let count = check::blocks(of)?;
        looked.logs += count;
        Ok(count)
    }
}
