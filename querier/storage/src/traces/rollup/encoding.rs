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

use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame::{self, Frame};

use super::{Alike, Detail, Group, Rollup};
use crate::Error;

const VERSION: u8 = 2;
const IN_ONE_FRAME: u8 = 1;
/// Compression level for roll-ups, which are written once and read often.
const LEVEL: i32 = 3;

/// A frame ends at the next service boundary after this many cells, so that a query for one service decodes
/// little else.
const CELLS_PER_FRAME: usize = 1 << 10;
/// A smaller frame is compressed in one piece, because separate entropy tables for its sections would not pay
/// off.
const MIN_CUT: usize = 4 << 10;

/// Encodes a roll-up for storage.
pub(super) fn encode(rollup: &Rollup) -> Vec<u8> {
    let mut groups: Vec<&Group> = rollup.groups.iter().collect();
    groups.sort_unstable_by(|a, b| (&a.of, a.power).cmp(&(&b.of, b.power)));
    let mut encoded = vec![VERSION];
    let out = &mut Writer::new(&mut encoded);
    out.u64(rollup.cell_s);
    out.u8(u8::from(rollup.has_names));
    let (mut services, mut cells, mut first, mut end) = (Vec::new(), 0, 0, 0);
    for of_service in groups.chunk_by(|a, b| a.of.service == b.of.service) {
        services.push(&of_service[0].of.service);
        cells += of_service.iter().map(|group| group.cells.len()).sum::<usize>();
        end += of_service.len();
        if cells >= CELLS_PER_FRAME || end == groups.len() {
            let out = &mut Writer::new(&mut encoded);
            out.u64(services.len() as u64);
            services.drain(..).for_each(|service| out.str(service));
            write(rollup, &groups[first..end], &mut encoded);
            (cells, first) = (0, end);
        }
    }
    encoded
}

fn write(rollup: &Rollup, groups: &[&Group], to: &mut Vec<u8>) {
    let first_s = groups.iter().filter_map(|group| group.cells.first()).map(|(end_s, _)| *end_s).min();
    let first_s = first_s.unwrap_or(0);
    let mut texts: BTreeMap<&str, u64> = BTreeMap::new();
    groups.iter().for_each(|group| {
        texts.insert(&group.of.service, 0);
        texts.insert(&group.of.name, 0);
    });
    texts.values_mut().zip(0..).for_each(|(place, at)| *place = at);
    let (mut heads, mut distances, mut spans) = (Vec::new(), Vec::new(), Vec::new());
    let out = &mut Writer::new(&mut heads);
    out.u64(rollup.cell_s);
    out.u8(u8::from(rollup.has_names));
    out.u64(first_s);
    out.u64(texts.len() as u64);
    texts.keys().for_each(|text| out.str(text));
    out.u64(groups.len() as u64);
    for group in groups {
        let Alike { service, name, kind, status, is_root } = &group.of;
        for text in [service, name] {
            out.u64(texts.get(&**text).copied().unwrap_or(0));
        }
        out.u64(*kind);
        out.u64(*status);
        out.u8(u8::from(*is_root));
        out.u8(group.power);
        out.u64(group.cells.len() as u64);
        let mut before_s = first_s;
        for (end_s, count) in &group.cells {
            Writer::new(&mut distances).u64((end_s - before_s) / rollup.cell_s);
            Writer::new(&mut spans).u64(count - 1);
            before_s = *end_s;
        }
    }
    let mut cuts = vec![heads.len(), heads.len() + distances.len()];
    heads.extend_from_slice(&distances);
    heads.extend_from_slice(&spans);
    if heads.len() < MIN_CUT {
        cuts.clear();
    }
    frame::write_cut(LEVEL, &heads, &cuts, to);
}

fn corrupt() -> Error {
    Error::corrupt("a roll-up of spans is malformed")
}

/// Returns the version and a reader positioned after it.
fn open(stored: &[u8]) -> Result<(u8, Reader<'_>), Error> {
    let mut input = Reader::new(stored);
    match input.u8()? {
        version @ (VERSION | IN_ONE_FRAME) => Ok((version, input)),
        _ => Err(Error::corrupt("a roll-up of spans has an unknown version: it may be of a newer build")),
    }
}

/// Reads the cell length and whether the roll-up has span names.
fn detail(input: &mut Reader<'_>) -> Result<(u64, bool), Error> {
    let cell_s = input.u64()?;
    match input.u8()? {
        names @ (0 | 1) => Ok((cell_s, names == 1)),
        _ => Err(corrupt()),
    }
}

/// Returns whether a stored roll-up has enough detail for `resolution`.
pub(super) fn tells(stored: &[u8], asked: &Detail) -> Result<bool, Error> {
    let (version, mut input) = open(stored)?;
    let content;
    if version == IN_ONE_FRAME {
        content = frame::read(&mut input)?;
        input = Reader::new(&content);
    }
    Ok(asked.is_told_by(detail(&mut input)?))
}

/// Decodes a stored roll-up. If `service` is set, skips other services, except in version 1.
///
/// # Errors
/// [`Error::Corrupt`] if the roll-up is corrupt.
pub(super) fn decode(stored: &[u8], service: Option<&str>) -> Result<Rollup, Error> {
    let (version, mut input) = open(stored)?;
    if version == IN_ONE_FRAME {
        let rollup = read(&frame::read(&mut input)?)?;
        return if input.is_empty() { Ok(rollup) } else { Err(corrupt()) };
    }
    let (cell_s, has_names) = detail(&mut input)?;
    let mut groups = Vec::new();
    while !input.is_empty() {
        let services: Vec<&str> = (0..input.count(1)?).map(|_| input.str()).collect::<Result<_, _>>()?;
        if service.is_some_and(|service| !services.contains(&service)) {
            Frame::skip(&mut input)?;
            continue;
        }
        let own = read(&frame::read(&mut input)?)?;
        let mut found: Vec<&str> = own.groups.iter().map(|group| &*group.of.service).collect();
        found.dedup();
        if (own.cell_s, own.has_names) != (cell_s, has_names) || found != services {
            return Err(corrupt());
        }
        let is_asked = |group: &Group| service.is_none_or(|service| service == group.of.service);
        groups.extend(own.groups.into_iter().filter(is_asked));
    }
    Ok(Rollup { cell_s, has_names, groups })
}

fn read(content: &[u8]) -> Result<Rollup, Error> {
    let input = &mut Reader::new(content);
    let ((cell_s, has_names), first_s) = (detail(input)?, input.u64()?);
    let texts: Vec<&str> = (0..input.count(1)?).map(|_| input.str()).collect::<Result<_, _>>()?;
    let text = |place: u64| -> Result<Cow<'static, str>, Error> {
        let text = usize::try_from(place).ok().and_then(|place| texts.get(place)).ok_or_else(corrupt)?;
        Ok(Cow::Owned((*text).to_owned()))
    };
    let (mut groups, mut room) = (Vec::new(), content.len() / 2);
    for _ in 0..input.count(7)? {
        let (service, name) = (text(input.u64()?)?, text(input.u64()?)?);
        let (kind, status, is_root) = (input.u64()?, input.u64()?, input.u8()? != 0);
        let (power, cells) = (input.u8()?, input.count(2)?);
        // Each cell takes at least two bytes, which limits the allocation for a corrupt count.
        room = room.checked_sub(cells).ok_or_else(corrupt)?;
        let of = Alike { service, name, kind, status, is_root };
        groups.push(Group { of, power, cells: vec![(0, 0); cells] });
    }
    for group in &mut groups {
        let mut before_s = first_s;
        for (end_s, _) in &mut group.cells {
            let distance_s = input.u64()?.checked_mul(cell_s).ok_or_else(corrupt)?;
            before_s = before_s.checked_add(distance_s).ok_or_else(corrupt)?;
            *end_s = before_s;
        }
    }
    for (_, spans) in groups.iter_mut().flat_map(|group| &mut group.cells) {
        *spans = input.u64()?.checked_add(1).ok_or_else(corrupt)?;
    }
    if input.is_empty() { Ok(Rollup { cell_s, has_names, groups }) } else { Err(corrupt()) }
}
