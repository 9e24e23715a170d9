//! Tests of the encodings that version 2 of log blocks adds.

use xxhash_rust::xxh3::xxh3_128;

use super::*;

fn hex_id(n: usize) -> String {
    format!("{:032x}", xxh3_128(&n.to_le_bytes()))
}

#[test]
fn hex_ids_use_less_filter_space() {
    let sizes = [40, 50, 60].map(|count: usize| {
        let records: Vec<TestRecord> = (0..count).map(|n| (0, 0, hex_id(n), Vec::new())).collect();
        [LogBlockVersion::V1, LogBlockVersion::V2].map(|version| {
            let block = write_version(&records, version);
            assert!(version == LogBlockVersion::V2 || block.filter[0] == 1);
            let filter = BloomFilter::read(&block.filter).unwrap();
            let may_contain = |n: &usize| filter.may_contain(&FilterProbe::new(&hex_id(*n)[3..30], false));
            assert_eq!((0..count).filter(may_contain).count(), count);
            assert!((1000..2000).filter(may_contain).count() < 5);
            block.filter.len()
        })
    });
    assert!(
        sizes.iter().all(|[old, new]| new <= old) && sizes.iter().any(|[old, new]| new < old),
        "{sizes:?}"
    );
}
