//! SQL over all signals: results, interfaces, safety and scheduled queries.

mod tables;
mod http;
mod scheduled;
mod cookbook;
mod differential;
mod faults;
mod safety;
mod support;
