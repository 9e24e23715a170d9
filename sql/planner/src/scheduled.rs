//! Encodes the results of scheduled SQL, and serves the schema `scheduled`.
//!
//! The ruler may run a period several times, and late data may change the result. For tables and metrics,
//! each attempt appends its result to the job's [journal](tricord_engine::journal) as one entry at the
//! start of the period. The first entry wins. A table consists of these entries. For metrics, every attempt
//! writes the samples of the first entry, so a partial write is completed with the same values. A Parquet
//! file needs no entry, because it is replaced atomically.

pub(crate) mod result;
pub(crate) mod table;

pub(crate) use table::{list_tables, register};
