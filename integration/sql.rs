//! SQL over all signals: results, interfaces, safety and scheduled queries.

mod cookbook;
mod differential;
mod faults;
mod http;
pub(crate) mod postgres;
mod results;
mod safety;
mod scheduled;
mod storage;
mod support;
mod tables;
