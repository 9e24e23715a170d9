//! Round-trip and corruption tests for log chunks.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::Labels;
use crate::codec::Reader;

type MetadataPairs = Vec<(String, String)>;
/// Stream index, timestamp, line and metadata.
type TestRecord = (usize, i64, String, MetadataPairs);

const STREAMS: [&[(&str, &str)]; 3] = [&[("app", "web"), ("pod", "a")], &[("app", "web")], &[]];

fn pairs(owned: &MetadataPairs) -> Vec<(&str, &str)> {
    owned.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

fn write(records: &[TestRecord]) -> Vec<u8> {
    let mut writer = LogsWriter::new();
    for (stream, time_ns, line, metadata) in records {
        writer.push(STREAMS[*stream], &LogRow { time_ns: *time_ns, line, metadata: &pairs(metadata) });
    }
    writer.finish()
}

/// Decodes all rows, each with the labels of its stream.
fn read(bytes: &[u8]) -> Result<Vec<(Labels, TestRecord)>, crate::codec::CodecError> {
    let chunk = LogsChunk::read(Bytes::copy_from_slice(bytes))?;
    let mut rows = Vec::new();
    chunk.decompress()?.for_each(|stream, row| {
        let metadata = row.metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let record = (stream as usize, row.time_ns, row.line.to_owned(), metadata.collect());
        rows.push((chunk.streams()[stream as usize].labels.clone(), record));
    });
    assert_eq!(rows.len(), chunk.rows());
    Ok(rows)
}

fn records() -> impl Strategy<Value = Vec<TestRecord>> {
    let time = prop_oneof![Just(0), 0..9i64, any::<i64>(), (0..999i64).prop_map(|s| s * 1_000_000_000)];
    let line = prop_oneof!["[ab]{0,3}", ".{0,30}", Just("\0\u{1b}[31m\r\n".to_owned()), "x{500}"];
    let metadata = prop::collection::btree_map("[a-cü]{0,2}", "[xyö]{0,2}", 0..4)
        .prop_map(|pairs| pairs.into_iter().collect::<MetadataPairs>());
    prop::collection::vec((0..3usize, time, line, metadata), 0..40)
}

proptest! {
    #[test]
    fn records_round_trip_including_duplicates(records in records()) {
        let records = [records.clone(), records].concat();
        let labeled = |record: &TestRecord| (Labels::from_pairs(STREAMS[record.0].iter().copied()), record.clone());
        let expected: Vec<(Labels, TestRecord)> = records.iter().map(labeled).collect();
        let mut decoded = read(&write(&records)).unwrap();
        for ((_, decoded), (_, expected)) in decoded.iter_mut().zip(&expected) {
            // Streams are numbered by first use.
            decoded.0 = expected.0;
        }
        prop_assert_eq!(decoded, expected);
    }

    #[test]
    fn stream_summaries_match_rows(records in records()) {
        let chunk = LogsChunk::read(write(&records).into()).unwrap();
        let (row_keys, rows) = (chunk.row_keys().unwrap(), chunk.decompress().unwrap());
        prop_assert_eq!(&row_keys[..], rows.row_keys());
        for (number, stream) in chunk.streams().iter().enumerate() {
            let times = row_keys.iter().filter(|(row_stream, _)| *row_stream as usize == number).map(|(_, time_ns)| *time_ns);
            prop_assert_eq!(stream.rows, times.clone().count() as u64);
            prop_assert_eq!(Some((stream.min_ns, stream.max_ns)), times.clone().min().zip(times.max()));
            let mut bytes = 0;
            rows.for_each(|row_stream, row| bytes += if row_stream as usize == number { row.bytes() } else { 0 });
            prop_assert_eq!(stream.bytes, bytes);
        }
    }

    #[test]
    fn retain_keeps_matching_rows_and_stream_hashes(records in records(), seed: u64) {
        let chunk = LogsChunk::read(write(&records).into()).unwrap();
        let keep = |stream: u32, time_ns: i64| (u64::from(stream) ^ time_ns as u64 ^ seed) & 5 != 0;
        let original = read(chunk.encoded()).unwrap();
        let expected: Vec<_> = original.into_iter().filter(|(_, row)| keep(row.0 as u32, row.1)).collect();
        let Some(retained) = chunk.retain(&mut |stream, row| keep(stream, row.time_ns)).unwrap() else {
            prop_assert!(expected.is_empty());
            return Ok(());
        };
        let without_stream_index = |rows: Vec<(Labels, TestRecord)>| -> Vec<_> {
            rows.into_iter().map(|(labels, row)| (labels, row.1, row.2, row.3)).collect()
        };
        prop_assert_eq!(without_stream_index(read(&retained).unwrap()), without_stream_index(expected));
        for stream in LogsChunk::read(retained.into()).unwrap().streams() {
            let original = chunk.streams().iter().find(|original| original.labels == stream.labels).unwrap();
            prop_assert_eq!(original.hash, stream.hash);
        }
    }

    #[test]
    fn stream_hashes_are_equal_only_for_equal_records(records in records(), other in records()) {
        let hashes = |records: &[TestRecord]| {
            let chunk = LogsChunk::read(write(records).into()).unwrap();
            let mut hashes: Vec<_> = chunk.streams().iter().map(|stream| (stream.labels.clone(), stream.hash)).collect();
            hashes.sort();
            hashes
        };
        let mut reversed = records.clone();
        reversed.reverse();
        prop_assert_eq!(hashes(&records), hashes(&reversed));
        let rows_in_stream = |index: usize| [&records, &other].map(|input| {
            let mut rows: Vec<_> = input.iter().filter(|row| row.0 == index).cloned().collect();
            rows.sort();
            rows
        });
        for index in 0..STREAMS.len() {
            let [a, b] = rows_in_stream(index);
            prop_assert_eq!(a == b, hashes(&a) == hashes(&b));
        }
    }

    #[test]
    fn corruption_is_detected_or_harmless(records in records(), bit in 0..8u32) {
        let bytes = write(&records);
        let expected = read(&bytes).unwrap();
        for len in 0..bytes.len() {
            prop_assert!(read(&bytes[..len]).is_err());
        }
        for index in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[index] ^= 1 << bit;
            if let Ok(rows) = read(&flipped) {
                prop_assert_eq!(rows, expected.clone());
            }
        }
    }

    /// Corrupts the content of the frames but keeps their checksums valid.
    #[test]
    fn malformed_frame_contents_do_not_panic(records in records(), flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let bytes = write(&records);
        let frames = &mut Reader::new(&bytes[1..]);
        let mut contents: Vec<Vec<u8>> = (0..4).map(|_| frame::read(frames).unwrap()).collect();
        for (index, byte) in flips {
            let content = &mut contents[index % 4];
            if !content.is_empty() {
                let index = index / 4 % content.len();
                content[index] = byte;
            }
        }
        let mut malformed = vec![1];
        contents.iter().for_each(|content| frame::write(1, content, &mut malformed));
        let _ = read(&malformed);
        if let Ok(chunk) = LogsChunk::read(malformed.into()) {
            let _ = chunk.retain(&mut |_, row| row.time_ns % 2 == 0);
        }
    }

    #[test]
    fn random_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = read(&bytes);
        let _ = read(&[&[1], &bytes[..]].concat());
    }
}

#[test]
fn rejects_oversized_frame() {
    let mut bytes = Vec::new();
    let out = &mut crate::codec::Writer::new(&mut bytes);
    out.u64(frame::MAX_BYTES as u64 + 1);
    out.u64(0);
    out.raw(&[0; 4]);
    assert!(frame::read(&mut Reader::new(&bytes)).is_err());
}

#[test]
fn second_timestamps_and_repeated_metadata_encode_compactly() {
    let metadata = [("scope_name", "a rather long name of a library"), ("severity_text", "INFO")];
    let write = |seconds: i64| {
        let mut writer = LogsWriter::new();
        for row in 0..1000 {
            writer.push(STREAMS[0], &LogRow { time_ns: row * seconds, line: "", metadata: &metadata });
        }
        assert!(writer.bytes() < 15_000);
        writer.finish().len()
    };
    assert!(write(1_000_000_000) < 250, "{}", write(1_000_000_000));
}

#[test]
fn metadata_names_count_toward_the_chunk_size() {
    let (mut writer, name) = (LogsWriter::new(), "n".repeat(10_000));
    writer.push(STREAMS[0], &LogRow { time_ns: 1, line: "", metadata: &[(name.as_str(), "v")] });
    assert!(writer.bytes() > name.len());
}
