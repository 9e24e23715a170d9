//! Tests of the average of levels over time.

use super::*;

/// A pod, the second of its first profile, its interval in seconds, its number of profiles and its heap size.
type TestPod = (&'static str, i64, i64, i64, u64);

/// Returns one chunk per profile. If `has_duration` is set, each profile lasts for its pod's interval.
fn heap_chunks(pods: &[TestPod], has_duration: bool) -> Vec<ProfileChunk> {
    let mut chunks = Vec::new();
    for &(pod, first_s, interval_s, count, bytes) in pods {
        for round in 0..count {
            let mut upload = chunk(HEAP, pod, (first_s + round * interval_s) * 1000, &[("alloc", 0, bytes)]);
            let duration_s = if has_duration { interval_s.unsigned_abs() } else { 0 };
            upload.profiles[0].header.duration_ns = duration_s * 1_000_000_000;
            chunks.push(upload);
        }
    }
    chunks
}

/// Returns the encoded results of `Merge` and of `Totals` with one step.
fn evaluate(chunks: &[ProfileChunk], tracks_levels: bool) -> [Vec<u8>; 2] {
    let mut merger = ProfileMerger::new(FrameDetail::Name).with_level_tracking(tracks_levels);
    let mut totals = ProfileTotals::default();
    for upload in chunks {
        merger.add_profile(&upload.symbols, &upload.profiles[0]);
        merger.end_symbols(&upload.symbols);
        totals.add(&heap_selector(tracks_levels), &[], i64::MAX, &upload.profiles[0].header);
    }
    [encode(&ProfileResult::Merge(Box::new(merger.finish()))), encode(&ProfileResult::Totals(totals))]
}

fn heap_selector(tracks_levels: bool) -> ProfileSelector {
    ProfileSelector {
        profile_type: ProfileType::parse(HEAP),
        tracks_levels,
        ..ProfileSelector::new(0, i64::MAX)
    }
}

/// Merges the outputs of [`evaluate`], and returns the total of the call tree and the value of the step.
fn average(shards: &[[Vec<u8>; 2]]) -> [u64; 2] {
    let mut merger = ProfileMerger::new(FrameDetail::Name);
    let mut totals = ProfileTotals::default();
    for bytes in shards.iter().flatten() {
        match ProfileResult::decode(&mut Reader::new(bytes)).unwrap() {
            ProfileResult::Merge(merged) => merger.add_merged(&merged),
            ProfileResult::Totals(added) => totals.merge(added),
            other => panic!("unexpected result {other:?}"),
        }
    }

    let mut merged = merger.finish();
    merged.average_levels();
    [merged.tree.total(), totals.finish(&heap_selector(true), &[])[0].points[0].value]
}

#[track_caller]
fn check(pods: &[TestPod], has_duration: bool, expected: u64) {
    let chunks = heap_chunks(pods, has_duration);
    for split in 0..=chunks.len() {
        let shards = [evaluate(&chunks[split..], true), evaluate(&chunks[..split], true)];
        assert_eq!(average(&shards), [expected; 2], "split at {split}");
    }
}

#[test]
fn replaced_pods_are_averaged() {
    for has_duration in [true, false] {
        check(&[("a", 0, 60, 3, 100), ("b", 180, 60, 3, 100), ("c", 360, 60, 3, 100)], has_duration, 100);
        check(&[("a", 0, 60, 1, 100), ("b", 60, 60, 1, 300)], has_duration, 200);
        // An outage does not lower the average.
        check(&[("a", 0, 15, 3, 100), ("b", 3600, 15, 1, 500)], has_duration, 200);
        // Both pods run for a fifth of the time.
        check(&[("a", 0, 10, 6, 100), ("b", 40, 10, 6, 100)], has_duration, 120);
        // Only one of two pods is replaced.
        check(&[("a", 0, 10, 6, 100), ("b", 0, 10, 3, 50), ("c", 30, 10, 3, 50)], has_duration, 150);
    }
}

#[test]
fn concurrent_pods_are_added_whenever_they_upload() {
    for has_duration in [true, false] {
        check(&[("a", 0, 10, 2, 100), ("b", 7, 10, 1, 50)], has_duration, 150);
        check(&[("a", 0, 60, 1, 100), ("b", 45, 60, 1, 50)], has_duration, 150);
    }
    check(&[("a", 0, 10, 12, 100), ("b", 25, 60, 2, 50)], true, 150);
}

#[test]
fn series_is_zero_in_the_uploads_that_omit_it() {
    check(&[("a", 0, 10, 10, 100), ("b", 0, 90, 2, 50)], false, 110);
}

#[test]
fn results_of_older_data_nodes_are_averaged_by_profile_count() {
    let older = evaluate(&heap_chunks(&[("a", 0, 10, 4, 100)], true), false);
    let newer = evaluate(&heap_chunks(&[("b", 0, 10, 4, 50)], true), true);

    assert_eq!([older[0][0], older[1][0]], [4, 3], "the tags that older proxies decode");
    assert_eq!(average(&[older, newer]), [150; 2]);
}
