//! File access in a directory or under a prefix in object storage, for backups, the cold tier and the output
//! of scheduled SQL. S3, Google Cloud Storage and Azure Blob Storage are supported.
//!
//! Errors are `anyhow` chains, because callers mostly display them.

mod location;
mod retry;

pub use location::{ByteStream, CHUNK_BYTES, ObjectInfo, StorageLocation, is_access_denied, is_url};
