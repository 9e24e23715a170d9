//! SQL.

pub mod output;
pub mod parquet_upload;
