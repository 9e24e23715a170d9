//! Fragments and partials: the pieces of a query that data nodes run, and what they answer.
//!
//! The proxy plans a query into [`Fragment`]s, each data node runs one over the shards it answers for, and the proxy
//! merges the [`Partial`]s. Both sides of that contract live here, with the laws of merging, so that neither role
//! knows the other.

mod error;
mod fragment;
mod limits;
pub mod log;
mod partial;
pub mod trace;

use tricord_model::{Epoch, ShardId, Tenant};

pub use error::Error;
pub use fragment::{AggregateSpec, FRAGMENT_VERSION, Fragment, FragmentBody, LabelQuery, PromqlFragment};
pub use limits::{Estimate, FragmentStats, QueryLimits};
pub use partial::{Cardinality, Partial, PartialBody};

/// A data node in the process of whoever asks.
pub trait LocalNode: Send + Sync {
    /// Answers a small fragment over shards under their epochs, within milliseconds and without waiting for anything; also tells
    /// [`PartialBody::encoded_len`]. `None` means that it has to be asked for as of any other node.
    fn at_once(
        &self,
        tenant: &Tenant,
        shards: &[(ShardId, Epoch)],
        fragment: &Fragment,
    ) -> Option<(Partial, u64)>;
}
