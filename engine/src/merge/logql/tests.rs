//! Tests of merging log lines and volume series, and of sampling lines at an interval.

use proptest::prelude::*;
use tricord_fragment::log::{LineLabels, LogLine};

use super::*;

fn labels(stream: &[(&str, &str)], metadata: &[(&str, &str)], parsed: &[(&str, &str)]) -> LineLabels {
    let to_owned_pairs =
        |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    LineLabels {
        stream: to_owned_pairs(stream),
        metadata: to_owned_pairs(metadata),
        parsed: to_owned_pairs(parsed),
    }
}

fn line(time_ns: i64, stream: u64, labels: u32, text: &str) -> LogLine {
    LogLine { time_ns, stream, ordinal: 0, labels_index: labels, text: text.to_owned() }
}

fn line_texts(lines: &LogLines) -> Vec<&str> {
    lines.lines.iter().map(|line| line.text.as_str()).collect()
}

#[test]
fn sums_name_sets_by_label_name() {
    let series = |names: &[&str], points: &[(i64, f64)]| MetricSeries {
        labels: names.iter().map(|name| ((*name).to_owned(), String::new())).collect(),
        points: points.to_vec(),
    };
    let sets = vec![series(&["app", "city"], &[(1, 2.0), (2, 3.0)]), series(&["app", "pod"], &[(2, 4.0)])];
    let sums = sum_by_label_name(sets, |name| name != "pod");
    assert_eq!(sums, [series(&["app"], &[(1, 2.0), (2, 7.0)]), series(&["city"], &[(1, 2.0), (2, 3.0)])]);
}

#[test]
fn sorts_lines_across_shards_and_preserves_labels() {
    let first_shard = LogLines {
        labels: vec![labels(&[("a", "1")], &[], &[])],
        lines: vec![line(1, 7, 0, "first"), line(5, 7, 0, "arrived first"), line(5, 7, 0, "arrived next")],
    };
    let second_shard = LogLines {
        labels: vec![labels(&[("a", "2")], &[], &[]), labels(&[("a", "3")], &[], &[])],
        lines: vec![line(5, 3, 1, "lesser stream"), line(9, 3, 0, "last")],
    };
    let partials = |forward: bool| {
        [&first_shard, &second_shard].map(|lines| {
            let mut lines = lines.clone();
            if !forward {
                lines.lines.reverse();
            }
            Partial::new(PartialBody::LogLines(lines))
        })
    };
    let merged = merge_lines(partials(true).to_vec(), 10, true).unwrap();
    assert_eq!(line_texts(&merged), ["first", "lesser stream", "arrived first", "arrived next", "last"]);
    let stream_label =
        |index: usize| merged.labels[merged.lines[index].labels_index as usize].stream[0].1.as_str();
    assert_eq!([0, 1, 2, 4].map(stream_label), ["1", "3", "1", "2"]);
    let merged = merge_lines(partials(false).to_vec(), 3, false).unwrap();
    assert_eq!(line_texts(&merged), ["last", "arrived next", "arrived first"]);
    assert!(merge_streams(partials(true).to_vec()).is_err());
}

#[test]
fn sampler_keeps_interval_across_pages() {
    let page = |times: &[i64]| LogLines {
        labels: vec![LineLabels::default()],
        lines: times.iter().map(|time| line(*time, 1, 0, "")).collect(),
    };
    let mut sampler = IntervalSampler::new(15);
    assert_eq!(sampler.add(page(&[50, 49, 40, 35])), 2);
    assert_eq!(sampler.add(page(&[30, 21, 20, 19])), 1);
    assert_eq!((sampler.len(), sampler.last_ns()), (3, Some(20)));
    let times: Vec<i64> = sampler.into_lines(2).lines.iter().map(|line| line.time_ns).collect();
    assert_eq!(times, [50, 35]);
}

proptest! {
    #[test]
    fn result_is_independent_of_partial_order(
        shards in proptest::collection::vec(proptest::collection::vec((0i64..5, 0u64..3), 0..8), 0..4),
        limit in 0usize..12,
        forward: bool,
    ) {
        let partials: Vec<Partial> = shards.iter().enumerate().map(|(shard, shard_lines)| {
            let mut shard_lines: Vec<LogLine> = shard_lines.iter().enumerate().map(|(index, (time, stream))| {
                // A stream ID includes the shard, so IDs differ between shards.
                line(*time, stream * 4 + shard as u64, 0, &format!("{shard}/{index}"))
            }).collect();
            shard_lines.sort_by_key(|line| (line.time_ns, line.stream));
            if !forward {
                shard_lines.reverse();
            }
            Partial::new(PartialBody::LogLines(LogLines { labels: vec![LineLabels::default()], lines: shard_lines }))
        }).collect();
        let mut reversed = partials.clone();
        reversed.reverse();
        let (in_order, in_reverse) = (merge_lines(partials, limit, forward).unwrap(), merge_lines(reversed, limit, forward).unwrap());
        prop_assert_eq!(line_texts(&in_order), line_texts(&in_reverse));
    }
}
