//! Compacts the profiles of several generations, one service at a time. The symbols and the index of one
//! source partition and one output partition are in memory, along with one source block.

use std::collections::BTreeMap;

use tricord_model::Tenant;
use tricord_profile::SymbolRemap;

use super::disk::{StoredPartition, list_partitions};
use super::writer::PartitionWriter;
use crate::Error;
use crate::signal::Signal;
use crate::window::compact::{CompactionWriter, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, KeySection};

/// Writes a tenant's profiles with merged symbol tables, and returns their number.
pub(super) fn compact(
    shard: &ShardSources,
    tenant: &Tenant,
    output: &mut CompactionWriter<'_, '_>,
) -> Result<u64, Error> {
    let core = output.core;
    let throttle_fn = output.throttle_fn;
    let shard_id = shard.handle.id;
    let prefix = keys::tenant(output.generation, shard_id, tenant);
    let cache = &output.cache;
    let bytes_read = &output.bytes_read;
    let index = &mut output.index;
    let data = &mut output.data;

    let mut readers = Vec::new();
    // The reader position and the number of each service's partitions.
    let mut services: BTreeMap<String, Vec<(usize, u32)>> = BTreeMap::new();
    for source in shard.sources.iter().filter(|(_, entry)| entry.records[Signal::Profiles] > 0) {
        let reader = GenerationReader::new(core.read_context(), cache, *source, shard_id, tenant, bytes_read);
        for (number, summary) in list_partitions(&reader)? {
            services.entry(summary.service).or_default().push((readers.len(), number));
        }
        readers.push(reader);
    }

    let mut sink = |section: KeySection, number: u32, value: Vec<u8>| -> Result<(), Error> {
        match section {
            KeySection::ProfileSeries => index.put_block(&prefix, section, number, value)?,
            _ => data.put_block(&prefix, section, number, value)?,
        }
        CompactionWriter::throttle(index, data, throttle_fn)
    };
    let mut writer = PartitionWriter::new(core.config.work_buffer_bytes(), &mut sink);

    for partitions in services.into_values() {
        for (position, number) in partitions {
            let partition = StoredPartition::open(&readers[position], number)?;
            let symbols = partition.symbols()?;
            let mut remap = SymbolRemap::new(&symbols);
            for block in &partition.index.blocks {
                for (_, mut profile) in partition.profiles(block, &symbols)? {
                    writer.push(&symbols, &mut remap, &mut profile)?;
                }
            }
        }
        writer.finish_partition()?;
    }
    Ok(writer.profile_count())
}
