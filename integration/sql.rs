//! SQL over all signals: results, interfaces, safety and scheduled queries.

mod cookbook;
mod differential;
mod faults;
mod http;
mod safety;
mod scheduled;
mod support;
mod tables;

mod postgres;
