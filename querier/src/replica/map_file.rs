//! The file that keeps the newest shard map across restarts, for recovering a lost metadata group.
//!
//! Recovery is safe only with the configuration of the highest epoch that any replica has stored. A node therefore saves
//! a configuration here before it stores the epoch, and never replaces it with an older one. An epoch from a primary's
//! message needs no write, because the primary has saved its configuration.
//!
//! A failed write does not prevent an epoch change. The store may be on another file system, and the other nodes do not
//! take over from a node whose store works. Recovery detects an epoch without a configuration, and refuses.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use tricord_metadata_client::convert;
use tricord_routing::{ShardConfig, ShardMap};
use tricord_wire::proto::metadata::ShardMap as ShardMapProto;

/// The file contains a CRC32C checksum followed by the protobuf message.
const MAP_FILE: &str = "shard-map";

/// The newest shard map that this node has received, with the newest configuration of each shard. Lock order:
/// `last_write`, `newest`.
pub(super) struct MapFile {
    dir: PathBuf,
    newest: Mutex<Arc<ShardMap>>,
    /// Held during a write, so that the waiting callers share the next one.
    last_write: Mutex<LastMapWrite>,
}

struct LastMapWrite {
    map: Arc<ShardMap>,
    has_failed: bool,
}

impl MapFile {
    /// Loads the map from the node's directory. Ignores a corrupt file and the map of another cluster.
    pub(super) fn open(dir: PathBuf, cluster_id: &str) -> Self {
        let encoded = ShardMapProto::decode(read_map(&dir).as_slice()).ok();
        let map = encoded.and_then(|map| convert::map_from_proto(map).ok());
        let map = Arc::new(map.filter(|map| map.cluster_id == cluster_id).unwrap_or_default());
        let last_write = Mutex::new(LastMapWrite { map: map.clone(), has_failed: false });
        Self { dir, newest: Mutex::new(map), last_write }
    }

    /// Adds a map from the metadata service in memory, and returns the newest map. After a restart, a lagging member can
    /// send a map that is older than the file.
    pub(super) fn merge(&self, map: &ShardMap) -> Arc<ShardMap> {
        let mut newest = self.newest.lock();
        if map.version > newest.version {
            let mut map = map.clone();
            newest.shards.iter().for_each(|config| map.merge_config(config));
            *newest = Arc::new(map);
        }
        newest.clone()
    }

    /// Adds a configuration in memory, so that the next write includes it.
    pub(super) fn merge_config(&self, config: &ShardConfig) {
        let mut newest = self.newest.lock();
        if lacks_config(&newest, config) {
            Arc::make_mut(&mut newest).merge_config(config);
        }
    }

    /// Writes the newest map if it has changed or the last write failed. Blocks on disk I/O.
    pub(super) fn save(&self) {
        self.write_newest(&mut self.last_write.lock());
    }

    /// Writes the newest map with `config`, unless the last write had the shard in that epoch or a later one. A failed
    /// write counts too, so that it is not repeated for every shard. Blocks on disk I/O.
    pub(super) fn save_config(&self, config: &ShardConfig) {
        self.merge_config(config);

        let mut last_write = self.last_write.lock();
        if last_write.map.shards.is_empty() || lacks_config(&last_write.map, config) {
            self.write_newest(&mut last_write);
        }
    }

    fn write_newest(&self, last_write: &mut LastMapWrite) {
        let map = self.newest.lock().clone();
        if !last_write.has_failed && Arc::ptr_eq(&last_write.map, &map) {
            return;
        }

        let result = write_map(&self.dir, &convert::map_to_proto(&map).encode_to_vec());
        if let Err(error) = &result {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot persist the shard map");
        }
        *last_write = LastMapWrite { map, has_failed: result.is_err() };
    }
}

fn lacks_config(map: &ShardMap, config: &ShardConfig) -> bool {
    map.shard(config.shard).is_some_and(|known| known.epoch < config.epoch)
}

/// Reads the encoded shard map from a node's directory. Returns an empty vector if the file is missing or
/// corrupt.
pub(crate) fn read_map(dir: &Path) -> Vec<u8> {
    let bytes = fs::read(dir.join(MAP_FILE)).unwrap_or_default();
    match bytes.split_first_chunk::<4>() {
        Some((crc, map)) if u32::from_be_bytes(*crc) == crc32c::crc32c(map) => map.to_vec(),
        _ => Vec::new(),
    }
}

fn write_map(dir: &Path, map: &[u8]) -> io::Result<()> {
    let crc = crc32c::crc32c(map).to_be_bytes();
    tricord_file_io::replace(&dir.join(MAP_FILE), &[&crc, map].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_corrupt_map_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(read_map(dir.path()).is_empty());
        write_map(dir.path(), b"a map").unwrap();
        assert_eq!(read_map(dir.path()), b"a map");
        let file = dir.path().join(MAP_FILE);
        let mut bytes = fs::read(&file).unwrap();
        bytes[6] ^= 1;
        fs::write(&file, bytes).unwrap();
        assert!(read_map(dir.path()).is_empty());
    }
}
