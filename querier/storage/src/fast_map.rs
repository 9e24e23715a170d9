//! The hash map for trusted keys.

use std::collections::HashMap;

use foldhash::fast::FixedState;

/// A fast hash map without protection against collision attacks. Use it only for keys that clients cannot
/// choose, such as IDs and fingerprints.
pub(crate) type FastMap<K, V> = HashMap<K, V, FixedState>;
