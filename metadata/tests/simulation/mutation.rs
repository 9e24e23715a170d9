//! Deliberate bugs that the simulation must detect, to show that its checks are effective. They are
//! implemented in the simulated nodes and metadata service, so production code contains none of them.

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    /// The first follower's acknowledgement counts for all followers.
    AcknowledgeBeforeTheSlowest,
    /// A follower accepts messages from the primary of an older epoch.
    SkipTheEpochCheck,
    /// The metadata service makes a joiner the primary.
    PromoteWithoutBeingInSync,
    /// The metadata service and the primaries continue with one replica, ignoring `min_insync`.
    ShrinkBelowTheMinimum,
    /// A new primary neither waits for older leases to expire nor reconciles its followers' WALs.
    ServeBeforeReconciling,
    /// The primary does not track the leases that it grants, so it does not wait for those of removed
    /// followers.
    AcknowledgeBeforeTheRemovedLeaseEnds,
    /// A snapshot is missing an entry in the middle.
    AdmitAJoinerWithAHole,
    /// Clocks drift by more than the grace period tolerates.
    ClocksDriftTooFar,
    /// A crash loses entries that were reported as synced.
    LoseWhatWasSynced,
    /// A restarted primary continues in its old epoch and treats its uncommitted tail as written by the new
    /// process.
    ForgetTheStoredEpoch,
    /// Every replica that learns of a new primary notifies it that older leases have expired.
    ReleaseWhatStillRuns,
    /// A follower announces that it no longer serves queries, but keeps serving them.
    LeaveAndGoOnReading,
    /// A primary treats any reply from a removed follower as confirmation that the follower knows of its
    /// removal.
    TakeEveryAnswerForALeave,
    /// A shard is restored on its primary while replicas without the data are still in sync.
    RestoreBesideOthers,
    /// A corrupt joiner reports that it is empty, although it may have acknowledged entries in the same
    /// epoch.
    BeginAnewWhereOthersCountOnIt,
    /// A joiner installs a snapshot, although an earlier process may have acknowledged later entries in the
    /// same epoch.
    TakeASnapshotAfterARestart,
    /// A node recreates a shard from a map that predates its dropping of the shard.
    ForgetWhatWasLetGo,
}

impl Mutation {
    pub(crate) const ALL: [Self; 17] = [
        Self::AcknowledgeBeforeTheSlowest,
        Self::SkipTheEpochCheck,
        Self::PromoteWithoutBeingInSync,
        Self::ShrinkBelowTheMinimum,
        Self::ServeBeforeReconciling,
        Self::AcknowledgeBeforeTheRemovedLeaseEnds,
        Self::AdmitAJoinerWithAHole,
        Self::ClocksDriftTooFar,
        Self::LoseWhatWasSynced,
        Self::ForgetTheStoredEpoch,
        Self::ReleaseWhatStillRuns,
        Self::LeaveAndGoOnReading,
        Self::TakeEveryAnswerForALeave,
        Self::RestoreBesideOthers,
        Self::BeginAnewWhereOthersCountOnIt,
        Self::TakeASnapshotAfterARestart,
        Self::ForgetWhatWasLetGo,
    ];
}
