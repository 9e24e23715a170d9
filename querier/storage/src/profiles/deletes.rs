//! Matches profiles against delete entries.

use std::sync::Arc;

use tricord_model::{DeletionSpec, Seq, Tenant};
use tricord_profile::ProfileHeader;

use super::disk::{StoredPartition, list_partitions};
use crate::Error;
use crate::generation::GenerationReader;
use crate::tombstone::Tombstone;

/// The deletes that may hide profiles of one generation.
pub(crate) struct ProfileDeleteFilter(Vec<Arc<Tombstone>>);

impl ProfileDeleteFilter {
    /// Selects a tenant's deletes of profiles after the entry `applied_through`.
    pub(crate) fn new<'t>(
        tombstones: impl IntoIterator<Item = &'t Arc<Tombstone>>,
        tenant: &Tenant,
        applied_through: Seq,
    ) -> Self {
        let applicable = tombstones.into_iter().filter(|tombstone| {
            tombstone.deletion.deletes_profiles
                && tombstone.tenant == *tenant
                && tombstone.seq > applied_through
        });
        Self(applicable.cloned().collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_deleted(&self, header: &ProfileHeader) -> bool {
        self.0.iter().any(|tombstone| deletes_profile(&tombstone.deletion, header))
    }
}

pub(super) fn deletes_profile(deletion: &DeletionSpec, header: &ProfileHeader) -> bool {
    deletion.deletes_profiles
        && (deletion.start_ms..=deletion.end_ms).contains(&header.time_ms)
        && deletion.matches(&header.labels)
}

impl GenerationReader<'_> {
    /// Returns whether a deletion selects any series of profiles.
    pub(crate) fn has_profiles_matching(&self, deletion: &DeletionSpec) -> Result<bool, Error> {
        for (number, _) in list_partitions(self)? {
            let partition = StoredPartition::open(self, number)?;
            if partition.index.series.iter().any(|series| deletion.matches(&series.labels)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
