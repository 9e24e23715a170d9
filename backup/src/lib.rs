//! Backup and restore of a cluster or a single process.
//!
//! [`create_backup`] copies every shard from one in-sync replica to a directory or to a prefix in object
//! storage. [`restore_backup`] loads a backup into an empty cluster, and
//! [`check_backups`] verifies backups without a cluster.
//!
//! A backup is a directory with checksummed files and a [`BackupManifest`], which is written last. Backups
//! are incremental: a manifest may refer to files of earlier backups in the same location.
//!
//! This crate prints nothing. It passes progress reports and messages to the caller's [`ProgressReporter`].
//! Its errors are `anyhow` chains, because callers only display them.

mod check;
mod chunker;
mod configuration;
mod consistent_point;
mod create;
mod deletions;
mod manifest;
mod manifest_cache;
mod node_status;
mod parts;
mod progress;
mod repository;
mod restore;
mod selection;
mod verification;

pub use check::{BackupFinding, CheckSummary, check_backups, is_backup};
pub use create::{BackupOptions, create_backup};
pub use manifest::{BackupManifest, decode_manifest_body};
pub use progress::{OperationPhase, ProgressEvent, ProgressReport, ProgressReporter};
pub use repository::{BackupDirectory, StoredFiles, list_backups, newest_backup_time};
pub use restore::{RestoreOptions, restore_backup};
