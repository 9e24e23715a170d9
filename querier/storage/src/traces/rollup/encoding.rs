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
use std::ops::Range;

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

/// Decodes a stored roll-up. If `resolution` is set, omits the services and duration buckets that it does not
/// need.
///
/// # Errors
/// [`Error::Corrupt`] if the roll-up is corrupt.
pub(super) fn decode(stored: &[u8], resolution: Option<&RollupResolution>) -> Result<SpanRollup, Error> {
    let (version, mut input) = read_version(stored)?;
    if version == SINGLE_FRAME_VERSION {
        let content = frame::read(&mut input)?;
        let decoded = RollupFrame::decode(&content)?;
        let mut rollup =
            SpanRollup { cell_s: decoded.cell_s, has_names: decoded.has_names, groups: Vec::new() };
        decoded.append_groups(resolution, &mut rollup.groups);
        return if input.is_empty() { Ok(rollup) } else { Err(malformed_rollup()) };
    }

    let service = resolution.and_then(|resolution| resolution.service.as_deref());
    let (cell_s, has_names) = read_resolution(&mut input)?;
    let mut groups = Vec::new();
    while !input.is_empty() {
        let services: Vec<&str> = (0..input.count(1)?).map(|_| input.str()).collect::<Result<_, _>>()?;
        if service.is_some_and(|service| !services.contains(&service)) {
            EncodedFrame::skip(&mut input)?;
            continue;
        }

        let content = frame::read(&mut input)?;
        let decoded = RollupFrame::decode(&content)?;
        if (decoded.cell_s, decoded.has_names) != (cell_s, has_names) || decoded.services() != services {
            return Err(malformed_rollup());
        }
        decoded.append_groups(resolution, &mut groups);
    }
    Ok(SpanRollup { cell_s, has_names, groups })
}

/// A parsed frame. A sparse roll-up has nearly as many groups as cells, so its groups have no allocations.
struct RollupFrame<'a> {
    cell_s: u64,
    has_names: bool,
    strings: Vec<&'a str>,
    groups: Vec<FrameGroup>,
    /// The cells of all groups, in order.
    cells: Vec<(u64, u64)>,
}

struct FrameGroup {
    key: FrameKey,
    duration_log2: u8,
    cells: Range<usize>,
}

/// A [`RollupKey`] with indexes into the frame's strings.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FrameKey {
    service: usize,
    name: usize,
    kind: u64,
    status: u64,
    is_root: bool,
}

impl<'a> RollupFrame<'a> {
    fn decode(content: &'a [u8]) -> Result<Self, Error> {
        let input = &mut Reader::new(content);
        let (cell_s, has_names) = read_resolution(input)?;
        let first_s = input.u64()?;
        let strings: Vec<&str> = (0..input.count(1)?).map(|_| input.str()).collect::<Result<_, _>>()?;

        let group_count = input.count(7)?;
        let mut groups = Vec::with_capacity(group_count);
        let mut cell_count = 0usize;
        for _ in 0..group_count {
            let key = FrameKey {
                service: input.u32()? as usize,
                name: input.u32()? as usize,
                kind: input.u64()?,
                status: input.u64()?,
                is_root: input.u8()? != 0,
            };
            let duration_log2 = input.u8()?;
            let first_cell = cell_count;
            cell_count += input.count(2)?;

            // Each cell takes at least two bytes, which limits the allocation for a corrupt count.
            if key.service.max(key.name) >= strings.len() || cell_count > content.len() / 2 {
                return Err(malformed_rollup());
            }
            groups.push(FrameGroup { key, duration_log2, cells: first_cell..cell_count });
        }

        let mut cells: Vec<(u64, u64)> = vec![(0, 0); cell_count];
        for group in &groups {
            let mut previous_s = first_s;
            for (end_s, _) in &mut cells[group.cells.clone()] {
                let delta_s = input.u64()?.checked_mul(cell_s).ok_or_else(malformed_rollup)?;
                previous_s = previous_s.checked_add(delta_s).ok_or_else(malformed_rollup)?;
                *end_s = previous_s;
            }
        }
        for (_, spans) in &mut cells {
            *spans = input.u64()?.checked_add(1).ok_or_else(malformed_rollup)?;
        }

        if input.is_empty() {
            Ok(Self { cell_s, has_names, strings, groups, cells })
        } else {
            Err(malformed_rollup())
        }
    }

    fn services(&self) -> Vec<&'a str> {
        let runs = self.groups.chunk_by(|a, b| a.key.service == b.key.service);
        runs.map(|run| self.strings[run[0].key.service]).collect()
    }

    /// Appends the groups that `resolution` needs, or all groups if it is `None`.
    fn append_groups(&self, resolution: Option<&RollupResolution>, out: &mut Vec<RollupGroup>) {
        let wanted_service = resolution.and_then(|resolution| resolution.service.as_deref());
        let needs_durations = resolution.is_none_or(|resolution| resolution.needs_durations);

        for run in self.groups.chunk_by(|a, b| !needs_durations && a.key == b.key) {
            let FrameKey { service, name, kind, status, is_root } = run[0].key;
            if wanted_service.is_some_and(|wanted| wanted != self.strings[service]) {
                continue;
            }

            let service = Cow::Owned(self.strings[service].to_owned());
            let name = Cow::Owned(self.strings[name].to_owned());
            out.push(RollupGroup {
                key: RollupKey { service, name, kind, status, is_root },
                duration_log2: if needs_durations { run[0].duration_log2 } else { 0 },
                cells: self.cells[run[0].cells.start..run[run.len() - 1].cells.end].to_vec(),
            });
        }
    }
}
