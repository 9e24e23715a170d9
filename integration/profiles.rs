//! Tests of profile ingestion, storage and queries, and of the Pyroscope API.

mod storage;
mod cluster;
mod ingest;
mod formats;
mod api;
mod connected;
mod source_links;
mod clients;
mod sql;
