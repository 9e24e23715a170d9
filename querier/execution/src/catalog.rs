//! Evaluates fragments for the resource catalog.

use tricord_fragment::catalog::{CatalogQuery, MAX_RECORDS, too_many_records_message};
use tricord_fragment::{FragmentStats, Partial, PartialBody};
use tricord_storage::StoreReader;
use tricord_wire::{Error, ErrorKind};

/// Returns the catalog records of the reader's shards.
///
/// # Errors
/// `Limit` if there are more than [`MAX_RECORDS`] records, or a storage error.
pub(super) fn evaluate(reader: &StoreReader, query: CatalogQuery) -> Result<Partial, Error> {
    let records = reader.catalog_records(query, MAX_RECORDS)?;
    let records = records.ok_or_else(|| Error::new(ErrorKind::Limit, too_many_records_message()))?;
    let stats = FragmentStats { bytes: reader.bytes_read(), ..FragmentStats::default() };
    Ok(Partial { stats, ..Partial::new(PartialBody::Catalog(records)) })
}
