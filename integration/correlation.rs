//! Tests of the APIs and commands that correlate metrics, logs and traces.

mod catalog;
mod catalog_storage;
mod cause_summaries;
mod causes;
mod changes;
mod cluster_events;
mod compare;
mod conditions;
mod correlate;
mod entities;
mod impact;
pub(crate) mod incidents;
mod inspection;
mod inspection_history;
mod library_app;
mod proxy_faults;
mod route_agreement;
mod simulated_shop;
mod slos;
mod snapshots;
mod source_links;
mod tag_tables;
mod tags;
