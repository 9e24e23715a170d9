//! The shard replication protocol, as pure state machines.
//!
//! The protocol is PacificA with leases between the replicas. The metadata service supplies a configuration:
//! epoch, primary, in-sync set and joining set. Within an epoch the primary orders entries, and an entry is
//! committed when it is durable on every in-sync replica.
//!
//! This crate has no clock, randomness or I/O. Times are arguments, in milliseconds of the node's monotonic
//! clock, and required side effects are returned as [`ReplicaAction`]s and verdicts. The code that performs
//! them is called the driver. The data node is one driver, with real storage and networking. The simulator in
//! `metadata/simulation` is another, with the real placement logic and random faults.
//!
//! These rules protect acknowledged entries:
//! - A replica stores an epoch before it responds under it ([`ShardStateMachine::on_epoch_stored`]), and
//!   rejects older epochs.
//! - `(epoch, sequence)` identifies an entry. A primary that restarts therefore requests a new epoch before
//!   it appends, unless it is the only replica.
//! - A replica truncates entries of older epochs that follow the start of the current epoch
//!   ([`AppendVerdict::Truncate`]).
//! - A replica discards entries that it may have acknowledged only under a later epoch (see `resync`).
//! - While the outcome of a change to the in-sync set is unknown, acknowledgements and leases require both
//!   the old and the new set.
//! - The primary acknowledges writes and serves queries only while every in-sync follower has responded to a
//!   heartbeat within the lease duration. A new primary starts only after every lease that it helped to renew
//!   has expired.
//!
//! [`TieringLog`] interprets the entries through which the replicas agree on a shard's data in cold storage.

mod follower;
mod handover;
mod heartbeat;
mod leases;
mod log;
mod primary;
mod progress;
mod propose;
mod resync;
mod shard;
mod tiering;

pub use follower::{AckResult, AppendAck, AppendMessage, AppendVerdict, HeartbeatVerdict, SnapshotVerdict};
pub use heartbeat::{HeartbeatHeader, HeartbeatReceiver, HeartbeatSender};
pub use leases::HeartbeatAck;
pub use log::{EpochLookup, LogPosition};
pub use primary::{SendPlan, WriteRejection};
pub use propose::ProposalOutcome;
pub use resync::ResyncAction;
pub use shard::{
    BootState, ReplicaAction, ReplicaConfig, ReplicaRole, ReplicaSummary, ReplicationTiming,
    ShardStateMachine,
};
pub use tiering::{DayContents, TieringEntry, TieringLog, TieringStep};
