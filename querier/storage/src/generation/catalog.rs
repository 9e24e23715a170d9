//! Writes, reads and verifies the catalog of a generation.

use super::check::StoredTenant;
use super::flush_writer::{FlushJob, FlushWriter};
use super::reader::GenerationReader;
use crate::Error;
use crate::catalog::CatalogBuilder;
use crate::catalog::encoding::{decode_key, encode, visit_records};
use crate::keys::{self, KeySection};

/// Returns an error if the work has been canceled.
pub(crate) type CancelCheck<'c> = &'c dyn Fn() -> Result<(), Error>;

/// Writes the catalog of each tenant in the writer's retention class.
pub(crate) fn flush(job: &FlushJob, head_catalogs: &[&CatalogBuilder], writer: &mut FlushWriter<'_>) {
    for (tenant_number, tenant) in &job.tenants {
        if job.classes.get(tenant) != Some(&writer.generation.class) {
            continue;
        }
        let mut catalog = CatalogBuilder::default();
        for head_catalog in head_catalogs {
            head_catalog.records(*tenant_number).for_each(|(key, buckets)| catalog.add_record(key, buckets));
        }
        if let Some(value) = encode(&catalog) {
            let prefix = keys::tenant(writer.generation, job.shard, tenant);
            writer.put_index(keys::section(&prefix, KeySection::Catalog), value);
        }
    }
}

/// Verifies that a tenant's catalog decodes and is within the time range of its generation.
pub(crate) fn check(stored: &StoredTenant<'_>) -> Result<(), Error> {
    let catalog = stored.reader().stored_catalog()?;
    let range = stored.range();
    visit_records(&catalog.unwrap_or_default(), &mut |key, buckets| {
        let (_, labels) = decode_key(key)?;
        if buckets.iter().all(|bounds| range.contains(&bounds.first_ms) && range.contains(&bounds.last_ms)) {
            Ok(())
        } else {
            Err(Error::corrupt(format!("catalog record {labels} has timestamps outside the window")))
        }
    })
}

impl GenerationReader<'_> {
    pub(crate) fn stored_catalog(&self) -> Result<Option<Vec<u8>>, Error> {
        let value = self.get(keys::INDEX, &keys::section(self.prefix(), KeySection::Catalog))?;
        Ok(value.map(|value| value.to_vec()))
    }
}
