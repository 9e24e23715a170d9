//! SQL over all signals: results, interfaces, safety and scheduled queries.

mod cookbook;
mod differential;
mod faults;
mod safety;
mod support;
