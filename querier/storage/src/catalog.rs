//! The stored part of the resource catalog: which sets of identity labels have data, and when.
//!
//! For each tenant, signal and set of identity labels (a *record*), the catalog holds the earliest and latest
//! timestamp in each 10-minute bucket. Any two parts of a catalog merge exactly, so the result of a query
//! does not depend on how the data is divided into shards, memtables and generations.
//!
//! Each table of a memtable updates its own [`CatalogBuilder`] while entries are applied. A flush or
//! compaction writes one value per tenant and shard (`encoding`). Generations from older releases have no
//! such value, so each signal can derive its records from its data. `reader::catalog` combines all of these
//! for a query.

mod builder;
pub(crate) mod encoding;
pub(crate) mod identity;

pub(crate) use builder::{CatalogBuilder, ONLY_TENANT, RecordId, resource_key};
pub use identity::resource_labels;
