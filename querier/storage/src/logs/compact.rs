//! Compacts the log records of several generations. Blocks are copied unchanged unless they may contain
//! deleted records.

use std::sync::Arc;

use tricord_model::Tenant;

use super::deletes::hiding;
use super::{Deletes, past};
use crate::Error;
use crate::events::{Block, BlockWriter, Header, each_row};
use crate::metrics::deletes::Tombstone;
use crate::signal::Signal;
use crate::window::compact::{Builder, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, BLOCKS_PER_WINDOW, Section};

impl Builder<'_, '_> {
    /// Writes a tenant's log blocks in generation order, and returns the number of records. Each source
    /// window has its own range of block numbers.
    pub(super) fn logs(&mut self, part: &ShardSources, tenant: &Tenant) -> Result<u64, Error> {
        let prefix = keys::tenant(self.of, part.handle.id, tenant);
        let core = self.core;
        let window_ms = core.config.window_ms;
        let mut deletes: Vec<Arc<Tombstone>> =
            part.deletes.iter().filter(|one| one.tenant == *tenant).cloned().collect();
        let past = past::past_logs(core, tenant, self.plan.end_ms(window_ms), self.plan.now_ms)?;
        deletes.extend(past.iter().cloned());
        let (mut used, mut records) = (vec![0u32; usize::from(self.plan.windows)], 0);
        for of in part.sources.iter().filter(|(_, listed)| listed.records[Signal::Logs] > 0) {
            let first = self.plan.place(of.0, window_ms);
            let disk = GenerationReader::new(
                core.read_context(),
                &self.cache,
                *of,
                part.handle.id,
                tenant,
                &self.bytes,
            );
            let deletes = disk.not_carried_out(&deletes)?;
            for place in 0..of.1.windows {
                let start_ms = of.0.saturating_add(window_ms.saturating_mul(i64::from(place)));
                let hiding = hiding(&deletes, of.1.deleted, start_ms, start_ms.saturating_add(window_ms));
                let mut deletes = Deletes::new(&hiding)?;
                let window = first + usize::from(place);
                let Some(used) = used.get_mut(window) else { continue };
                for (number, header) in disk.log_headers(of.1.is_merged.then_some(place))? {
                    let Some((block, rows)) = left(&disk, number, &header, &mut deletes)? else { continue };
                    if *used >= BLOCKS_PER_WINDOW {
                        return Err(Error::Invalid(
                            "a window has too many log records to be merged".to_owned(),
                        ));
                    }
                    let key =
                        |section| keys::block(&prefix, section, window as u32 * BLOCKS_PER_WINDOW + *used);
                    self.index.put(key(Section::LogHeaders), block.header)?;
                    self.index.put(key(Section::LogFilters), block.filter)?;
                    if !block.minutes.is_empty() {
                        self.data.put(key(Section::LogMinutes), block.minutes)?;
                    }
                    self.data.put(key(Section::LogHeads), block.heads)?;
                    self.data.put(key(Section::LogTexts), block.texts)?;
                    Builder::paced(&mut self.index, &mut self.data, self.pace)?;
                    (*used, records) = (*used + 1, records + rows);
                }
            }
        }
        if records > 0 && !past.is_empty() {
            self.index.put(keys::section(&prefix, Section::LogRules), past::encode(&past))?;
        }
        Ok(records)
    }
}

/// Returns a block without its deleted records, and its record count. Returns `None` if all records are
/// deleted.
fn left(
    disk: &GenerationReader<'_>,
    number: u32,
    header: &Header,
    deletes: &mut Deletes,
) -> Result<Option<(Block, u64)>, Error> {
    let get = |family, section| Ok::<_, Error>(disk.block(family, section, number)?.to_vec());
    let mut streams = header.streams.iter();
    if !streams.any(|stream| deletes.may_hide(&stream.labels, stream.min_ns, stream.max_ns)) {
        let block = Block {
            header: get(keys::INDEX, Section::LogHeaders)?,
            filter: get(keys::INDEX, Section::LogFilters)?,
            minutes: disk.log_minutes_of(number)?,
            heads: get(keys::DATA, Section::LogHeads)?,
            texts: get(keys::DATA, Section::LogTexts)?,
        };
        return Ok(Some((block, header.rows() as u64)));
    }
    let heads = disk.log_heads(header, number)?;
    let texts = get(keys::DATA, Section::LogTexts)?;
    let (mut block, mut rows, mut last) = (BlockWriter::new(), 0, None);
    disk.told(each_row(header, &heads, &texts, &mut |stream, row| {
        let labels = &header.streams[stream].labels;
        if last.replace(stream) != Some(stream) {
            deletes.set_stream(labels);
        }
        if !deletes.hide(row) {
            block.push(labels, row);
            rows += 1;
        }
        Ok(())
    }))?;
    if block.is_empty() { Ok(None) } else { Ok(Some((block.finish()?, rows))) }
}
