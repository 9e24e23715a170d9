//! Renders label sets, exemplars and metric metadata as JSON.

use std::io::Write as _;

use tricord_model::{Exemplar, Labels, MetricMetadata};

use super::json::{write_list, write_string};
use super::number::{write_float, write_timestamp};

/// Appends a label set as an object.
pub fn write_labels(out: &mut Vec<u8>, labels: &Labels) {
    write_pairs(out, labels.iter());
}

/// Appends names and values as an object.
pub(crate) fn write_pairs<'a>(out: &mut Vec<u8>, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
    out.push(b'{');
    for (index, (name, value)) in pairs.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_string(out, name);
        out.push(b':');
        write_string(out, value);
    }
    out.push(b'}');
}

/// Appends an item of `query_exemplars`: a series with its exemplars.
pub fn write_exemplars(out: &mut Vec<u8>, labels: &Labels, exemplars: &[Exemplar]) {
    out.extend_from_slice(b"{\"seriesLabels\":");
    write_labels(out, labels);
    out.extend_from_slice(b",\"exemplars\":");
    write_list(out, exemplars, |out, exemplar| {
        out.extend_from_slice(b"{\"labels\":");
        write_labels(out, &exemplar.labels);
        out.extend_from_slice(b",\"value\":\"");
        write_float(out, exemplar.value);
        out.extend_from_slice(b"\",\"timestamp\":");
        write_timestamp(out, exemplar.t_ms);
        out.push(b'}');
    });
    out.push(b'}');
}

/// Renders the `data` field of a `metadata` response.
#[must_use]
pub fn metadata_json(families: &[(String, Vec<MetricMetadata>)]) -> Vec<u8> {
    let mut out = vec![b'{'];
    for (index, (family, entries)) in families.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_string(&mut out, family);
        out.push(b':');
        write_list(&mut out, entries, |out, entry| {
            let _ = write!(out, "{{\"type\":\"{}\",\"help\":", entry.kind.as_str());
            write_string(out, &entry.help);
            out.extend_from_slice(b",\"unit\":");
            write_string(out, &entry.unit);
            out.push(b'}');
        });
    }
    out.push(b'}');
    out
}
