//! Loads the newest indexes into the block cache after startup, because every query starts by reading them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::keys::{self, Generation};
use super::manifest::generations_of;
use crate::shard::handle::ShardHandle;
use crate::{Error, Store};

/// Maximum uncompressed index bytes to read.
const WARM_BYTES: usize = 64 << 20;
/// Warmup also reads no more than the block cache size divided by this value.
const WARM_PART: usize = 4;
/// The number of keys read between cancellation checks.
const PAIRS: usize = 1024;

impl Store {
    /// Reads indexes into RocksDB's block cache, newest window first, until the size limit is reached or
    /// `should_continue` returns `false`. Returns the bytes read.
    ///
    /// # Errors
    /// A corruption or I/O error. Queries that read the same data report the same error.
    pub fn warm(&self, go_on: &dyn Fn() -> bool) -> Result<usize, Error> {
        let most = WARM_BYTES.min(self.core.config.block_cache_bytes / WARM_PART);
        let mut read = 0;
        for of in self.generations() {
            let (from, to) = (keys::generation(of), keys::after(&keys::generation(of)));
            let mut pairs = 0;
            self.core.rocks.scan::<Error>(keys::INDEX, &from, &to, &mut |key, value| {
                read += key.len() + value.len();
                pairs += 1;
                Ok(read < most && (pairs % PAIRS != 0 || go_on()))
            })?;
            if read >= most || !go_on() {
                break;
            }
        }
        Ok(read)
    }

    /// Returns the live generations of all shards.
    fn generations(&self) -> Vec<Generation> {
        let of =
            |handle: &Arc<ShardHandle>| generations_of(&handle.state.read().manifest).collect::<Vec<_>>();
        let all: BTreeSet<Generation> = self.core.shards.all().iter().flat_map(of).collect();
        let mut all: Vec<Generation> = all.into_iter().collect();
        all.sort_by_key(|of| Reverse(of.window_ms));
        all
    }
}
