//! The parameters, request bodies and responses of Tricord's own APIs. Their comments appear in the OpenAPI
//! document.

#![allow(missing_docs, reason = "a comment that only repeats the name of a JSON field is omitted")]

pub mod access;
pub mod admin;
pub mod agents;
pub mod alertmanager;
pub mod catalog;
pub mod causes;
pub mod changes;
pub mod compare;
pub mod correlate;
pub mod correlation;
pub mod entities;
pub mod erasure;
pub mod heartbeats;
pub mod impact;
pub mod incidents;
pub mod inspection;
pub mod logs;
pub mod on_call;
pub mod profiles;
pub mod relabeling;
pub mod setup;
pub mod slos;
pub mod snapshots;
pub mod source_links;
pub mod sql;
pub mod tags;
pub mod trace_analysis;
pub mod verdict;
pub mod views;
pub mod whoami;
