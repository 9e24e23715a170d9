//! Computations on the spans of a loaded trace. Nothing here runs a query.
//!
//! `repair` restores the parents that tracing agents only imply, and `completion` links DeepFlow's captures.
//! `analysis` finds the critical path, the first errors and the lost spans. `source_links` turns stack traces and code
//! attributes into links to a repository.

pub mod analysis;
pub mod completion;
pub mod repair;
pub mod source_links;
pub mod span_resource;
mod union_find;
