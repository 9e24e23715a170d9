//! SQL.

pub mod scheduled;
