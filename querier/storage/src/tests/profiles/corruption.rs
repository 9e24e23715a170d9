//! Corrupt profile data must fail the reads that need it, and no others.

use super::*;
use crate::keys::KeySection;

/// Flushes two windows, and applies `corrupt` to a value of the first. `None` deletes the value.
fn node_with_corrupt_value(section: KeySection, corrupt: fn(Vec<u8>) -> Option<Vec<u8>>) -> TestNode {
    let node = TestNode::new();
    node.write_profiles(&[cpu_profile(1, DAY_START_MS), cpu_profile(1, DAY_START_MS + WINDOW_MS)]);
    flush(&node);
    let core = &node.store().core;
    let entry = core.handle(SHARD).unwrap().state.read().manifest[&DAY_START_MS][0];
    let key =
        keys::block(&keys::tenant(entry.generation(DAY_START_MS), SHARD, &Tenant::default()), section, 0);
    let family = if section == KeySection::ProfileSeries { keys::INDEX } else { keys::DATA };
    let value = core.rocks.get(family, &key).unwrap().unwrap().to_vec();
    let mut changes = core.rocks.batch();
    if let Some(value) = corrupt(value) {
        changes.put(family, &key, &value);
    } else {
        changes.delete(family, &key);
    }
    core.rocks.write(changes, true).unwrap();
    node
}

fn flip_last_bit(mut value: Vec<u8>) -> Option<Vec<u8>> {
    *value.last_mut()? ^= 1;
    Some(value)
}

#[test]
fn corrupt_sections_fail_scans_compaction_and_the_check() {
    // Each section is listed with whether series and headers can be read without it.
    let cases = [
        (KeySection::ProfileSeries, false, false),
        (KeySection::ProfileHeaders, true, false),
        (KeySection::ProfileSymbols, true, true),
        (KeySection::ProfileRows, true, true),
        (KeySection::ProfileSpans, true, true),
    ];
    for (section, has_series, has_headers) in cases {
        let mut node = node_with_corrupt_value(section, flip_last_bit);
        assert_eq!(read_series(&node.reader(), &select_all()).is_ok(), has_series, "{section:?}");
        assert_eq!(read_headers(&node.reader(), &select_all()).is_ok(), has_headers, "{section:?}");
        assert!(scan(&node.reader(), &select_all()).is_err_and(|error| error.is_corruption()), "{section:?}");
        assert!(node.store().corruption(SHARD).is_some(), "{section:?}");
        let later = ProfileSelector::new(DAY_START_MS + WINDOW_MS, LATER_MS);
        assert_selects(&node.reader(), &later, &[cpu_profile(1, DAY_START_MS + WINDOW_MS)]);
        assert!(!close_and_check(&mut node).findings.is_empty(), "{section:?}");

        let node = node_with_corrupt_value(section, flip_last_bit);
        let result = node.store().compact(LATER_MS, true, &|_| true);
        assert!(result.is_err_and(|error| error.is_corruption()), "{section:?}");
    }
}

#[test]
fn missing_blocks_and_unknown_versions_are_corruption() {
    for section in [KeySection::ProfileSymbols, KeySection::ProfileRows, KeySection::ProfileSpans] {
        let node = node_with_corrupt_value(section, |_| None);
        assert!(scan(&node.reader(), &select_all()).is_err_and(|error| error.is_corruption()), "{section:?}");
    }
    let node = node_with_corrupt_value(KeySection::ProfileRows, |mut value| {
        value[0] += 1;
        Some(value)
    });
    assert!(scan(&node.reader(), &select_all()).is_err_and(|error| error.to_string().contains("version")));
}

#[test]
fn check_detects_a_missing_partition() {
    let mut node = node_with_corrupt_value(KeySection::ProfileSeries, |_| None);
    let report = close_and_check(&mut node);
    assert!(report.findings.iter().any(|finding| finding.what.contains("1 profiles")), "{report:?}");
}
