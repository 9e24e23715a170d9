//! Encodes pprof profiles field by field.

use tricord_model::protobuf::put;

pub const PPROF_TIME_MS: i64 = 1_700_000_000_000;
const STRINGS: &str =
    ",samples,count,cpu,nanoseconds,main,app.go,inner,outer,/usr/lib/libc.so,span_id,ab,span.name,GET,bytes";

/// Encodes `values` as the fields 1, 2 and so on.
pub fn varints(values: &[u64]) -> Vec<u8> {
    let mut message = Vec::new();
    values.iter().zip(1..).for_each(|(value, field)| put::varint(field, *value, &mut message));
    message
}

/// The location IDs, values and labels of a sample.
pub type TestSample<'a> = (&'a [u64], &'a [u64], &'a [[u64; 3]]);

/// Returns a profile with the types `samples` and `cpu`. Location 10 is `main`, 20 is `inner` inlined into
/// `outer`, and 30 has no symbols. The tables follow the samples.
pub fn pprof_message(samples: &[TestSample<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    for &(locations, values, labels) in samples {
        let (mut sample, mut packed) = (Vec::new(), Vec::new());
        locations.iter().for_each(|id| put::raw_varint(*id, &mut packed));
        put::bytes(1, &packed, &mut sample);
        values.iter().for_each(|value| put::varint(2, *value, &mut sample));
        labels.iter().for_each(|label| put::bytes(3, &varints(label), &mut sample));
        put::bytes(2, &sample, &mut out);
    }
    for (field, value_type) in [(1, [1, 2]), (1, [3, 4]), (11, [3, 4])] {
        put::bytes(field, &varints(&value_type), &mut out);
    }
    put::bytes(3, &varints(&[7, 0, 0, 0, 9]), &mut out);
    for (id, lines) in [(10, vec![[1, 3]]), (20, vec![[2, 8], [3, 5]]), (30, vec![])] {
        let mut location = varints(&[id, 7]);
        lines.iter().for_each(|line: &[u64; 2]| put::bytes(4, &varints(line), &mut location));
        put::bytes(4, &location, &mut out);
    }
    for (id, name) in [(1, 5), (2, 7), (3, 8)] {
        put::bytes(5, &varints(&[id, name, 0, 6]), &mut out);
    }
    STRINGS.split(',').for_each(|string| put::bytes(6, string.as_bytes(), &mut out));
    put::varint(9, PPROF_TIME_MS.unsigned_abs() * 1_000_000, &mut out);
    out
}
