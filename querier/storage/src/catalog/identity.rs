//! Extracts the identity labels of series, log streams and span resources.

use smallvec::SmallVec;
use tricord_model::{
    Labels, METRIC_NAME, RULE_RESULTS, Signal, VERSION_LABEL, is_identity_name, protobuf, select_image_tag,
};

/// Identity labels, sorted by name.
pub(super) type IdentityPairs<'a> = SmallVec<[(&'a str, &'a str); 16]>;

/// Returns the identity of a series whose labels are sorted by name.
pub(super) fn series_identity<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> IdentityPairs<'a> {
    let identity: IdentityPairs<'a> = tricord_model::series_identity(labels).collect();
    let has_no_resource = identity[..] == [(METRIC_NAME, RULE_RESULTS)];
    if has_no_resource { IdentityPairs::new() } else { identity }
}

/// Returns the identity of a log stream.
pub(super) fn stream_identity(labels: &Labels) -> IdentityPairs<'_> {
    labels.iter().filter(|(name, _)| is_identity_name(Signal::Logs, name)).collect()
}

/// Returns the identity of an encoded OTLP resource. The first attribute wins if a name repeats.
pub(super) fn resource_identity(resource: &[u8]) -> IdentityPairs<'_> {
    let mut identity = IdentityPairs::new();
    for attribute in protobuf::messages(resource, 1) {
        let name = protobuf::text(attribute, 1);
        if is_identity_name(Signal::Traces, name) {
            identity.push((name, identity_value(name, protobuf::bytes(attribute, 2))));
        }
    }
    identity.sort_by_key(|(name, _)| *name);
    identity.dedup_by_key(|(name, _)| *name);
    identity.retain(|(_, value)| !value.is_empty());
    identity
}

/// Returns the labels by which the catalog records an encoded OTLP resource.
#[must_use]
pub fn resource_labels(resource: &[u8]) -> Labels {
    Labels::from_sorted(&resource_identity(resource))
}

/// Returns the text of an encoded `AnyValue`. Only strings count, and one element of the array of image tags.
fn identity_value<'a>(name: &str, value: &'a [u8]) -> &'a str {
    let text = protobuf::text(value, 1);
    if name != "container.image.tags" {
        return text;
    }

    let tags = protobuf::messages(protobuf::bytes(value, 5), 1).map(|tag| protobuf::text(tag, 1));
    select_image_tag(tags).unwrap_or(text)
}

/// Returns whether a record has the same value for the label `name` as all of its series or streams.
pub(crate) fn is_always_kept(signal: Signal, name: &str) -> bool {
    is_identity_name(signal, name) && (signal != Signal::Metrics || name != VERSION_LABEL)
}

#[cfg(test)]
mod tests {
    use tricord_model::protobuf::put;

    use super::*;

    fn field(number: u32, content: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        put::bytes(number, content, &mut out);
        out
    }

    #[track_caller]
    fn check(tags: &[&str], expected: Option<&str>) {
        let array: Vec<u8> = tags.iter().flat_map(|tag| field(1, &field(1, tag.as_bytes()))).collect();
        let attribute = [field(1, b"container.image.tags"), field(2, &field(5, &array))].concat();
        let resource = field(1, &attribute);
        assert_eq!(resource_identity(&resource).first().map(|(_, tag)| *tag), expected);
    }

    #[test]
    fn rule_result_without_identity_labels_has_no_identity() {
        let labels = [(METRIC_NAME, "ALERTS"), ("alertname", "Watchdog")];
        assert!(series_identity(labels.into_iter()).is_empty());
    }

    #[test]
    fn identity_has_one_of_the_image_tags() {
        check(&["latest", "1.2.0", "1.2"], Some("1.2.0"));
        check(&["latest"], Some("latest"));
        check(&[], None);
    }
}
