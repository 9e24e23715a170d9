//! The data model of profiles, and the queries and mergeable results for them.
//!
//! A [`Profile`] has one label set, which includes its [`ProfileType`], and rows of a stack, a value and an
//! optional span. An upload with several sample types or sample labels therefore becomes several profiles.
//! Stacks are IDs in a [`Symbols`] table. A [`ProfileChunk`] carries profiles with their own table from the
//! ingester through the WAL, and a [`SymbolRemap`] renumbers stacks when they move to another table.
//!
//! A data node evaluates a [`ProfileQuery`] to a [`ProfileResult`]. Values are unsigned integers with
//! saturating addition, and a [`CallTree`] has a canonical order, so merged results depend neither on sharding
//! nor on the merge order. Averaging and pruning happen once, after the last merge.
//!
//! Nothing here reads a clock, performs I/O or recurses over a stack.

mod alias;
mod call_tree;
mod chunk;
mod interner;
mod level;
mod merged;
mod profile;
mod profile_type;
mod query;
mod result;
mod snapshot;
mod symbols;
mod totals;

pub use call_tree::{CallTree, CallTreeBuilder, FunctionTotals};
pub use chunk::{ChunkBuilder, MAX_CHUNK_BYTES, ProfileChunk};
pub use interner::{FrameDetail, SymbolInterner, SymbolRemap};
pub use level::LevelAverage;
pub use merged::{MergedProfile, ProfileMerger};
pub use profile::{Profile, ProfileHeader, ProfileId, ProfileRow, SpanRef};
pub use profile_type::{PROFILE_TYPE_LABEL, ProfileType, SERVICE_LABEL, UNKNOWN_SERVICE};
pub use query::{ProfileOperation, ProfileQuery, ProfileSelector};
pub use result::ProfileResult;
pub use snapshot::SAMPLE_LABELS_LABEL;
pub use symbols::{
    Frame, FrameId, MAX_STACK_DEPTH, MAX_SYMBOL_BYTES, ROOT_STACK, StackId, Symbols, unsymbolized_name,
};
pub use totals::{ProfileTotals, TotalPoint, TotalSeries};

#[cfg(test)]
mod tests;
