//! Reads the log blocks of one generation.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::Deletion;

use super::deletes::has_of;
use crate::Error;
use crate::events::{Header, Heads, Minutes};
use crate::window::cache::{AllMinutes, Headers, Kind};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};

impl GenerationReader<'_> {
    /// Returns the number and header of each block. For a compacted generation, `window_index` restricts the
    /// result to one source window.
    pub(super) fn log_headers(&self, place: Option<u16>) -> Result<Headers, Error> {
        let (from, to) = self.block_range(Section::LogHeaders, place);
        let mut headers = Vec::new();
        self.scan(keys::INDEX, &from, &to, &mut |key, header| {
            self.bytes.fetch_add(header.len() as u64, Ordering::Relaxed);
            headers.push((keys::block_number(key)?, Arc::new(Header::read(header)?)));
            Ok(true)
        })?;
        Ok(headers)
    }

    /// Returns the per-minute counts for each of `headers`, with `None` for blocks that have no counts.
    fn log_minutes(&self, place: Option<u16>, headers: &Headers) -> Result<AllMinutes, Error> {
        let (from, to) = self.block_range(Section::LogMinutes, place);
        let (mut all, mut blocks) = (vec![None; headers.len()], headers.iter().zip(0..).peekable());
        self.scan(keys::DATA, &from, &to, &mut |key, minutes| {
            let number = keys::block_number(key)?;
            while blocks.next_if(|((other, _), _)| *other < number).is_some() {}
            if let Some(((_, header), at)) = blocks.next_if(|((other, _), _)| *other == number) {
                self.bytes.fetch_add(minutes.len() as u64, Ordering::Relaxed);
                all[at] = Some(Arc::new(Minutes::read(header, minutes)?));
            }
            Ok(true)
        })?;
        Ok(all)
    }

    /// Returns a block's encoded per-minute counts, or an empty vector if it has none.
    pub(super) fn log_minutes_of(&self, number: u32) -> Result<Vec<u8>, Error> {
        let found = self.get(keys::DATA, &keys::block(self.prefix(), Section::LogMinutes, number))?;
        Ok(found.map(|found| found.to_vec()).unwrap_or_default())
    }

    /// Like [`Self::log_minute_counts`], but uses the read cache.
    pub(super) fn known_log_minutes(
        &self,
        place: Option<u16>,
        headers: &Headers,
    ) -> Result<Arc<AllMinutes>, Error> {
        let mut key = self.key(Kind::LogMinutes);
        key.number(place.map_or(u64::MAX, u64::from));
        self.cache.minutes(key.finish(), || self.log_minutes(place, headers))
    }

    /// Like [`Self::log_headers`], but uses the read cache.
    pub(super) fn known_log_headers(&self, place: Option<u16>) -> Result<Arc<Headers>, Error> {
        let mut key = self.key(Kind::LogHeaders);
        key.number(place.map_or(u64::MAX, u64::from));
        self.cache.headers(key.finish(), || self.log_headers(place))
    }

    /// Returns whether any block has a stream that matches the selectors and time range of a deletion.
    pub(crate) fn has_logs_of(&self, deletion: &Deletion) -> Result<bool, Error> {
        let headers = self.log_headers(None)?;
        Ok(headers.iter().any(|(_, header)| has_of(&header.streams, deletion)))
    }

    /// Returns the timestamps of a block's rows.
    pub(super) fn log_heads(&self, header: &Header, number: u32) -> Result<Heads, Error> {
        self.told(Heads::read(header, &self.block(keys::DATA, Section::LogHeads, number)?))
    }
}
