//! The encoding of a memtable's catalog records in a checkpoint. Records keep their IDs. Tenants are stored
//! by name, because their numbers change with a restart.

use tricord_fragment::catalog::TimeBounds;
use tricord_model::Tenant;
use tricord_model::codec::{CodecError, Reader, Writer};

use super::{CatalogBuilder, RecordId};
use crate::Error;

impl RecordId {
    /// Encodes the ID for a checkpoint.
    #[inline]
    pub(crate) fn encode(self, out: &mut Writer<'_>) {
        out.u64(u64::from(self.0));
    }

    /// Decodes the output of [`RecordId::encode`].
    #[inline]
    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        input.u32().map(Self)
    }
}

impl CatalogBuilder {
    /// Encodes the records for a checkpoint. `tenant_name` resolves their tenant numbers.
    pub(crate) fn encode_checkpoint<'t>(
        &self,
        tenant_name: impl Fn(u32) -> Option<&'t Tenant>,
        out: &mut Writer<'_>,
    ) {
        out.u64(self.records.len() as u64);
        for record in &self.records {
            out.str(tenant_name(record.tenant).map_or("", Tenant::as_str));
            out.bytes(&record.key);
            out.u64(record.buckets.len() as u64);
            for bounds in &record.buckets {
                out.i64(bounds.first_ms);
                out.i64(bounds.last_ms);
            }
        }
    }

    /// Decodes the output of [`CatalogBuilder::encode_checkpoint`]. `intern_tenant` numbers its tenants.
    pub(crate) fn decode_checkpoint(
        input: &mut Reader<'_>,
        mut intern_tenant: impl FnMut(&Tenant) -> u32,
    ) -> Result<Self, Error> {
        let mut catalog = Self::default();
        for _ in 0..input.count(3)? {
            let tenant = Tenant::from_internal_name(input.str()?)
                .map_err(|error| Error::corrupt(error.to_string()))?;
            let id = catalog.key_record(intern_tenant(&tenant), input.bytes()?);
            for _ in 0..input.count(2)? {
                catalog.add_bounds(id, TimeBounds { first_ms: input.i64()?, last_ms: input.i64()? });
            }
        }
        Ok(catalog)
    }
}
