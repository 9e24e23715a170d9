//! Integrity check for the log blocks of a generation.

use super::entry::ms;
use crate::Error;
use crate::events::{Filter, Minutes, each_row};
use crate::recovery::check::StoredTenant;
use crate::window::keys::{self, Section};

/// Decodes and validates all of a tenant's log blocks, and returns the number of records.
pub(super) fn blocks(of: &StoredTenant<'_>) -> Result<u64, Error> {
    let (disk, mut count) = (of.disk(), 0);
    for place in 0..of.listed.windows {
        let start_ms = of.window_ms.saturating_add(of.window_len_ms.saturating_mul(i64::from(place)));
        let range = start_ms..start_ms.saturating_add(of.window_len_ms);
        for (number, header) in disk.log_headers(of.listed.is_merged.then_some(place))? {
            let heads = disk.log_heads(&header, number)?;
            if heads.times.iter().any(|time_ns| !range.contains(&ms(*time_ns))) {
                return Err(Error::corrupt("a log record is at an impossible time"));
            }
            let texts = disk.block(keys::DATA, Section::LogTexts, number)?;
            each_row(&header, &heads, &texts, &mut |_, _| Ok(()))?;
            Filter::read(&disk.block(keys::INDEX, Section::LogFilters, number)?)?;
            let minutes = disk.log_minutes_of(number)?;
            if !minutes.is_empty() && Minutes::read(&header, &minutes)?.records() != header.rows() as u64 {
                return Err(Error::corrupt("a block of logs counts other records than it has"));
            }
            count += header.rows() as u64;
        }
    }
    Ok(count)
}
