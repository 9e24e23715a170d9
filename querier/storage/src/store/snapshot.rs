//! Shard snapshots: a shard serialized as a byte stream, for a joining replica or a backup.

mod install;
pub(crate) mod send;
pub(crate) mod stage;
