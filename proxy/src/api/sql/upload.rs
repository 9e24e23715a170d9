//! Decodes an uploaded Parquet file within the memory budget of queries.

use bytes::Bytes;
use tricord_correlation::tags::UploadCells;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_runtime::blocking;
use tricord_sql_planner::parquet_upload::ParquetUpload;

use crate::state::Proxy;

/// Returns the cells of a file, and the memory reservation for them and for the table that they become.
pub(in crate::api) async fn read_parquet(
    proxy: &Proxy,
    file: Bytes,
) -> Result<(UploadCells, QueryResources), Error> {
    let upload = blocking(move || ParquetUpload::open(file)).await?;
    let mut memory = QueryResources::default();
    memory.resize(upload.memory_bytes(), proxy.engine().memory())?;
    // The closure owns the reservation, because decoding continues if the request is canceled.
    blocking(move || upload.read().map(|cells| (cells, memory))).await
}
