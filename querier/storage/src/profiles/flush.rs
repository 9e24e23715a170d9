//! Flushes profiles from memtables, one service at a time. Only one profile is decoded at a time.

use std::collections::BTreeMap;

use tricord_profile::{Profile, SymbolRemap};

use super::table::{HeadPartition, ProfileTable};
use super::writer::PartitionWriter;
use crate::Error;
use crate::generation::{FlushJob, FlushWriter};
use crate::keys::{self, KeySection};

/// Writes the job's profiles that belong to the writer's retention class, and returns their number.
pub(crate) fn flush(
    job: &FlushJob,
    tables: &[&ProfileTable],
    output: &mut FlushWriter<'_>,
) -> Result<u64, Error> {
    let generation = output.generation;
    let buffer_bytes = output.max_decoded_bytes;
    let mut count = 0;
    let mut profile = Profile::default();
    for (tenant_id, tenant) in &job.tenants {
        if job.classes.get(tenant) != Some(&generation.class) {
            continue;
        }

        let prefix = keys::tenant(generation, job.shard, tenant);
        let mut sink = |section: KeySection, number: u32, value: Vec<u8>| -> Result<(), Error> {
            let key = keys::block(&prefix, section, number);
            match section {
                KeySection::ProfileSeries => output.put_index(key, value),
                _ => output.put_data(key, value),
            }
            Ok(())
        };
        let mut writer = PartitionWriter::new(buffer_bytes, &mut sink);

        for partitions in partitions_by_service(tables, *tenant_id).into_values() {
            for partition in partitions {
                let symbols = partition.interner.symbols();
                let mut remap = SymbolRemap::new(symbols);
                for stored in partition.series.values().flatten() {
                    stored.decode(symbols, true, &mut profile)?;
                    writer.push(symbols, &mut remap, &mut profile)?;
                }
            }
            writer.finish_partition()?;
        }
        count += writer.profile_count();
    }
    Ok(count)
}

fn partitions_by_service<'t>(
    tables: &[&'t ProfileTable],
    tenant_id: u32,
) -> BTreeMap<&'t str, Vec<&'t HeadPartition>> {
    let mut services: BTreeMap<&str, Vec<&HeadPartition>> = BTreeMap::new();
    for table in tables {
        let Some(profiles) = table.tenants.get(&tenant_id) else { continue };
        for (service, partitions) in &profiles.services {
            services.entry(service.as_str()).or_default().extend(partitions);
        }
    }
    services
}
