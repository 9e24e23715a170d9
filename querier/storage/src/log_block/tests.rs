//! Tests that log blocks round-trip, that corrupt blocks cause no panic, and that filters have no false
//! negatives.

/// Returns a block from `fixtures/`, in a version that is no longer written.
macro_rules! read_fixture {
    ($name:literal) => {
        split_parts(include_bytes!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/fixtures/log-block-",
            $name,
            ".bin"
        )))
    };
}

mod fields;
mod versions;

use proptest::prelude::*;
use tricord_logql::ast::Expr;
use tricord_logql::pipeline::{Pipeline, RequiredLabels};
use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame;
use tricord_model::{Labels, LogRow};

use super::*;
use crate::Error;

type OwnedPairs = Vec<(String, String)>;
/// A record's stream index, timestamp, line and metadata.
type TestRecord = (usize, i64, String, OwnedPairs);

fn streams() -> [Labels; 3] {
    let web = ("app", "web");
    [vec![web, ("pod", "a")], vec![web, (LEVEL_LABEL, "info")], vec![]].map(Labels::from_pairs)
}

/// Parses a fixture, which has the five parts of a block with length prefixes.
fn split_parts(fixture: &[u8]) -> EncodedLogBlock {
    let input = &mut Reader::new(fixture);
    let [header, filter, minute_counts, row_times, texts] = [(); 5].map(|()| input.bytes().unwrap().to_vec());
    EncodedLogBlock { header, filter, minute_counts, row_times, texts }
}

fn write_block(records: &[TestRecord]) -> EncodedLogBlock {
    let (mut writer, streams) = (LogBlockWriter::new(), streams());
    for (stream, time_ns, line, metadata) in records {
        let metadata: Vec<_> = metadata.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        writer.push(&streams[*stream], &LogRow { time_ns: *time_ns, line, metadata: &metadata });
    }
    assert_eq!(writer.is_empty(), records.is_empty());
    writer.finish().unwrap()
}

fn read_block(block: &EncodedLogBlock) -> Result<Vec<TestRecord>, Error> {
    let header = BlockHeader::read(&block.header)?;
    let row_times = RowTimes::read(&header, &block.row_times)?;
    LineLengths::read(&header, &block.row_times)?;
    if !block.minute_counts.is_empty() {
        MinuteCounts::read(&header, &block.minute_counts)?;
    }
    let (streams, mut records) = (streams(), Vec::new());
    for_each_row(&header, &row_times, &block.texts, &mut |stream, row| {
        let stream_index = streams.iter().position(|labels| *labels == header.streams[stream].labels);
        let pairs = row.metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        records.push((stream_index.unwrap_or(9), row.time_ns, row.line.to_owned(), pairs.collect()));
        Ok(())
    })?;
    Ok(records)
}

/// Returns the records in block order: by first appearance of their stream, then by timestamp.
fn sorted(records: &[TestRecord]) -> Vec<TestRecord> {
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
    let structured = (0..8usize, prop::collection::vec(id, 4)).prop_map(|(kind, ids)| match kind {
        0 => format!("took {}ms for user {} ", ids[0], ids[1]),
        1 => format!("{{\"id\":\"{}\",\"n\":{},\"user\":\"{}\"}}", ids[0], ids[1], ids[2]),
        2 => format!("level=info id={} at=2024-05-0{}T10:00:0{}Z", ids[0], ids[1], ids[2]),
        3 => format!("{} {} cannot find {}", ids[0], ids[1].to_uppercase(), ids[2]),
        4 => ids.concat(),
        5 => format!("a={} b=\"{} ſ\" c={} d=1 e=2 f=é g=4 h=5 i=6 j=7 k=8 l=9", ids[0], ids[1], ids[2]),
        _ => {
            let varying =
                format!(r#""a":"{}","b":{{"c":"x {}","d":[1]}},"e":"\t{}""#, ids[0], ids[1], ids[2]);
            format!(r#"{{{varying},"f":1,"g":2,"h":3,"i":4,"j":5,"k":6,"l":7,"m":8}}"#)
        }
    });
    prop_oneof![4 => structured, 1 => ".{0,30}", 1 => "[\0\u{1}\u{1b}1a ]{0,9}", 1 => "[ſKkS1]{0,20}", 1 => "x{300}"]
}

fn records() -> impl Strategy<Value = Vec<TestRecord>> {
    let time = prop_oneof![Just(0), 0..9i64, any::<i64>(), (0..999i64).prop_map(|s| s * 1_000_000_000)];
    let name = prop_oneof!["[a-c]{0,2}", Just(LEVEL_LABEL.to_owned())];
    let metadata = prop::collection::btree_map(name, prop_oneof!["[a-bö]{0,2}", line()], 0..4);
    let metadata = metadata.prop_map(|pairs| pairs.into_iter().collect::<OwnedPairs>());
    prop::collection::vec((0..3usize, time, line(), metadata), 0..40)
}

proptest! {
    #[test]
    fn records_round_trip_sorted(records in records()) {
        prop_assert_eq!(read_block(&write_block(&records)).unwrap(), sorted(&records));
    }

    #[test]
    fn header_summarizes_rows(records in records()) {
        let block = write_block(&records);
        let header = BlockHeader::read(&block.header).unwrap();
        prop_assert_eq!(header.row_count(), records.len());
        prop_assert_eq!(header.time_range(), records.iter().map(|row| row.1).min().zip(records.iter().map(|row| row.1).max()));
        let streams = streams();
        for stream in &header.streams {
            let stream_records: Vec<_> = sorted(&records).into_iter().filter(|row| streams[row.0] == stream.labels).collect();
            prop_assert_eq!((stream.min_ns, stream.max_ns), (stream_records[0].1, stream_records[stream_records.len() - 1].1));
            let pairs = |pairs: &OwnedPairs| pairs.iter().filter(|(name, _)| name != LEVEL_LABEL).map(|(name, value)| name.len() + value.len()).sum::<usize>();
            prop_assert_eq!(stream.bytes, stream_records.iter().map(|row| (row.2.len() + pairs(&row.3)) as u64).sum::<u64>());
            let level = |row: &TestRecord| {
                let from_metadata = row.3.iter().find(|(name, _)| name == LEVEL_LABEL).map(|(_, value)| value.clone());
                stream.labels.get(LEVEL_LABEL).map(str::to_owned).or(from_metadata)
            };
            for (level_number, count) in &stream.level_counts {
                let name = header.level_name(*level_number).map(str::to_owned);
                prop_assert_eq!(stream_records.iter().filter(|row| level(row) == name).count() as u64, *count);
            }
        }
    }

    #[test]
    fn bloom_filter_has_no_false_negatives(records in records(), from in any::<prop::sample::Index>(), len in 0..40usize) {
        let block = write_block(&records);
        let filter = BloomFilter::read(&block.filter).unwrap();
        let texts = records.iter().flat_map(|row| row.3.iter().map(|(_, value)| value).chain([&row.2]));
        for text in texts {
            let chars: Vec<char> = text.chars().collect();
            let from = if chars.is_empty() { 0 } else { from.index(chars.len()) };
            let part: String = chars.iter().skip(from).take(len).collect();
            prop_assert!(filter.may_contain(&FilterProbe::new(&part, false)), "{part:?} of {text:?}");
            let other_case: String = part.chars().map(|char| match char {
                'k' | 'K' => '\u{212a}',
                's' | 'S' => '\u{17f}',
                '\u{212a}' => 'K',
                '\u{17f}' => 'S',
                'a'..='z' => char.to_ascii_uppercase(),
                _ => char.to_lowercase().next().filter(|_| char.to_lowercase().count() == 1).unwrap_or(char),
            }).collect();
            prop_assert!(filter.may_contain(&FilterProbe::new(&other_case, true)), "{other_case:?} of {text:?}");
        }
    }

    #[test]
    fn template_match_agrees_with_line_match(records in records(), record_index in any::<prop::sample::Index>(), from in any::<prop::sample::Index>(), len in 1..20usize) {
        let block = write_block(&records);
        let header = BlockHeader::read(&block.header).unwrap();
        let row_times = RowTimes::read(&header, &block.row_times).unwrap();
        let lengths = LineLengths::read(&header, &block.row_times).unwrap();
        let line: Vec<char> = if records.is_empty() { vec!['x'] } else { records[record_index.index(records.len())].2.chars().collect() };
        let from = if line.is_empty() { 0 } else { from.index(line.len()) };
        let part: String = line.iter().skip(from).take(len).collect();
        for filters in filters_for(&part) {
            let (mut lines, mut matcher) = open_matcher(&header, &block, &filters);
            for rows in header.streams.iter().map(|stream| stream.rows.clone()) {
                lines.seek(rows.clone());
                for index in rows {
                    let mut line = Vec::new();
                    lines.append_line(index, row_times.times[index], &mut line).unwrap();
                    let is_match = filters.matches(line_as_str(&line).unwrap());
                    let predicted = matcher.match_row(&mut lines, index, row_times.times[index]).unwrap();
                    prop_assert!(predicted == MatchResult::Maybe || (predicted == MatchResult::Yes) == is_match, "{part:?} {predicted:?} {line:?}");
                    prop_assert_eq!(lengths.get(index), line.len());
                }
            }
        }
    }

    #[test]
    fn corruption_is_detected_or_harmless(records in records(), bit in 0..8u32) {
        let block = write_block(&records);
        let expected = read_block(&block).unwrap();
        let parts: [fn(&mut EncodedLogBlock) -> &mut Vec<u8>; 4] =
            [|block| &mut block.header, |block| &mut block.row_times, |block| &mut block.texts, |block| &mut block.filter];
        for (number, part) in parts.into_iter().enumerate() {
            let original = part(&mut block.clone()).clone();
            for index in 0..original.len() {
                let mut truncated = block.clone();
                part(&mut truncated).truncate(index);
                let is_error = if number == 3 { BloomFilter::read(&truncated.filter).is_err() } else { read_block(&truncated).is_err() };
                prop_assert!(is_error);
                let mut flipped = block.clone();
                part(&mut flipped)[index] ^= 1 << bit;
                if number == 3 {
                    prop_assert!(BloomFilter::read(&flipped.filter).is_err());
                } else if let Ok(records) = read_block(&flipped) {
                    prop_assert_eq!(&records, &expected);
                }
            }
        }
    }

    #[test]
    fn arbitrary_input_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), records in records()) {
        let block = write_block(&records);
        let header = BlockHeader::read(&block.header).unwrap();
        let row_times = RowTimes::read(&header, &block.row_times).unwrap();
        for bytes in [bytes.clone(), [&[1], &bytes[..]].concat()] {
            let _ = (BlockHeader::read(&bytes).is_ok(), RowTimes::read(&header, &bytes).is_ok(), BloomFilter::read(&bytes).is_ok());
            let _ = for_each_row(&header, &row_times, &bytes, &mut |_, _| Ok(()));
        }
    }

    /// The frames have valid checksums, so the corrupt content reaches the decoders.
    #[test]
    fn corrupt_frame_content_does_not_panic(records in records(), flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let mut block = write_block(&records);
        block.header = corrupt_frames(&block.header, 1, &flips);
        let _ = read_block(&block);
        let mut block = write_block(&records);
        block.row_times = corrupt_frames(&block.row_times, 1, &flips);
        let _ = read_block(&block);
        let mut block = write_block(&records);
        if !block.minute_counts.is_empty() {
            block.minute_counts = corrupt_frames(&block.minute_counts, 1, &flips);
            let _ = read_block(&block);
        }
        let block = write_block(&records);
        let texts = &mut Reader::new(&block.texts);
        let (lines, metadata) = (texts.bytes().unwrap(), texts.rest());
        for (lines, metadata) in [(corrupt_frames(lines, 1, &flips), metadata.to_vec()), (lines.to_vec(), corrupt_frames(metadata, 1, &flips))] {
            let mut block = block.clone();
            block.texts.clear();
            Writer::new(&mut block.texts).bytes(&lines);
            block.texts.extend(metadata);
            let _ = read_block(&block);
        }
    }
}

#[test]
fn counts_records_by_minute_and_level() {
    let level = |n: i64| vec![("level".to_owned(), ["info", "error"][n as usize % 2].to_owned())];
    let records: Vec<TestRecord> =
        (0..600).map(|n| (n as usize % 2, n * 400_000_000, n.to_string(), level(n / 2))).collect();
    let block = write_block(&records);
    let header = BlockHeader::read(&block.header).unwrap();
    let minutes = MinuteCounts::read(&header, &block.minute_counts).unwrap();
    let (mut found, mut expected) = (std::collections::BTreeMap::new(), std::collections::BTreeMap::new());
    for (stream, counts) in (0..header.streams.len()).map(|stream| (stream, minutes.for_stream(stream))) {
        for count in counts {
            *found.entry((stream, count.end_ns, minutes.levels[count.level].clone())).or_default() +=
                count.records;
        }
    }
    for (stream, time_ns, _, level) in &records {
        let end_ns = (time_ns + MINUTE_NS - 1) / MINUTE_NS * MINUTE_NS;
        *expected.entry((*stream, end_ns, level.clone())).or_insert(0u64) += 1;
    }
    assert_eq!(found, expected);
    // Counts are omitted if there would be one per row.
    let spread: Vec<TestRecord> = (0..9).map(|n| (0, n * MINUTE_NS, String::new(), Vec::new())).collect();
    assert!(write_block(&spread).minute_counts.is_empty());
}

#[test]
fn filter_has_ngrams_that_span_tokens_and_repeated_segments() {
    let line = |n: usize| match n % 2 {
        0 => format!("2025-11-24 10:00:00.5.{n}000000 from 10.{n}.200.3{n} größe{n}ößer \\u00{n} done"),
        _ => "at first.second.Third(Fourth.java:1234567) ".repeat(50) + &format!("cause{n}reason] é"),
    };
    let records: Vec<TestRecord> = (0..40).map(|n| (0, n as i64, line(n), Vec::new())).collect();
    let block = write_block(&records);
    let filter = BloomFilter::read(&block.filter).unwrap();
    for (_, _, line, _) in &records {
        assert!(filter.may_contain(&FilterProbe::new(line, false)), "{line}");
    }
    assert!(!filter.may_contain(&FilterProbe::new("unreachable", false)));
}

/// Returns a positive, a negative and a case-insensitive line filter for `text`.
fn filters_for(text: &str) -> Vec<LineFilters> {
    let quoted = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let stages = [format!("|= \"{quoted}\""), format!("!= \"{quoted}\""), format!("|~ \"(?i){quoted}\"")];
    let filters = |stage: &String| {
        let Ok(Expr::Log(log)) = tricord_logql::parse(&format!("{{a=\"b\"}} {stage}")) else { return None };
        let mut pipeline = Pipeline::new(&log, None, &RequiredLabels::All, 0).ok()?;
        Some(LineFilters::new(pipeline.take_line_filters()))
    };
    stages.iter().filter_map(filters).collect()
}

fn open_matcher<'a>(
    header: &BlockHeader,
    block: &'a EncodedLogBlock,
    filters: &'a LineFilters,
) -> (LineReader<'a>, BlockMatcher<'a>) {
    let mut lines = LineReader::read(header, &block.texts).unwrap();
    let templates = lines.templates_of(0..header.row_count());
    let matcher = BlockMatcher::new(filters, &mut lines, &templates).unwrap();
    (lines, matcher)
}

#[test]
fn templates_decide_line_filters() {
    let line = |n: usize| match n % 2 {
        0 => format!("user u{n} has no route to 10.0.0.{n}"),
        _ => format!("user u{n} timed out after {n}ms"),
    };
    let records: Vec<TestRecord> = (0..100).map(|n| (0, n as i64, line(n), Vec::new())).collect();
    let block = write_block(&records);
    let header = BlockHeader::read(&block.header).unwrap();
    let match_rows = |text: &str| {
        let filters = filters_for(text).remove(0);
        let (mut lines, mut matcher) = open_matcher(&header, &block, &filters);
        lines.seek(0..records.len());
        [0, 1].map(|index| matcher.match_row(&mut lines, index, index as i64).unwrap())
    };
    assert_eq!(match_rows("timed out"), [MatchResult::No, MatchResult::Yes]);
    assert_eq!(match_rows("route to 10.0"), [MatchResult::Maybe, MatchResult::No]);
    assert_eq!(match_rows("after 7"), [MatchResult::No, MatchResult::Maybe]);
    assert_eq!(match_rows("u1"), [MatchResult::No, MatchResult::Yes], "a single token decides the match");
    assert_eq!(match_rows("u0 has"), [MatchResult::Maybe, MatchResult::No]);
    assert_eq!(match_rows("u7 has"), [MatchResult::No, MatchResult::No], "a missing word rules out the line");
    assert_eq!(match_rows("nowhere"), [MatchResult::No, MatchResult::No]);
}

#[test]
fn finds_literal_in_dissimilar_lines() {
    let line = |n: usize| format!("{} \"{n}\" {}", "x".repeat(n), "-".repeat(n % 7));
    let records: Vec<TestRecord> = (0..200).map(|n| (0, n as i64, line(n), Vec::new())).collect();
    let block = write_block(&records);
    let header = BlockHeader::read(&block.header).unwrap();
    let filters = filters_for("x \"1").remove(0);
    let (mut lines, mut matcher) = open_matcher(&header, &block, &filters);
    lines.seek(0..records.len());
    let found = (0..records.len())
        .filter(|index| matcher.match_row(&mut lines, *index, 0).unwrap() != MatchResult::No);
    let expected = records.iter().filter(|record| record.2.contains("x \"1"));
    assert_eq!(found.count(), expected.count());
}

/// Overwrites bytes in the frames that follow the first `header_len` bytes, and encodes the frames again with
/// valid checksums.
fn corrupt_frames(part: &[u8], header_len: usize, flips: &[(usize, u8)]) -> Vec<u8> {
    let (mut out, input) = (part[..header_len].to_vec(), &mut Reader::new(&part[header_len..]));
    let mut frames = Vec::new();
    while !input.is_empty() {
        frames.push(frame::read(input).unwrap());
    }
    for (index, byte) in flips {
        let count = frames.len();
        let frame = &mut frames[index % count];
        if !frame.is_empty() {
            let index = index / count % frame.len();
            frame[index] = *byte;
        }
    }
    frames.iter().for_each(|content| frame::write(1, content, &mut out));
    out
}
