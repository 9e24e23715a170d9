//! Tests of the average of levels over time.

use super::*;

const END_MS: i64 = 86_400_000;

/// A pod, the second of its first profile, its interval in seconds, its number of profiles and its heap size.
type TestPod = (&'static str, i64, i64, i64, u64);

/// Returns one chunk per profile, with the pod as its only function. If `has_duration` is set, each profile lasts for its pod's interval.
fn heap_chunks(pods: &[TestPod], has_duration: bool) -> Vec<ProfileChunk> {
    let mut chunks = Vec::new();
    for &(pod, first_s, interval_s, count, bytes) in pods {
        for round in 0..count {
            let mut upload = chunk(HEAP, pod, (first_s + round * interval_s) * 1000, &[(pod, 0, bytes)]);
            let duration_s = if has_duration { interval_s.unsigned_abs() } else { 0 };
            upload.profiles[0].header.duration_ns = duration_s * 1_000_000_000;
            chunks.push(upload);
        }
    }
    chunks
}

fn heap_selector() -> ProfileSelector {
    let selector =
        ProfileSelector { profile_type: ProfileType::parse(HEAP), ..ProfileSelector::new(0, END_MS) };
    selector.resolve_types()
}

/// Returns the totals of the profiles that `selector` matches, after a round trip through their encoding.
fn read_totals(chunks: &[ProfileChunk], selector: &ProfileSelector, step_ms: i64) -> ProfileTotals {
    let mut totals = ProfileTotals::default();
    let headers = chunks.iter().map(|upload| &upload.profiles[0].header);
    for header in headers.filter(|header| selector.matches_series(&header.labels)) {
        totals.add(selector, &[], step_ms, header);
    }

    match ProfileResult::decode(&mut Reader::new(&encode(&ProfileResult::Totals(totals)))).unwrap() {
        ProfileResult::Totals(totals) => totals,
        other => panic!("unexpected result {other:?}"),
    }
}

fn average_tree(chunks: &[ProfileChunk], totals: &ProfileTotals) -> CallTree {
    let average = totals.level_average("");
    let weights = average.as_ref().map(|average| average.weights.clone()).unwrap_or_default();
    let mut merger = ProfileMerger::new(FrameDetail::Name).with_weights(weights);
    for upload in chunks {
        merger.add_profile(&upload.symbols, &upload.profiles[0]);
        merger.end_symbols(&upload.symbols);
    }

    let mut merged = merger.finish();
    merged.average_levels(&heap_selector(), average.as_ref());
    merged.tree
}

/// Returns the value of each step of each group.
fn values(totals: ProfileTotals, group_by: &[String], step_ms: i64) -> Vec<u64> {
    let groups = totals.finish(&heap_selector(), group_by, step_ms);
    groups.iter().flat_map(|group| &group.points).map(|point| point.value).collect()
}

#[track_caller]
fn check_chunks(chunks: &[ProfileChunk], expected: u64) {
    for split in 0..=chunks.len() {
        let mut totals = read_totals(&chunks[split..], &heap_selector(), i64::MAX);
        totals.merge(read_totals(&chunks[..split], &heap_selector(), i64::MAX));

        // Each function's value is rounded.
        let tree = average_tree(chunks, &totals);
        assert!(tree.total().abs_diff(expected) <= 1, "split at {split}: {:?}", folded(&tree));
        assert_eq!(values(totals, &[], i64::MAX), [expected], "split at {split}");
    }
}

#[track_caller]
fn check(pods: &[TestPod], has_duration: bool, expected: u64) {
    check_chunks(&heap_chunks(pods, has_duration), expected);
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
fn pod_does_not_count_while_it_is_away() {
    for has_duration in [true, false] {
        check(&[("a", 0, 10, 10, 100), ("b", 0, 10, 4, 100), ("b", 70, 10, 3, 100)], has_duration, 170);
    }
    check(&[("a", 0, 10, 10, 100), ("b", 0, 90, 2, 50)], false, 110);
}

#[test]
fn upload_interval_affects_neither_stacks_nor_short_steps() {
    for has_duration in [true, false] {
        let chunks = heap_chunks(&[("a", 0, 10, 18, 100), ("b", 25, 60, 3, 50)], has_duration);
        let totals = read_totals(&chunks, &heap_selector(), 10_000);
        assert_eq!(folded(&average_tree(&chunks, &totals)), ["a 100", "b 50"]);
        assert_eq!(values(totals, &[], 10_000), [150; 18]);
    }
}

#[test]
fn workers_with_equal_labels_are_added_if_their_durations_overlap() {
    check(&[("a", 0, 15, 6, 100), ("a", 4, 15, 6, 200), ("a", 8, 15, 6, 300)], true, 600);

    let mut chunks = heap_chunks(&[("a", 0, 15, 12, 100)], false);
    for (round, upload) in (1u64..).zip(&mut chunks) {
        let uptime_s = 15 * round;
        upload.profiles[0].header.duration_ns = uptime_s * 1_000_000_000;
    }
    check_chunks(&chunks, 100);
}

#[test]
fn workers_that_cannot_be_counted_have_a_warning() {
    let has_warning = |pods: &[TestPod], has_duration: bool| {
        read_totals(&heap_chunks(pods, has_duration), &heap_selector(), i64::MAX).level_warning().is_some()
    };
    let workers = [("a", 0, 15, 6, 100), ("a", 4, 15, 6, 200), ("a", 8, 15, 6, 300)];
    assert!(has_warning(&workers, false));
    assert!(!has_warning(&workers, true));
    // Two workers upload rarely but close together, and one process restarts.
    assert!(has_warning(&[("a", 0, 60, 3, 100), ("a", 2, 60, 3, 100)], false));
    assert!(!has_warning(&[("a", 0, 60, 3, 100), ("a", 122, 60, 3, 100)], false));
    assert!(!has_warning(&[("a", 0, 10, 6, 100), ("b", 1, 10, 1, 100)], false));
}

#[test]
fn series_is_zero_in_the_uploads_that_omit_it() {
    let mut chunks = heap_chunks(&[("a", 0, 15, 6, 100)], false);
    for (upload, queue) in chunks.iter_mut().zip(["even", "odd"].into_iter().cycle()) {
        let labels = &mut upload.profiles[0].header.labels;
        *labels = labels.to_builder().set("queue", queue).set(SAMPLE_LABELS_LABEL, "queue").finish();
    }
    check_chunks(&chunks, 100);

    let all = read_totals(&chunks, &heap_selector(), i64::MAX);
    assert_eq!(all.sender_selector(&heap_selector()), None);
    assert_eq!(values(all, &["queue".to_owned()], i64::MAX), [50, 50]);

    let selector =
        ProfileSelector { matchers: vec![vec![Matcher::equal("queue", "odd")]], ..heap_selector() };
    let mut odd = read_totals(&chunks, &selector, i64::MAX);
    let senders = odd.sender_selector(&selector).unwrap();
    odd.set_sender_totals(read_totals(&chunks, &senders, i64::MAX));
    assert_eq!(values(odd, &[], i64::MAX), [50]);
}

#[test]
fn results_of_older_data_nodes_are_averaged_by_profile_count() {
    let chunks = heap_chunks(&[("a", 0, 10, 4, 100), ("b", 0, 10, 4, 50)], true);
    let older = ProfileSelector { lists_snapshots: false, ..heap_selector() };
    let mut totals = read_totals(&chunks[..4], &older, i64::MAX);
    assert_eq!(encode(&ProfileResult::Totals(totals.clone()))[0], 3, "the tag that older proxies decode");

    totals.merge(read_totals(&chunks[4..], &heap_selector(), i64::MAX));
    assert!(totals.level_warning().is_some());
    assert_eq!(average_tree(&chunks, &totals).total(), 150);
    assert_eq!(values(totals, &[], i64::MAX), [150]);
}
