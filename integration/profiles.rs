//! Tests of profile ingestion, storage and queries, and of the Pyroscope API.

mod api;
mod clients;
mod cluster;
mod connected;
mod formats;
mod ingest;
mod pull;
mod source_links;
mod sql;
mod storage;
