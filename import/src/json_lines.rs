//! Reads VictoriaMetrics exports, which have one series per line and may be compressed with gzip.

use std::io::{BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use tricord_model::{SampleValue, SeriesBatch};
use tricord_remote_read::chunk::SampleSink;

use crate::batcher::{RequestBatcher, SourcePosition};
use crate::error::Error;

const MAX_LINE_BYTES: u64 = 256 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// The first byte of a gzip stream, which cannot start a JSON document.
const GZIP_FIRST_BYTE: u8 = 0x1f;

/// Skips `skipped_lines` lines and passes the rest to the batcher. After each line, `position` converts the
/// number of completed lines to the position at which an import would resume.
///
/// # Errors
/// If the input is unreadable, or a line is too long or rejected by `parse_line`.
pub fn read<E: std::error::Error>(
    mut input: impl BufRead,
    skipped_lines: usize,
    parse_line: fn(&[u8]) -> Result<SeriesBatch, E>,
    position: impl Fn(usize) -> SourcePosition,
    batcher: &mut RequestBatcher,
) -> Result<(), Error> {
    let is_gzip = input.fill_buf()?.first() == Some(&GZIP_FIRST_BYTE);
    let mut decompressed;
    let input: &mut dyn BufRead = if is_gzip {
        decompressed = BufReader::with_capacity(BUFFER_BYTES, MultiGzDecoder::new(input));
        &mut decompressed
    } else {
        &mut input
    };
    let (mut line, mut number) = (Vec::new(), 0);
    loop {
        number += 1;
        let locate = |error: Error| error.at(format_args!("line {number}"));
        if !read_line(input, &mut line).map_err(locate)? {
            return Ok(());
        }
        let text = line.trim_ascii();
        if number > skipped_lines && !text.is_empty() {
            let series = parse_line(text).map_err(|error| locate(Error::Corrupt(error.to_string())))?;
            push_series(&series, batcher);
            batcher.advance(position(number))?;
        }
    }
}

/// Returns `false` at the end of the input.
fn read_line(input: &mut dyn BufRead, line: &mut Vec<u8>) -> Result<bool, Error> {
    line.clear();
    let len = Read::take(input, MAX_LINE_BYTES + 1).read_until(b'\n', line)?;
    if len as u64 > MAX_LINE_BYTES {
        return Err(Error::Unsupported(format!(
            "length exceeds the limit of {} MiB; export with max_rows_per_line",
            MAX_LINE_BYTES >> 20
        )));
    }
    Ok(len > 0)
}

fn push_series(series: &SeriesBatch, batcher: &mut RequestBatcher) {
    if !batcher.begin_series(&series.labels.iter().collect::<Vec<_>>(), &[]) {
        return;
    }
    for sample in &series.samples {
        match &sample.value {
            SampleValue::Float(value) => batcher.push_float(sample.t_ms, sample.start_ms, *value),
            SampleValue::Histogram(value) => batcher.push_histogram(sample.t_ms, sample.start_ms, value),
        }
    }
}
