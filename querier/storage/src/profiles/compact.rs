//! Compacts the profiles of several generations, one service at a time. The symbols and the index of one
//! source partition and one output partition are in memory, along with one source block.

use std::collections::BTreeMap;

use tricord_model::Tenant;
use tricord_profile::SymbolRemap;

use super::ProfileDeleteFilter;
use super::disk::{StoredPartition, list_partitions};
use super::writer::PartitionWriter;
use crate::Error;
use crate::catalog::ONLY_TENANT;
use crate::generation::{CompactionInput, CompactionWriter};
use crate::keys::{self, KeySection};
use crate::signal::Signal;

/// Writes a tenant's profiles with merged symbol tables, and returns their number.
pub(crate) fn compact(
    input: &CompactionInput<'_>,
    tenant: &Tenant,
    output: &mut CompactionWriter<'_, '_>,
) -> Result<u64, Error> {
    let throttle_fn = output.throttle_fn;
    let prefix = keys::tenant(output.generation, input.shard, tenant);
    let index = &mut output.index;
    let data = &mut output.data;

    let mut readers = Vec::new();
    // The reader position and the number of each service's partitions.
    let mut services: BTreeMap<String, Vec<(usize, u32)>> = BTreeMap::new();
    for source in input.sources.iter().filter(|(_, entry)| entry.records[Signal::Profiles] > 0) {
        let reader = input.reader(*source, tenant);
        for (number, summary) in list_partitions(&reader)? {
            services.entry(summary.service).or_default().push((readers.len(), number));
        }
        readers.push((
            reader,
            ProfileDeleteFilter::new(input.tombstones, tenant, source.1.deletes_applied_through),
        ));
    }

    let mut sink = |section: KeySection, number: u32, value: Vec<u8>| -> Result<(), Error> {
        match section {
            KeySection::ProfileSeries => index.put_block(&prefix, section, number, value)?,
            _ => data.put_block(&prefix, section, number, value)?,
        }
        CompactionWriter::throttle(index, data, throttle_fn)
    };
    let mut writer = PartitionWriter::new(output.config.work_buffer_bytes(), &mut sink);

    for partitions in services.into_values() {
        for (position, number) in partitions {
            let (reader, deletes) = &readers[position];
            let partition = StoredPartition::open(reader, number)?;
            let symbols = partition.symbols()?;
            let mut remap = SymbolRemap::new(&symbols);
            for block in &partition.index.blocks {
                for (_, mut profile) in partition.profiles(block, &symbols)? {
                    if deletes.is_deleted(&profile.header) {
                        continue;
                    }

                    let record = output.catalog.profile_record(ONLY_TENANT, &profile.header.labels);
                    output.catalog.add_time(record, profile.header.time_ms);
                    writer.push(&symbols, &mut remap, &mut profile)?;
                }
            }
        }
        writer.finish_partition()?;
    }
    Ok(writer.profile_count())
}
