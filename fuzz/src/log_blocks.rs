//! Targets for the blocks in which storage keeps log lines.

use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame;
use tricord_model::{Labels, LogRow};
use tricord_storage::log_block::{BlockHeader, EncodedLogBlock, LogBlockWriter, RowTimes, for_each_row};

use crate::target::{FuzzTarget, text_seeds, with_text};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("log-lines", || text_seeds(&[LINES]), |input| with_text(input, fuzz_lines)).with_cost(4),
    FuzzTarget::new("log-block", || [1, 2, 3].map(uncompressed_lines).into(), fuzz_encoded_lines)
        .with_cost(4),
];

const LINES: &str = concat!(
    r#"{"ts":"2027-01-02T03:04:05Z","msg":"a \"b\"","u":{"id":7,"ok":true},"t":[1,{}],"x":-1.5,"y":"é","#,
    r#""z":"0a1b2c3d","a":1,"b":2,"c":3,"d":4}"#,
    "\nts=2027-01-02T03:04:05Z msg=\"two words\" id=8 ok=false a=1 b=2 c=3 d=4 e=5 f=6 g=7 h=8",
    "\n10.0.0.1 GET /items/7 200",
);

/// Enough copies of a line for its columns to get their own frames.
const FRAMED_COPIES: usize = 128;

fn encode(lines: &[&str]) -> EncodedLogBlock {
    let mut writer = LogBlockWriter::new();
    for line in lines {
        writer.push(&Labels::empty(), &LogRow { time_ns: 0, line, metadata: &[] });
    }
    writer.finish().unwrap()
}

fn decode(block: &EncodedLogBlock) -> Result<Vec<String>, tricord_storage::Error> {
    let header = BlockHeader::read(&block.header)?;
    let row_times = RowTimes::read(&header, &block.row_times)?;

    let mut lines = Vec::new();
    for_each_row(&header, &row_times, &block.texts, &mut |_, row| {
        lines.push(row.line.to_owned());
        Ok(())
    })?;
    Ok(lines)
}

/// Checks that a block returns its lines byte for byte. Each line is repeated, so that it gets a template.
fn fuzz_lines(text: &str) {
    let lines: Vec<&str> = text.split('\n').take(1000).collect();
    let lines = lines.repeat(4);

    assert_eq!(decode(&encode(&lines)).unwrap(), lines);
}

/// Returns a block whose lines have the given version, or else the newest.
fn seed_block(version: u8) -> EncodedLogBlock {
    let fixture: &[u8] = match version {
        1 => include_bytes!("../../querier/storage/fixtures/log-block-v1-mixed.bin"),
        2 => include_bytes!("../../querier/storage/fixtures/log-block-v2-mixed.bin"),
        _ => return encode(&LINES.lines().collect::<Vec<_>>().repeat(FRAMED_COPIES)),
    };

    let input = &mut Reader::new(fixture);
    let [header, filter, minute_counts, row_times, texts] = [(); 5].map(|()| input.bytes().unwrap().to_vec());
    EncodedLogBlock { header, filter, minute_counts, row_times, texts }
}

/// Returns the version of a seed block's lines, and the content of each frame with a length prefix.
fn uncompressed_lines(version: u8) -> Vec<u8> {
    let block = seed_block(version);
    let frames = &mut Reader::new(Reader::new(&block.texts).bytes().unwrap());

    let mut out = vec![frames.u8().unwrap()];
    while !frames.is_empty() {
        Writer::new(&mut out).bytes(&frame::read(frames).unwrap());
    }
    out
}

/// Replaces the lines of a seed block. The frames get valid checksums, so that their content reaches the decoder.
fn fuzz_encoded_lines(input: &[u8]) {
    let Some((version, contents)) = input.split_first() else { return };
    let contents = &mut Reader::new(contents);
    let mut lines = vec![*version];
    while let Ok(content) = contents.bytes() {
        frame::write_uncompressed(content, &mut lines);
    }

    let mut block = seed_block(*version);
    let original = std::mem::take(&mut block.texts);
    let metadata = &mut Reader::new(&original);
    metadata.bytes().unwrap();

    Writer::new(&mut block.texts).bytes(&lines);
    block.texts.extend(metadata.rest());
    let _ = decode(&block);
}
