//! Decodes all records of a log block sequentially.

use tricord_model::LogRow;
use tricord_model::codec::Reader;

use super::{Header, Heads, Lines};
use crate::Error;
use crate::columns::metadata::{Metadata, Values};

impl<'a> Metadata<'a> {
    /// Opens the metadata of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the metadata is corrupt or belongs to another block.
    pub fn read(header: &Header, texts: &'a [u8]) -> Result<Self, Error> {
        let input = &mut Reader::new(texts);
        input.bytes()?;
        Self::open(input, header.rows())
    }
}

/// Calls `visit` for each record of a block in row order, with the index of its stream in the header.
///
/// # Errors
/// [`Error::Corrupt`] if the block is corrupt, or the error that `visit` returns.
pub fn each_row(
    header: &Header,
    heads: &Heads,
    texts: &[u8],
    take: &mut dyn FnMut(usize, &LogRow<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let (mut lines, mut metadata) = (Lines::read(header, texts)?, Metadata::read(header, texts)?);
    let (mut line, mut values, names) = (Vec::new(), Values::default(), metadata.names(|_| true));
    for (number, stream) in header.streams.iter().enumerate() {
        lines.enter(stream.rows.clone());
        metadata.enter(stream.rows.clone());
        for at in stream.rows.clone() {
            let time_ns = heads.times[at];
            line.clear();
            lines.append(at, time_ns, &mut line)?;
            metadata.load(at, &names, &mut values)?;
            take(number, &LogRow { time_ns, line: text(&line)?, metadata: &metadata.pairs(&values)? })?;
        }
    }
    Ok(())
}

/// Validates that a reconstructed line is UTF-8.
pub(crate) fn text(line: &[u8]) -> Result<&str, Error> {
    std::str::from_utf8(line).map_err(|_| Error::corrupt("a line of a block is not UTF-8"))
}
