//! The on-disk encoding of roll-ups.
//!
//! A roll-up starts with the version `2`, the cell length in seconds, and a byte that indicates whether it
//! has span names. Each batch of services then has a list of service names (count, strings) and a frame with:
//!
//! 1. the cell length and the names byte again, the end of the earliest cell, and a string table (count,
//!    strings);
//! 2. the group count, and for each group: service and name (string table indexes), kind, status, root flag
//!    (one byte), duration bucket (one byte) and cell count;
//! 3. for each group, the deltas between its cells in units of the cell length, starting from the earliest
//!    cell;
//! 4. for each group, the span count of each cell minus one.
//!
//! Version `1` has a single frame with all services directly after the version byte.

use std::borrow::Cow;
use std::collections::BTreeMap;

use tricord_model::codec::{Reader, Writer, non_dangling};
use tricord_model::logs::frame::{self, EncodedFrame};

use super::{RollupGroup, RollupKey, RollupResolution, SpanRollup};
use crate::Error;

const VERSION: u8 = 2;
const SINGLE_FRAME_VERSION: u8 = 1;
/// Compression level for roll-ups, which are written once and read often.
const ZSTD_LEVEL: i32 = 3;

/// A frame ends at the next service boundary after this many cells, so that a query for one service decodes
/// little else.
const CELLS_PER_FRAME: usize = 1 << 10;
/// A smaller frame is compressed in one piece, because separate entropy tables for its sections would not pay
/// off.
const MIN_SPLIT_BYTES: usize = 4 << 10;

/// Encodes a roll-up for storage.
pub(super) fn encode(rollup: &SpanRollup) -> Vec<u8> {
    let mut groups: Vec<&RollupGroup> = rollup.groups.iter().collect();
    groups.sort_unstable_by(|a, b| sort_key(a).cmp(&sort_key(b)));

    let mut encoded = vec![VERSION];
    let out = &mut Writer::new(&mut encoded);
    out.u64(rollup.cell_s);
    out.u8(u8::from(rollup.has_names));

    let mut services = Vec::new();
    let mut cells = 0;
    let mut first = 0;
    let mut end = 0;
    for service_groups in groups.chunk_by(|a, b| a.key.service == b.key.service) {
        services.push(&service_groups[0].key.service);
        cells += service_groups.iter().map(|group| group.cells.len()).sum::<usize>();
        end += service_groups.len();
        if cells >= CELLS_PER_FRAME || end == groups.len() {
            let out = &mut Writer::new(&mut encoded);
            out.u64(services.len() as u64);
            services.drain(..).for_each(|service| out.str(service));
            write_frame(rollup, &groups[first..end], &mut encoded);
            (cells, first) = (0, end);
        }
    }
    encoded
}

fn sort_key(group: &RollupGroup) -> (&str, &str, u64, u64, bool, u8) {
    let RollupKey { service, name, kind, status, is_root } = &group.key;
    (non_dangling(service), non_dangling(name), *kind, *status, *is_root, group.duration_log2)
}

fn write_frame(rollup: &SpanRollup, groups: &[&RollupGroup], output: &mut Vec<u8>) {
    let first_s = groups.iter().filter_map(|group| group.cells.first()).map(|(end_s, _)| *end_s).min();
    let first_s = first_s.unwrap_or(0);

    let mut strings: BTreeMap<&str, u64> = BTreeMap::new();
    groups.iter().for_each(|group| {
        strings.insert(non_dangling(&group.key.service), 0);
        strings.insert(non_dangling(&group.key.name), 0);
    });
    strings.values_mut().zip(0..).for_each(|(index, position)| *index = position);

    let mut content = Vec::new();
    let mut cell_deltas = Vec::new();
    let mut span_counts = Vec::new();
    let out = &mut Writer::new(&mut content);
    out.u64(rollup.cell_s);
    out.u8(u8::from(rollup.has_names));
    out.u64(first_s);
    out.u64(strings.len() as u64);
    strings.keys().for_each(|string| out.str(string));

    out.u64(groups.len() as u64);
    for group in groups {
        let RollupKey { service, name, kind, status, is_root } = &group.key;
        for string in [service, name] {
            out.u64(strings.get(non_dangling(string)).copied().unwrap_or(0));
        }
        out.u64(*kind);
        out.u64(*status);
        out.u8(u8::from(*is_root));
        out.u8(group.duration_log2);

        out.u64(group.cells.len() as u64);
        let mut previous_s = first_s;
        for (end_s, count) in &group.cells {
            Writer::new(&mut cell_deltas).u64((end_s - previous_s) / rollup.cell_s);
            Writer::new(&mut span_counts).u64(count - 1);
            previous_s = *end_s;
        }
    }

    let mut split_offsets = vec![content.len(), content.len() + cell_deltas.len()];
    content.extend_from_slice(&cell_deltas);
    content.extend_from_slice(&span_counts);
    if content.len() < MIN_SPLIT_BYTES {
        split_offsets.clear();
    }
    frame::write_sections(ZSTD_LEVEL, &content, &split_offsets, output);
}

fn malformed_rollup() -> Error {
    Error::corrupt("malformed span roll-up")
}

/// Returns the version and a reader positioned after it.
fn read_version(stored: &[u8]) -> Result<(u8, Reader<'_>), Error> {
    let mut input = Reader::new(stored);
    match input.u8()? {
        version @ (VERSION | SINGLE_FRAME_VERSION) => Ok((version, input)),
        _ => Err(Error::corrupt(
            "span roll-up has an unknown version; it may have been written by a newer release",
        )),
    }
}

/// Reads the cell length and whether the roll-up has span names.
fn read_resolution(input: &mut Reader<'_>) -> Result<(u64, bool), Error> {
    let cell_s = input.u64()?;
    match input.u8()? {
        names @ (0 | 1) => Ok((cell_s, names == 1)),
        _ => Err(malformed_rollup()),
    }
}

/// Returns whether a stored roll-up has enough detail for `resolution`.
pub(super) fn satisfies(stored: &[u8], resolution: &RollupResolution) -> Result<bool, Error> {
    let (version, mut input) = read_version(stored)?;
    let content;
    if version == SINGLE_FRAME_VERSION {
        content = frame::read(&mut input)?;
        input = Reader::new(&content);
    }
    Ok(resolution.is_satisfied_by(read_resolution(&mut input)?))
}

/// Decodes a stored roll-up. If `service` is set, skips other services, except in version 1.
///
/// # Errors
/// [`Error::Corrupt`] if the roll-up is corrupt.
pub(super) fn decode(stored: &[u8], service: Option<&str>) -> Result<SpanRollup, Error> {
    let (version, mut input) = read_version(stored)?;
    if version == SINGLE_FRAME_VERSION {
        let rollup = decode_frame(&frame::read(&mut input)?)?;
        return if input.is_empty() { Ok(rollup) } else { Err(malformed_rollup()) };
    }

    let (cell_s, has_names) = read_resolution(&mut input)?;
    let mut groups = Vec::new();
    while !input.is_empty() {
        let services: Vec<&str> = (0..input.count(1)?).map(|_| input.str()).collect::<Result<_, _>>()?;
        if service.is_some_and(|service| !services.contains(&service)) {
            EncodedFrame::skip(&mut input)?;
            continue;
        }

        let frame_rollup = decode_frame(&frame::read(&mut input)?)?;
        let mut found: Vec<&str> = frame_rollup.groups.iter().map(|group| &*group.key.service).collect();
        found.dedup();
        if (frame_rollup.cell_s, frame_rollup.has_names) != (cell_s, has_names) || found != services {
            return Err(malformed_rollup());
        }

        let is_selected = |group: &RollupGroup| service.is_none_or(|service| service == group.key.service);
        groups.extend(frame_rollup.groups.into_iter().filter(is_selected));
    }
    Ok(SpanRollup { cell_s, has_names, groups })
}

fn decode_frame(content: &[u8]) -> Result<SpanRollup, Error> {
    let input = &mut Reader::new(content);
    let (cell_s, has_names) = read_resolution(input)?;
    let first_s = input.u64()?;
    let strings: Vec<&str> = (0..input.count(1)?).map(|_| input.str()).collect::<Result<_, _>>()?;
    let string = |index: u64| -> Result<Cow<'static, str>, Error> {
        let string =
            usize::try_from(index).ok().and_then(|index| strings.get(index)).ok_or_else(malformed_rollup)?;
        Ok(Cow::Owned((*string).to_owned()))
    };

    let mut groups = Vec::new();
    let mut cell_budget = content.len() / 2;
    for _ in 0..input.count(7)? {
        let service = string(input.u64()?)?;
        let name = string(input.u64()?)?;
        let kind = input.u64()?;
        let status = input.u64()?;
        let is_root = input.u8()? != 0;
        let duration_log2 = input.u8()?;
        let cells = input.count(2)?;
        // Each cell takes at least two bytes, which limits the allocation for a corrupt count.
        cell_budget = cell_budget.checked_sub(cells).ok_or_else(malformed_rollup)?;
        let key = RollupKey { service, name, kind, status, is_root };
        groups.push(RollupGroup { key, duration_log2, cells: vec![(0, 0); cells] });
    }

    for group in &mut groups {
        let mut previous_s = first_s;
        for (end_s, _) in &mut group.cells {
            let delta_s = input.u64()?.checked_mul(cell_s).ok_or_else(malformed_rollup)?;
            previous_s = previous_s.checked_add(delta_s).ok_or_else(malformed_rollup)?;
            *end_s = previous_s;
        }
    }
    for (_, spans) in groups.iter_mut().flat_map(|group| &mut group.cells) {
        *spans = input.u64()?.checked_add(1).ok_or_else(malformed_rollup)?;
    }

    if input.is_empty() { Ok(SpanRollup { cell_s, has_names, groups }) } else { Err(malformed_rollup()) }
}
