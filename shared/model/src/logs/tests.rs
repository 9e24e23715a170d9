//! Round-trip and corruption tests for log chunks.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::Labels;
use crate::codec::Reader;

type Pairs = Vec<(String, String)>;
/// Stream index, timestamp, line and metadata.
type Record = (usize, i64, String, Pairs);

const STREAMS: [&[(&str, &str)]; 3] = [&[("app", "web"), ("pod", "a")], &[("app", "web")], &[]];

fn pairs(owned: &Pairs) -> Vec<(&str, &str)> {
    owned.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
}

fn write(records: &[Record]) -> Vec<u8> {
    let mut writer = LogsWriter::new();
    for (stream, time_ns, line, metadata) in records {
        writer.push(STREAMS[*stream], &LogRow { time_ns: *time_ns, line, metadata: &pairs(metadata) });
    }
    writer.finish()
}

/// Decodes all rows, each with the labels of its stream.
fn read(bytes: &[u8]) -> Result<Vec<(Labels, Record)>, crate::codec::CodecError> {
    let chunk = LogsChunk::read(Bytes::copy_from_slice(bytes))?;
    let mut rows = Vec::new();
    chunk.open()?.for_each(|stream, row| {
        let metadata = row.metadata.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let record = (stream as usize, row.time_ns, row.line.to_owned(), metadata.collect());
        rows.push((chunk.streams()[stream as usize].labels.clone(), record));
    });
    assert_eq!(rows.len(), chunk.rows());
    Ok(rows)
}

fn records() -> impl Strategy<Value = Vec<Record>> {
    let time = prop_oneof![Just(0), 0..9i64, any::<i64>(), (0..999i64).prop_map(|s| s * 1_000_000_000)];
    let line = prop_oneof!["[ab]{0,3}", ".{0,30}", Just("\0\u{1b}[31m\r\n".to_owned()), "x{500}"];
    let metadata = prop::collection::btree_map("[a-cü]{0,2}", "[xyö]{0,2}", 0..4)
        .prop_map(|pairs| pairs.into_iter().collect::<Pairs>());
    prop::collection::vec((0..3usize, time, line, metadata), 0..40)
}

proptest! {
    #[test]
    fn all_records_come_back_including_equal_ones(records in records()) {
        let records = [records.clone(), records].concat();
        let labeled = |record: &Record| (Labels::from_pairs(STREAMS[record.0].iter().copied()), record.clone());
        let expected: Vec<(Labels, Record)> = records.iter().map(labeled).collect();
        let mut back = read(&write(&records)).unwrap();
        for ((_, back), (_, expected)) in back.iter_mut().zip(&expected) {
            // Streams are numbered by first use.
            back.0 = expected.0;
        }
        prop_assert_eq!(back, expected);
    }

    #[test]
    fn heads_say_what_rows_have(records in records()) {
        let chunk = LogsChunk::read(write(&records).into()).unwrap();
        let (heads, rows) = (chunk.heads().unwrap(), chunk.open().unwrap());
        prop_assert_eq!(&heads[..], rows.heads());
        for (number, stream) in chunk.streams().iter().enumerate() {
            let times = heads.iter().filter(|(of, _)| *of as usize == number).map(|(_, time_ns)| *time_ns);
            prop_assert_eq!(stream.rows, times.clone().count() as u64);
            prop_assert_eq!(Some((stream.min_ns, stream.max_ns)), times.clone().min().zip(times.max()));
            let mut bytes = 0;
            rows.for_each(|of, row| bytes += if of as usize == number { row.bytes() } else { 0 });
            prop_assert_eq!(stream.bytes, bytes);
        }
    }

    #[test]
    fn what_is_retained_is_what_was_asked_for(records in records(), seed: u64) {
        let chunk = LogsChunk::read(write(&records).into()).unwrap();
        let keep = |stream: u32, time_ns: i64| (u64::from(stream) ^ time_ns as u64 ^ seed) & 5 != 0;
        let before = read(chunk.encoded()).unwrap();
        let expected: Vec<_> = before.into_iter().filter(|(_, row)| keep(row.0 as u32, row.1)).collect();
        let Some(retained) = chunk.retain(&keep).unwrap() else {
            prop_assert!(expected.is_empty());
            return Ok(());
        };
        let plain = |rows: Vec<(Labels, Record)>| -> Vec<_> {
            rows.into_iter().map(|(labels, row)| (labels, row.1, row.2, row.3)).collect()
        };
        prop_assert_eq!(plain(read(&retained).unwrap()), plain(expected));
        for stream in LogsChunk::read(retained.into()).unwrap().streams() {
            let before = chunk.streams().iter().find(|before| before.labels == stream.labels).unwrap();
            prop_assert_eq!(before.hash, stream.hash);
        }
    }

    #[test]
    fn a_repeat_has_the_same_hashes_and_nothing_else_has(records in records(), other in records()) {
        let hashes = |records: &[Record]| {
            let chunk = LogsChunk::read(write(records).into()).unwrap();
            let mut hashes: Vec<_> = chunk.streams().iter().map(|of| (of.labels.clone(), of.hash)).collect();
            hashes.sort();
            hashes
        };
        let mut repeat = records.clone();
        repeat.reverse();
        prop_assert_eq!(hashes(&records), hashes(&repeat));
        let both = |at: usize| [&records, &other].map(|of| {
            let mut of: Vec<_> = of.iter().filter(|row| row.0 == at).cloned().collect();
            of.sort();
            of
        });
        for at in 0..STREAMS.len() {
            let [a, b] = both(at);
            prop_assert_eq!(a == b, hashes(&a) == hashes(&b));
        }
    }

    #[test]
    fn damage_is_an_error_or_nothing(records in records(), bit in 0..8u32) {
        let bytes = write(&records);
        let expected = read(&bytes).unwrap();
        for cut in 0..bytes.len() {
            prop_assert!(read(&bytes[..cut]).is_err());
        }
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << bit;
            if let Ok(rows) = read(&flipped) {
                prop_assert_eq!(rows, expected.clone());
            }
        }
    }

    /// Corrupts the content of the frames but keeps their checksums valid.
    #[test]
    fn wrong_contents_never_panic(records in records(), flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let bytes = write(&records);
        let frames = &mut Reader::new(&bytes[1..]);
        let mut contents: Vec<Vec<u8>> = (0..4).map(|_| frame::read(frames).unwrap()).collect();
        for (at, byte) in flips {
            let content = &mut contents[at % 4];
            if !content.is_empty() {
                let at = at / 4 % content.len();
                content[at] = byte;
            }
        }
        let mut wrong = vec![1];
        contents.iter().for_each(|content| frame::write(1, content, &mut wrong));
        let _ = read(&wrong);
        if let Ok(chunk) = LogsChunk::read(wrong.into()) {
            let _ = chunk.retain(&|_, time_ns| time_ns % 2 == 0);
        }
    }

    #[test]
    fn garbage_is_an_error_and_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = read(&bytes);
        let _ = read(&[&[1], &bytes[..]].concat());
    }
}

#[test]
fn a_frame_that_claims_too_much_is_refused() {
    let mut bytes = Vec::new();
    let out = &mut crate::codec::Writer::new(&mut bytes);
    out.u64(frame::MAX_BYTES as u64 + 1);
    out.u64(0);
    out.raw(&[0; 4]);
    assert!(frame::read(&mut Reader::new(&bytes)).is_err());
}

#[test]
fn times_in_seconds_and_repeated_metadata_take_next_to_nothing() {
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
