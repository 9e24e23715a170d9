//! Deliberate bugs that the simulation must detect, to show that its checks are effective. They are
//! implemented in the simulated nodes and metadata service, so production code contains none of them.

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProtocolMutation {
    /// The first follower's acknowledgement counts for all followers.
    AckBeforeSlowestFollower,
    /// A follower accepts messages from the primary of an older epoch.
    SkipEpochCheck,
    /// The metadata service makes a joiner the primary.
    PromoteJoinerToPrimary,
    /// The metadata service and the primaries continue with one replica, ignoring `min_insync`.
    ShrinkBelowMinInsync,
    /// A new primary neither waits for older leases to expire nor reconciles its followers' WALs.
    ServeBeforeReconciling,
    /// The primary does not track the leases that it grants, so it does not wait for the leases of removed
    /// followers to expire.
    AckBeforeRemovedLeaseExpires,
    /// A snapshot is missing an entry in the middle.
    AdmitJoinerWithGap,
    /// Clocks drift by more than the grace period tolerates.
    ExcessiveClockDrift,
    /// A crash loses entries that were reported as synced.
    LoseSyncedEntries,
    /// A restarted primary continues in its old epoch and treats its uncommitted tail as written by the new
    /// process.
    LoseStoredEpoch,
    /// Every replica that learns of a new primary notifies that primary that older leases have expired, even
    /// if they have not.
    ReleaseActiveLeases,
    /// A follower announces that it no longer serves queries, but keeps serving them.
    ServeReadsAfterLeaving,
    /// A primary treats any reply from a removed follower as confirmation that the follower knows of its
    /// removal.
    TreatAnyReplyAsRemovalAck,
    /// A shard is restored on its primary while replicas without the data are still in sync.
    RestoreWithOthersInSync,
    /// A corrupt joiner reports that it is empty, although it may have acknowledged entries in the same
    /// epoch.
    ResyncWithoutNewEpoch,
    /// A joiner installs a snapshot, although before its restart it may have acknowledged later entries in
    /// the same epoch.
    InstallSnapshotAfterRestart,
    /// A node recreates a dropped shard from a shard map that is older than the drop.
    RecreateShardFromStaleMap,
    /// A higher `min_insync` is published before the new replicas are in sync.
    RaiseMinInsyncAtOnce,
    /// The metadata service never demotes a node.
    DisableDemotion,
    /// A flush combines memtables from before and after a freeze.
    FlushAcrossFreeze,
    /// A compaction combines generations from before and after a freeze.
    CompactAcrossFreeze,
    /// A primary appends the record of an upload without checking that its freeze is still open.
    SkipRecordValidation,
    /// A replica installs a record before it is committed.
    InstallUncommittedRecord,
    /// WAL replay skips the writes in local generations, but not the writes in cold storage.
    ReplayColdWrites,
    /// A sweep deletes every object that the replica has not installed.
    DeleteUnreferencedObjects,
    /// A restore keeps a record whose objects are not in the backup.
    RestoreUninstalledRecord,
}

impl ProtocolMutation {
    pub(crate) const SHARD_PROTOCOL: [Self; 17] = [
        Self::AckBeforeSlowestFollower,
        Self::SkipEpochCheck,
        Self::PromoteJoinerToPrimary,
        Self::ShrinkBelowMinInsync,
        Self::ServeBeforeReconciling,
        Self::AckBeforeRemovedLeaseExpires,
        Self::AdmitJoinerWithGap,
        Self::ExcessiveClockDrift,
        Self::LoseSyncedEntries,
        Self::LoseStoredEpoch,
        Self::ReleaseActiveLeases,
        Self::ServeReadsAfterLeaving,
        Self::TreatAnyReplyAsRemovalAck,
        Self::RestoreWithOthersInSync,
        Self::ResyncWithoutNewEpoch,
        Self::InstallSnapshotAfterRestart,
        Self::RecreateShardFromStaleMap,
    ];

    pub(crate) const COLD_TIER: [Self; 7] = [
        Self::FlushAcrossFreeze,
        Self::CompactAcrossFreeze,
        Self::SkipRecordValidation,
        Self::InstallUncommittedRecord,
        Self::ReplayColdWrites,
        Self::DeleteUnreferencedObjects,
        Self::RestoreUninstalledRecord,
    ];

    /// Returns the seed at which the search for this mutation starts. Few seeds expose the listed mutations, so
    /// their search starts at the seed that last did. An outdated value only makes the search longer.
    pub(crate) fn first_seed(self) -> u64 {
        match self {
            Self::ReleaseActiveLeases => 70,
            Self::ResyncWithoutNewEpoch => 157,
            Self::InstallSnapshotAfterRestart => 262,
            Self::RecreateShardFromStaleMap => 776,
            Self::SkipRecordValidation => 62,
            Self::RestoreUninstalledRecord => 89,
            _ => 0,
        }
    }
}
