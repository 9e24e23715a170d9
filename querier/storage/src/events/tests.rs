//! Tests that log blocks round-trip, that corrupt blocks cause no panic, and that filters have no false
//! negatives.

use proptest::prelude::*;
use tricord_logql::ast::Expr;
use tricord_logql::pipeline::{Needs, Pipeline};
use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame;
use tricord_model::{Labels, LogRow};

use super::*;
use crate::Error;

type Pairs = Vec<(String, String)>;
/// A record's stream index, timestamp, line and metadata.
type Record = (usize, i64, String, Pairs);

fn streams() -> [Labels; 3] {
    let web = ("app", "web");
    [vec![web, ("pod", "a")], vec![web, (LEVEL_NAME, "info")], vec![]].map(Labels::from_pairs)
}

fn write(records: &[Record]) -> Block {
    let (mut writer, streams) = (BlockWriter::new(), streams());
    for (stream, time_ns, line, metadata) in records {
        let metadata: Vec<_> = metadata.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        writer.push(&streams[*stream], &LogRow { time_ns: *time_ns, line, metadata: &metadata });
    }
    assert_eq!(writer.is_empty(), records.is_empty());
    writer.finish().unwrap()
}

fn read(block: &Block) -> Result<Vec<Record>, Error> {
    let header = Header::read(&block.header)?;
    let heads = Heads::read(&header, &block.heads)?;
    Lengths::read(&header, &block.heads)?;
    if !block.minutes.is_empty() {
        Minutes::read(&header, &block.minutes)?;
    }
    let (streams, mut records) = (streams(), Vec::new());
    each_row(&header, &heads, &block.texts, &mut |stream, row| {
        let number = streams.iter().position(|labels| *labels == header.streams[stream].labels);
        let pairs = row.metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        records.push((number.unwrap_or(9), row.time_ns, row.line.to_owned(), pairs.collect()));
        Ok(())
    })?;
    Ok(records)
}

/// Returns the records in block order: by first appearance of their stream, then by timestamp.
fn sorted(records: &[Record]) -> Vec<Record> {
    let mut order = Vec::new();
    records.iter().for_each(|record| {
        if !order.contains(&record.0) {
            order.push(record.0);
        }
    });
    let mut records = records.to_vec();
    records.sort_by_key(|record| (order.iter().position(|stream| *stream == record.0), record.1));
    records
}

fn line() -> impl Strategy<Value = String> {
    let uuid = "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}";
    let time = "(0000|1970|2025|9999)-0[1-3]-[0-3][0-9][T ][0-2]0:00:0[0-9](\\.[0-9]{3}|\\.[0-9]{0,9})?(Z|\\+01:00)?";
    let id = prop_oneof![
        uuid,
        time,
        "[0-9a-f]{8}",
        "[0-9A-F]{7}",
        "[0-9]{1,20}",
        "0[0-9]{3}",
        "[a-z]{1,9}",
        "[0-9]{1,3}\\.[0-9]{1,3}"
    ];
    let words = (0..5usize, prop::collection::vec(id, 4)).prop_map(|(kind, ids)| match kind {
        0 => format!("took {}ms for user {} ", ids[0], ids[1]),
        1 => format!("{{\"id\":\"{}\",\"n\":{},\"user\":\"{}\"}}", ids[0], ids[1], ids[2]),
        2 => format!("level=info id={} at=2024-05-0{}T10:00:0{}Z", ids[0], ids[1], ids[2]),
        3 => format!("{} {} cannot find {}", ids[0], ids[1].to_uppercase(), ids[2]),
        _ => ids.concat(),
    });
    prop_oneof![4 => words, 1 => ".{0,30}", 1 => "[\0\u{1}\u{1b}1a ]{0,9}", 1 => "[ſKkS1]{0,20}", 1 => "x{300}"]
}

fn records() -> impl Strategy<Value = Vec<Record>> {
    let time = prop_oneof![Just(0), 0..9i64, any::<i64>(), (0..999i64).prop_map(|s| s * 1_000_000_000)];
    let name = prop_oneof!["[a-c]{0,2}", Just(LEVEL_NAME.to_owned())];
    let metadata = prop::collection::btree_map(name, prop_oneof!["[a-bö]{0,2}", line()], 0..4);
    let metadata = metadata.prop_map(|pairs| pairs.into_iter().collect::<Pairs>());
    prop::collection::vec((0..3usize, time, line(), metadata), 0..40)
}

proptest! {
    #[test]
    fn any_records_come_back_sorted(records in records()) {
        prop_assert_eq!(read(&write(&records)).unwrap(), sorted(&records));
    }

    #[test]
    fn the_header_says_what_rows_have(records in records()) {
        let block = write(&records);
        let header = Header::read(&block.header).unwrap();
        prop_assert_eq!(header.rows(), records.len());
        prop_assert_eq!(header.times(), records.iter().map(|row| row.1).min().zip(records.iter().map(|row| row.1).max()));
        let streams = streams();
        for stream in &header.streams {
            let of: Vec<_> = sorted(&records).into_iter().filter(|row| streams[row.0] == stream.labels).collect();
            prop_assert_eq!((stream.min_ns, stream.max_ns), (of[0].1, of[of.len() - 1].1));
            let pairs = |pairs: &Pairs| pairs.iter().filter(|(name, _)| name != LEVEL_NAME).map(|(name, value)| name.len() + value.len()).sum::<usize>();
            prop_assert_eq!(stream.bytes, of.iter().map(|row| (row.2.len() + pairs(&row.3)) as u64).sum::<u64>());
            let level = |row: &Record| {
                let own = row.3.iter().find(|(name, _)| name == LEVEL_NAME).map(|(_, value)| value.clone());
                stream.labels.get(LEVEL_NAME).map(str::to_owned).or(own)
            };
            for (level_number, count) in &stream.levels {
                let name = header.level(*level_number).map(str::to_owned);
                prop_assert_eq!(of.iter().filter(|row| level(row) == name).count() as u64, *count);
            }
        }
    }

    #[test]
    fn what_is_there_is_never_denied(records in records(), from in any::<prop::sample::Index>(), len in 0..40usize) {
        let block = write(&records);
        let filter = Filter::read(&block.filter).unwrap();
        let texts = records.iter().flat_map(|row| row.3.iter().map(|(_, value)| value).chain([&row.2]));
        for text in texts {
            let chars: Vec<char> = text.chars().collect();
            let from = if chars.is_empty() { 0 } else { from.index(chars.len()) };
            let part: String = chars.iter().skip(from).take(len).collect();
            prop_assert!(filter.may_have(&Needle::new(&part, false)), "{part:?} of {text:?}");
            let other: String = part.chars().map(|char| match char {
                'k' | 'K' => '\u{212a}',
                's' | 'S' => '\u{17f}',
                '\u{212a}' => 'K',
                '\u{17f}' => 'S',
                'a'..='z' => char.to_ascii_uppercase(),
                _ => char.to_lowercase().next().filter(|_| char.to_lowercase().count() == 1).unwrap_or(char),
            }).collect();
            prop_assert!(filter.may_have(&Needle::new(&other, true)), "{other:?} of {text:?}");
        }
    }

    #[test]
    fn what_is_told_of_lines_is_true(records in records(), of in any::<prop::sample::Index>(), from in any::<prop::sample::Index>(), len in 1..20usize) {
        let block = write(&records);
        let header = Header::read(&block.header).unwrap();
        let heads = Heads::read(&header, &block.heads).unwrap();
        let lengths = Lengths::read(&header, &block.heads).unwrap();
        let line: Vec<char> = if records.is_empty() { vec!['x'] } else { records[of.index(records.len())].2.chars().collect() };
        let from = if line.is_empty() { 0 } else { from.index(line.len()) };
        let part: String = line.iter().skip(from).take(len).collect();
        for search in searches(&part) {
            let (mut lines, mut searcher) = (Lines::read(&header, &block.texts).unwrap(), Searcher::new(&search));
            for rows in header.streams.iter().map(|stream| stream.rows.clone()) {
                lines.enter(rows.clone());
                for at in rows {
                    let mut line = Vec::new();
                    lines.append(at, heads.times[at], &mut line).unwrap();
                    let passes = search.passes(text(&line).unwrap());
                    let told = searcher.passes(&mut lines, at, heads.times[at]).unwrap();
                    prop_assert!(told == Passes::Perhaps || (told == Passes::Yes) == passes, "{part:?} {told:?} {line:?}");
                    prop_assert_eq!(lengths.get(at), line.len());
                }
            }
        }
    }

    #[test]
    fn damage_is_an_error_or_nothing(records in records(), bit in 0..8u32) {
        let block = write(&records);
        let expected = read(&block).unwrap();
        let parts: [fn(&mut Block) -> &mut Vec<u8>; 4] =
            [|of| &mut of.header, |of| &mut of.heads, |of| &mut of.texts, |of| &mut of.filter];
        for (number, part) in parts.into_iter().enumerate() {
            let whole = part(&mut block.clone()).clone();
            for at in 0..whole.len() {
                let mut cut = block.clone();
                part(&mut cut).truncate(at);
                let is_error = if number == 3 { Filter::read(&cut.filter).is_err() } else { read(&cut).is_err() };
                prop_assert!(is_error);
                let mut flipped = block.clone();
                part(&mut flipped)[at] ^= 1 << bit;
                if number == 3 {
                    prop_assert!(Filter::read(&flipped.filter).is_err());
                } else if let Ok(records) = read(&flipped) {
                    prop_assert_eq!(&records, &expected);
                }
            }
        }
    }

    #[test]
    fn garbage_is_an_error_and_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), records in records()) {
        let block = write(&records);
        let header = Header::read(&block.header).unwrap();
        let heads = Heads::read(&header, &block.heads).unwrap();
        for bytes in [bytes.clone(), [&[1], &bytes[..]].concat()] {
            let _ = (Header::read(&bytes).is_ok(), Heads::read(&header, &bytes).is_ok(), Filter::read(&bytes).is_ok());
            let _ = each_row(&header, &heads, &bytes, &mut |_, _| Ok(()));
        }
    }

    /// The frames have valid checksums, so the corrupt content reaches the decoders.
    #[test]
    fn wrong_contents_never_panic(records in records(), flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let mut block = write(&records);
        block.header = wrong(&block.header, 1, &flips);
        let _ = read(&block);
        let mut block = write(&records);
        block.heads = wrong(&block.heads, 1, &flips);
        let _ = read(&block);
        let mut block = write(&records);
        if !block.minutes.is_empty() {
            block.minutes = wrong(&block.minutes, 1, &flips);
            let _ = read(&block);
        }
        let block = write(&records);
        let texts = &mut Reader::new(&block.texts);
        let (lines, metadata) = (texts.bytes().unwrap(), texts.rest());
        for (lines, metadata) in [(wrong(lines, 1, &flips), metadata.to_vec()), (lines.to_vec(), wrong(metadata, 1, &flips))] {
            let mut block = block.clone();
            block.texts.clear();
            Writer::new(&mut block.texts).bytes(&lines);
            block.texts.extend(metadata);
            let _ = read(&block);
        }
    }
}

#[test]
fn records_are_counted_by_minute_and_level() {
    let level = |n: i64| vec![("level".to_owned(), ["info", "error"][n as usize % 2].to_owned())];
    let records: Vec<Record> =
        (0..600).map(|n| (n as usize % 2, n * 400_000_000, n.to_string(), level(n / 2))).collect();
    let block = write(&records);
    let header = Header::read(&block.header).unwrap();
    let minutes = Minutes::read(&header, &block.minutes).unwrap();
    let (mut found, mut expected) = (std::collections::BTreeMap::new(), std::collections::BTreeMap::new());
    for (stream, counts) in (0..header.streams.len()).map(|stream| (stream, minutes.of(stream))) {
        for of in counts {
            *found.entry((stream, of.end_ns, minutes.levels[of.level].clone())).or_default() += of.records;
        }
    }
    for (stream, time_ns, _, level) in &records {
        let end_ns = (time_ns + MINUTE_NS - 1) / MINUTE_NS * MINUTE_NS;
        *expected.entry((*stream, end_ns, level.clone())).or_insert(0u64) += 1;
    }
    assert_eq!(found, expected);
    // Counts are omitted if there would be one per row.
    let spread: Vec<Record> = (0..9).map(|n| (0, n * MINUTE_NS, String::new(), Vec::new())).collect();
    assert!(write(&spread).minutes.is_empty());
}

/// Returns a positive, a negative and a case-insensitive line filter for `text`.
fn searches(text: &str) -> Vec<Search> {
    let quoted = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let tests = [format!("|= \"{quoted}\""), format!("!= \"{quoted}\""), format!("|~ \"(?i){quoted}\"")];
    let search = |test: &String| {
        let Ok(Expr::Log(log)) = tricord_logql::parse(&format!("{{a=\"b\"}} {test}")) else { return None };
        let mut pipeline = Pipeline::new(&log, None, &Needs::All, 0).ok()?;
        Some(Search::new(pipeline.take_line_tests()))
    };
    tests.iter().filter_map(search).collect()
}

#[test]
fn lines_without_a_text_are_known_by_their_template() {
    let line = |n: usize| match n % 2 {
        0 => format!("user u{n} has no route to 10.0.0.{n}"),
        _ => format!("user u{n} timed out after {n}ms"),
    };
    let records: Vec<Record> = (0..100).map(|n| (0, n as i64, line(n), Vec::new())).collect();
    let block = write(&records);
    let header = Header::read(&block.header).unwrap();
    let told = |text: &str| {
        let search = searches(text).remove(0);
        let (mut lines, mut searcher) = (Lines::read(&header, &block.texts).unwrap(), Searcher::new(&search));
        lines.enter(0..records.len());
        [0, 1].map(|at| searcher.passes(&mut lines, at, at as i64).unwrap())
    };
    assert_eq!(told("timed out"), [Passes::No, Passes::Yes]);
    assert_eq!(told("route to 10.0"), [Passes::Perhaps, Passes::No]);
    assert_eq!(told("after 7"), [Passes::No, Passes::Perhaps]);
    assert_eq!(told("u1"), [Passes::No, Passes::Yes], "told by the word alone");
    assert_eq!(told("u7 has"), [Passes::Perhaps, Passes::No]);
    assert_eq!(told("nowhere"), [Passes::No, Passes::No]);
}

#[test]
fn a_text_is_found_in_lines_that_have_nothing_in_common() {
    let line = |n: usize| format!("{} \"{n}\" {}", "x".repeat(n), "-".repeat(n % 7));
    let records: Vec<Record> = (0..200).map(|n| (0, n as i64, line(n), Vec::new())).collect();
    let block = write(&records);
    let header = Header::read(&block.header).unwrap();
    let search = searches("x \"1").remove(0);
    let (mut lines, mut searcher) = (Lines::read(&header, &block.texts).unwrap(), Searcher::new(&search));
    lines.enter(0..records.len());
    let found = (0..records.len()).filter(|at| searcher.passes(&mut lines, *at, 0).unwrap() != Passes::No);
    let has = records.iter().filter(|record| record.2.contains("x \"1"));
    assert_eq!(found.count(), has.count());
}

/// Overwrites bytes in the frames that follow the first `header_len` bytes, and encodes the frames again with
/// valid checksums.
fn wrong(part: &[u8], plain: usize, flips: &[(usize, u8)]) -> Vec<u8> {
    let (mut out, input) = (part[..plain].to_vec(), &mut Reader::new(&part[plain..]));
    let mut frames = Vec::new();
    while !input.is_empty() {
        frames.push(frame::read(input).unwrap());
    }
    for (at, byte) in flips {
        let count = frames.len();
        let frame = &mut frames[at % count];
        if !frame.is_empty() {
            let at = at / count % frame.len();
            frame[at] = *byte;
        }
    }
    frames.iter().for_each(|content| frame::write(1, content, &mut out));
    out
}
