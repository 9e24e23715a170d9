//! Tests of profile ingestion, storage and queries, and of the Pyroscope API.

mod clients;
mod sql;
