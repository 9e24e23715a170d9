//! Reads an uploaded Parquet file as the text cells of a tag table.
//!
//! A small file can expand to any size through compression, run lengths and dictionaries. The reader therefore
//! checks the dimensions in the footer first, then the size of each page before it is decompressed, and
//! finally the size of the cells while it decodes them.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::reader::{ChunkReader, Length, SerializedPageReader};
use tricord_correlation::tags::{MAX_UPLOAD_BYTES, UploadCells, check_dimensions};
use tricord_engine::Error;

/// Maximum total size of the decompressed pages, and separately of the cells' text.
const MAX_EXPANDED_BYTES: u64 = MAX_UPLOAD_BYTES as u64;
const MAX_FOOTER_BYTES: u32 = 1 << 20;
/// Maximum number of values in a page, which is more than a table has rows.
const MAX_PAGE_VALUES: u32 = 1 << 20;
/// Maximum width of a fixed-size binary column, in which even NULL takes the full width.
const MAX_FIXED_WIDTH: i32 = 64;
const MAX_BATCH_ROWS: u64 = 1024;
/// Memory size of a cell without its text, as a string and in the table that is built from it.
const CELL_BYTES: u64 = 128;
/// The prefix of the columns in which pandas stores an unnamed index.
const PANDAS_INDEX_PREFIX: &str = "__index_level_";
/// The Thrift compact encoding of "the next field, which is an `i32`".
const THRIFT_NEXT_I32: u8 = 0x15;

/// A Parquet file whose columns and number of rows fit a tag table.
pub struct ParquetUpload {
    file: Bytes,
    metadata: ArrowReaderMetadata,
    rows: usize,
}

impl ParquetUpload {
    /// Reads the footer of a file.
    ///
    /// # Errors
    /// [`Error::BadData`] if the file is invalid, has a nested column, or has too many rows or columns.
    pub fn open(file: Bytes) -> Result<Self, Error> {
        let footer_bytes = match file.last_chunk::<8>() {
            Some(&[a, b, c, d, b'P', b'A', b'R', b'1']) => u32::from_le_bytes([a, b, c, d]),
            _ => return Err(invalid_file("it has no footer, so it is probably truncated")),
        };
        if footer_bytes > MAX_FOOTER_BYTES {
            return Err(invalid_file(format!("its footer exceeds the limit of {MAX_FOOTER_BYTES} bytes")));
        }
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let metadata = catch_corruption(|| ArrowReaderMetadata::load(&file, options).map_err(invalid_file))?;
        let mut header = Vec::new();
        for field in metadata.schema().fields().iter() {
            let is_wide =
                matches!(field.data_type(), DataType::FixedSizeBinary(width) if *width > MAX_FIXED_WIDTH);
            if is_wide || field.data_type().is_nested() {
                let name = field.name();
                return Err(Error::BadData(format!(
                    "column {name:?} must hold text, numbers, booleans or times"
                )));
            }
            header.push(field.name().clone());
        }
        let rows = usize::try_from(metadata.metadata().file_metadata().num_rows()).map_err(invalid_file)?;
        check_dimensions(rows, &header)?;
        Ok(Self { file, metadata, rows })
    }

    /// Returns the memory to reserve for reading the file and building a table from it.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        // The pages, one decoded batch and the cells are in memory at the same time.
        3 * MAX_EXPANDED_BYTES + CELL_BYTES * (self.rows * self.metadata.schema().fields().len()) as u64
    }

    /// Returns the column names and all values as text. NULL becomes an empty cell.
    ///
    /// # Errors
    /// [`Error::BadData`] if the file is corrupt or expands beyond the limit.
    pub fn read(self) -> Result<UploadCells, Error> {
        catch_corruption(|| self.read_cells(self.check_pages()?))
    }

    /// Decompresses one page at a time, and returns the total size of the pages.
    fn check_pages(&self) -> Result<u64, Error> {
        let file = Arc::new(MeteredFile { file: self.file.clone(), page_bytes: AtomicU64::new(0) });
        for column in self.metadata.metadata().row_groups().iter().flat_map(|group| group.columns()) {
            if !matches!(
                column.compression(),
                Compression::UNCOMPRESSED | Compression::SNAPPY | Compression::ZSTD(_)
            ) {
                return Err(invalid_file("its compression is not supported; use snappy, zstd or none"));
            }
            for page in
                SerializedPageReader::new(Arc::clone(&file), column, self.rows, None).map_err(invalid_file)?
            {
                check_expansion(file.page_bytes.load(Ordering::Relaxed))?;
                if page.map_err(invalid_file)?.num_values() > MAX_PAGE_VALUES {
                    return Err(invalid_file("a page has too many values"));
                }
            }
        }
        Ok(file.page_bytes.load(Ordering::Relaxed))
    }

    fn read_cells(&self, page_bytes: u64) -> Result<UploadCells, Error> {
        let fields = self.metadata.schema().fields();
        let indices: Vec<usize> = (0..fields.len())
            .filter(|index| !fields[*index].name().starts_with(PANDAS_INDEX_PREFIX))
            .collect();
        // No row is larger than all pages together, which bounds the size of a batch.
        let batch_rows = (MAX_EXPANDED_BYTES / page_bytes.max(1)).clamp(1, MAX_BATCH_ROWS);
        let reader =
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.clone(), self.metadata.clone());
        let (mut rows, mut text_bytes) = (Vec::<Vec<String>>::new(), 0);
        for batch in reader.with_batch_size(batch_rows as usize).build().map_err(invalid_file)? {
            let (batch, first_row) = (batch.map_err(invalid_file)?, rows.len());
            if first_row + batch.num_rows() > self.rows {
                return Err(invalid_file("it has more rows than its footer declares"));
            }
            rows.resize_with(first_row + batch.num_rows(), || Vec::with_capacity(indices.len()));
            for index in &indices {
                let column: &dyn Array = batch.column(*index).as_ref();
                let formatter =
                    ArrayFormatter::try_new(column, &FormatOptions::new()).map_err(invalid_file)?;
                for (row, cells) in rows[first_row..].iter_mut().enumerate() {
                    let cell = match column.as_binary_opt::<i32>() {
                        // Some writers do not mark their strings as text.
                        Some(bytes) if column.is_valid(row) => {
                            String::from_utf8(bytes.value(row).to_vec()).map_err(invalid_file)?
                        }
                        _ => formatter.value(row).try_to_string().map_err(invalid_file)?,
                    };
                    text_bytes += cell.len() as u64;
                    check_expansion(text_bytes)?;
                    cells.push(cell);
                }
            }
        }
        Ok(UploadCells { header: indices.iter().map(|index| fields[*index].name().clone()).collect(), rows })
    }
}

/// A file that adds up the decompressed sizes in the page headers, and fails on a page beyond the limit.
/// The `parquet` crate allocates the size in a header without exposing it or comparing it with the footer.
struct MeteredFile {
    file: Bytes,
    page_bytes: AtomicU64,
}

impl Length for MeteredFile {
    fn len(&self) -> u64 {
        self.file.len() as u64
    }
}

impl ChunkReader for MeteredFile {
    type T = <Bytes as ChunkReader>::T;

    /// The page reader calls this method at the start of each page header.
    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        let size = self.file.get(start as usize..).and_then(decompressed_page_bytes);
        let size = size.ok_or_else(|| ParquetError::General("invalid page header".to_owned()))?;
        match self.page_bytes.fetch_add(size, Ordering::Relaxed) + size {
            ..=MAX_EXPANDED_BYTES => self.file.get_read(start),
            _ => Err(ParquetError::General("the pages are too large".to_owned())),
        }
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.file.get_bytes(start, length)
    }
}

/// Returns the second field of a page header, a zigzag varint that follows the page type.
fn decompressed_page_bytes(header: &[u8]) -> Option<u64> {
    let [THRIFT_NEXT_I32, 0..=0x7f, THRIFT_NEXT_I32, varint @ ..] = header else { return None };
    let last = varint.iter().take(5).position(|byte| *byte < 0x80)?;
    Some(varint[..=last].iter().rev().fold(0_u64, |value, byte| (value << 7) | u64::from(byte & 0x7f)) >> 1)
}

fn check_expansion(bytes: u64) -> Result<(), Error> {
    if bytes > MAX_EXPANDED_BYTES {
        return Err(Error::BadData(format!(
            "the decompressed Parquet file exceeds the limit of {MAX_EXPANDED_BYTES} bytes; remove rows or columns"
        )));
    }
    Ok(())
}

/// Runs a decoder. The `parquet` crate panics on some corrupt files.
fn catch_corruption<T>(decode: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(decode)).unwrap_or_else(|_| Err(invalid_file("it is corrupt")))
}

fn invalid_file(reason: impl Display) -> Error {
    Error::BadData(format!("cannot read the Parquet file: {reason}"))
}
