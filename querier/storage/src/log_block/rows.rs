//! Decodes all records of a log block sequentially.

use tricord_model::LogRow;
use tricord_model::codec::Reader;

use super::{BlockHeader, LineReader, RowTimes};
use crate::Error;
use crate::event_columns::metadata::{MetadataBuffer, MetadataReader};

impl<'a> MetadataReader<'a> {
    /// Opens the metadata of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the metadata is corrupt or belongs to another block.
    pub fn read(header: &BlockHeader, texts: &'a [u8]) -> Result<Self, Error> {
        let input = &mut Reader::new(texts);
        input.bytes()?;
        Self::open(input, header.row_count())
    }
}

/// Calls `visit` for each record of a block in row order, with the index of its stream in the header.
///
/// # Errors
/// [`Error::Corrupt`] if the block is corrupt, or the error that `visit` returns.
pub fn for_each_row(
    header: &BlockHeader,
    row_times: &RowTimes,
    texts: &[u8],
    visit: &mut dyn FnMut(usize, &LogRow<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut lines = LineReader::read(header, texts)?;
    let mut metadata = MetadataReader::read(header, texts)?;
    let mut line = Vec::new();
    let mut values = MetadataBuffer::default();
    let names = metadata.select_names(|_| true);

    for (stream_index, stream) in header.streams.iter().enumerate() {
        lines.seek(stream.rows.clone());
        metadata.seek(stream.rows.clone());
        for row in stream.rows.clone() {
            let time_ns = row_times.times[row];
            line.clear();
            lines.append_line(row, time_ns, &mut line)?;
            metadata.load(row, &names, &mut values)?;
            visit(
                stream_index,
                &LogRow { time_ns, line: line_as_str(&line)?, metadata: &metadata.pairs(&values)? },
            )?;
        }
    }
    Ok(())
}

/// Validates that a reconstructed line is UTF-8.
pub(crate) fn line_as_str(line: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(line).map_err(|_| Error::corrupt("log line is not valid UTF-8"))
}
