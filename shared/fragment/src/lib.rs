//! Fragments and partials: the pieces of a query that data nodes run, and what they answer.
//!
//! The proxy plans a query into [`Fragment`]s, each data node runs one over the shards it answers for, and the proxy
//! merges the [`Partial`]s. Both sides of that contract live here, with the laws of merging, so that neither role
//! knows the other.

mod fragment;
mod limits;
pub mod log;
mod partial;
pub mod trace;

use tricord_model::{Epoch, ShardId, Tenant};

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

/// Why a fragment or partial could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not what this build writes, nor what an older one wrote.
    #[error("cannot read a {what}: {why}")]
    Encoding {
        /// fragment or partial.
        what: &'static str,
        /// What was found.
        why: String,
    },
    /// A newer build sent it.
    #[error("{what} has version {found}, this build knows versions up to {known}: upgrade this node")]
    Version {
        /// fragment or partial.
        what: &'static str,
        /// The sender's version.
        found: u8,
        /// The newest one known here.
        known: u8,
    },
}

/// Whether a field need not be sent: all builds take its default where it is missing.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
