//! Extracts the identity labels of series, log streams and span resources.

use smallvec::SmallVec;
use tricord_model::{Labels, Signal, VERSION_LABEL, is_identity_name, protobuf};

/// Identity labels, sorted by name.
pub(super) type IdentityPairs<'a> = SmallVec<[(&'a str, &'a str); 16]>;

/// Returns the identity of a series whose labels are sorted by name.
pub(super) fn series_identity<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> IdentityPairs<'a> {
    tricord_model::series_identity(labels).collect()
}

/// Returns the identity of a log stream.
pub(super) fn stream_identity(labels: &Labels) -> IdentityPairs<'_> {
    labels.iter().filter(|(name, _)| is_identity_name(Signal::Logs, name)).collect()
}

/// Returns the identity of an encoded OTLP resource. Only string attributes count, and the first one wins if
/// a name repeats.
pub(super) fn resource_identity(resource: &[u8]) -> IdentityPairs<'_> {
    let mut identity = IdentityPairs::new();
    for attribute in protobuf::messages(resource, 1) {
        let name = protobuf::text(attribute, 1);
        if is_identity_name(Signal::Traces, name) {
            identity.push((name, protobuf::text(protobuf::bytes(attribute, 2), 1)));
        }
    }
    identity.sort_by_key(|(name, _)| *name);
    identity.dedup_by_key(|(name, _)| *name);
    identity.retain(|(_, value)| !value.is_empty());
    identity
}

/// Returns whether a record has the same value for the label `name` as all of its series or streams.
pub(crate) fn is_always_kept(signal: Signal, name: &str) -> bool {
    is_identity_name(signal, name) && (signal != Signal::Metrics || name != VERSION_LABEL)
}
