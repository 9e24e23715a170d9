//! The in-memory profiles of one window.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use foldhash::fast::RandomState;
use tricord_model::{DeletionSpec, Labels};
use tricord_profile::{Profile, ProfileHeader, SymbolInterner, SymbolRemap, Symbols};

use super::deletes::deletes_profile;
use super::rows::{RowColumns, RowReader};
use crate::Error;
use crate::catalog::{CatalogBuilder, RecordId};

/// The memory usage of an interner at which a new partition is started. It limits the cost of copying the
/// interner.
const MAX_INTERNER_BYTES: usize = 16 << 20;
/// The estimated memory usage of an empty partition.
const PARTITION_OVERHEAD_BYTES: usize = 1024;
/// The estimated memory usage of a series, excluding its labels.
const SERIES_OVERHEAD_BYTES: usize = 192;
/// The memory usage of a label's two offsets.
const LABEL_OVERHEAD_BYTES: usize = 8;
/// The estimated memory usage of a profile without its rows: the struct, reference counts and a pointer.
const PROFILE_OVERHEAD_BYTES: usize = size_of::<HeadProfile>() + 40;

/// The profile data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct ProfileTable {
    pub(crate) tenants: BTreeMap<u32, TenantProfiles>,
    /// The catalog records of the profiles in this window.
    pub(crate) catalog: CatalogBuilder,
    /// The estimated memory usage in bytes, excluding the catalog.
    pub(crate) bytes: usize,
}

/// One tenant's profiles in a memtable.
#[derive(Clone, Default)]
pub(crate) struct TenantProfiles {
    /// The catalog record of each series.
    pub(super) series: HashMap<Labels, RecordId, RandomState>,
    /// The partitions of each service. The last one receives new profiles.
    pub(crate) services: BTreeMap<String, Vec<HeadPartition>>,
}

/// Profiles of one service with their symbols.
#[derive(Clone, Default)]
pub(crate) struct HeadPartition {
    /// Queries share the interner so that they can release the shard lock. A write during a query copies it.
    pub(crate) interner: Arc<SymbolInterner>,
    /// The profiles of each series, in WAL order.
    pub(crate) series: BTreeMap<Labels, Vec<Arc<HeadProfile>>>,
}

/// A profile with encoded rows and spans.
pub(crate) struct HeadProfile {
    pub(crate) header: ProfileHeader,
    /// The output of [`RowColumns::pack`].
    columns: Box<[u8]>,
}

impl HeadProfile {
    /// Replaces the contents of `profile`. `symbols` is the table of this profile's partition.
    pub(crate) fn decode(
        &self,
        symbols: &Symbols,
        with_spans: bool,
        profile: &mut Profile,
    ) -> Result<(), Error> {
        profile.header = self.header.clone();
        RowReader::from_packed(&self.columns, with_spans)?.read(symbols.stack_count(), profile)
    }
}

impl ProfileTable {
    /// Returns whether the table has no profiles.
    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Iterates over the numbers of the tenants that have profiles.
    pub(crate) fn tenant_ids(&self) -> impl Iterator<Item = u32> {
        self.tenants.keys().copied()
    }

    /// Removes the selected profiles. Their symbols stay in memory until the flush, which does not write them.
    pub(crate) fn delete(&mut self, tenant: u32, deletion: &DeletionSpec) {
        let Some(TenantProfiles { series, services }) = self.tenants.get_mut(&tenant) else { return };
        self.catalog.clear_times(tenant);
        series.clear();

        for partitions in services.values_mut() {
            for partition in partitions.iter_mut() {
                partition.series.retain(|_, profiles| {
                    profiles.retain(|profile| !deletes_profile(deletion, &profile.header));
                    !profiles.is_empty()
                });

                for (labels, profiles) in &partition.series {
                    let record = self.catalog.profile_record(tenant, labels);
                    series.insert(labels.clone(), record);
                    profiles.iter().for_each(|profile| self.catalog.add_time(record, profile.header.time_ms));
                }
            }
            partitions.retain(|partition| !partition.series.is_empty());
        }

        services.retain(|_, partitions| !partitions.is_empty());
        if services.is_empty() {
            self.tenants.remove(&tenant);
        }
    }

    /// Appends profiles of one service whose rows refer to `symbols`, and renumbers their stacks.
    pub(super) fn push(&mut self, tenant: u32, symbols: &Symbols, profiles: &mut [Profile]) {
        let Some(service) = profiles.first().map(|first| first.header.service().to_owned()) else { return };
        let Self { tenants, catalog, bytes } = self;
        let TenantProfiles { series, services } = tenants.entry(tenant).or_default();
        let partitions = services.entry(service).or_default();
        if partitions.last().is_none_or(|last| last.interner.memory_bytes() >= MAX_INTERNER_BYTES) {
            partitions.push(HeadPartition::default());
            *bytes += PARTITION_OVERHEAD_BYTES;
        }
        let Some(partition) = partitions.last_mut() else { return };

        let interner = Arc::make_mut(&mut partition.interner);
        let interner_bytes = interner.memory_bytes();
        let mut remap = SymbolRemap::new(symbols);
        for profile in profiles {
            profile.renumber(&mut remap, interner);
            let entry = series.entry(profile.header.labels.clone());
            // All profiles of a series share the labels of the first.
            let labels = entry.key().clone();
            let record = *entry.or_insert_with(|| {
                *bytes += series_bytes(&labels);
                catalog.profile_record(tenant, &labels)
            });
            catalog.add_time(record, profile.header.time_ms);

            let mut columns = RowColumns::default();
            columns.push(profile);
            let header = ProfileHeader { labels: labels.clone(), ..profile.header };
            let stored = HeadProfile { header, columns: columns.pack() };
            *bytes += PROFILE_OVERHEAD_BYTES + stored.columns.len();
            partition.series.entry(labels).or_default().push(Arc::new(stored));
        }

        *bytes += interner.memory_bytes().saturating_sub(interner_bytes);
    }
}

/// Returns the estimated memory usage of a series without its profiles.
pub(super) fn series_bytes(labels: &Labels) -> usize {
    let label_bytes = labels.iter().map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD_BYTES);
    SERIES_OVERHEAD_BYTES + label_bytes.sum::<usize>()
}
