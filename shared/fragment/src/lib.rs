//! The query protocol between the query engine and the data nodes: fragments and their partial results.
//!
//! The engine splits a query into [`Fragment`]s. Each data node runs a fragment on the shards that it serves
//! and returns a [`Partial`], and the engine merges the partials. This crate defines both message types and
//! their encodings, so that neither role depends on the other.
//!
//! Both encodings start with a version byte and use MessagePack with named fields, except for bulk data.
//! Field and variant names are therefore part of the wire format, and a new field needs a default value so
//! that different releases can run side by side.

pub mod catalog;
pub mod changes;
mod error;
mod fragment;
mod limits;
pub mod log;
pub mod operation_stats;
mod partial;
pub mod sql;
pub mod trace;

use tricord_model::{Epoch, ShardId, Tenant};

pub use error::Error;
pub use fragment::{AggregateSpec, FRAGMENT_VERSION, Fragment, FragmentBody, LabelQuery, PromqlFragment};
pub use limits::{ColdGap, ColdReadStats, CostEstimate, FragmentStats, QueryLimits};
pub use partial::{CardinalityStats, Partial, PartialBody};

/// A data node in the same process as the query engine, which can be called without encoding.
pub trait LocalNode: Send + Sync {
    /// Runs a small fragment on the calling thread if it can finish within milliseconds and without blocking.
    /// Returns the partial and its [`PartialBody::encoded_len`], or `None` if the caller must send a regular
    /// request instead.
    fn try_execute_inline(
        &self,
        tenant: &Tenant,
        shards: &[(ShardId, Epoch)],
        fragment: &Fragment,
    ) -> Option<(Partial, u64)>;
}
