//! A shard as a stream of bytes, for a replica that joins or for a backup: out and in.

mod install;
pub(crate) mod send;
