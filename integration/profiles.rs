//! Tests of profile ingestion, storage and queries, and of the Pyroscope API.

mod source_links;
