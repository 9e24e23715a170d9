//! Tests of merging log lines and volume series, and of sampling lines at an interval.

use proptest::prelude::*;
use tricord_fragment::log::{LineLabels, LogLine};

use super::*;

fn labels(stream: &[(&str, &str)], metadata: &[(&str, &str)], parsed: &[(&str, &str)]) -> LineLabels {
    let own =
        |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    LineLabels { stream: own(stream), metadata: own(metadata), parsed: own(parsed) }
}

fn line(time_ns: i64, stream: u64, labels: u32, text: &str) -> LogLine {
    LogLine { time_ns, stream, nth: 0, labels, text: text.to_owned() }
}

fn texts(lines: &LogLines) -> Vec<&str> {
    lines.lines.iter().map(|line| line.text.as_str()).collect()
}

#[test]
fn sets_of_names_add_up_by_name() {
    let series = |names: &[&str], points: &[(i64, f64)]| Series {
        labels: names.iter().map(|name| ((*name).to_owned(), String::new())).collect(),
        points: points.to_vec(),
    };
    let sets = vec![series(&["app", "city"], &[(1, 2.0), (2, 3.0)]), series(&["app", "pod"], &[(2, 4.0)])];
    let found = by_name(sets, |name| name != "pod");
    assert_eq!(found, [series(&["app"], &[(1, 2.0), (2, 7.0)]), series(&["city"], &[(1, 2.0), (2, 3.0)])]);
}

#[test]
fn lines_of_shards_are_put_in_order_and_keep_their_labels() {
    let one = LogLines {
        labels: vec![labels(&[("a", "1")], &[], &[])],
        lines: vec![line(1, 7, 0, "first"), line(5, 7, 0, "arrived first"), line(5, 7, 0, "arrived next")],
    };
    let two = LogLines {
        labels: vec![labels(&[("a", "2")], &[], &[]), labels(&[("a", "3")], &[], &[])],
        lines: vec![line(5, 3, 1, "lesser stream"), line(9, 3, 0, "last")],
    };
    let partials = |forward: bool| {
        [&one, &two].map(|lines| {
            let mut lines = lines.clone();
            if !forward {
                lines.lines.reverse();
            }
            Partial::of(PartialBody::LogLines(lines))
        })
    };
    let merged = lines(partials(true).to_vec(), 10, true).unwrap();
    assert_eq!(texts(&merged), ["first", "lesser stream", "arrived first", "arrived next", "last"]);
    let of = |at: usize| merged.labels[merged.lines[at].labels as usize].stream[0].1.as_str();
    assert_eq!([0, 1, 2, 4].map(of), ["1", "3", "1", "2"]);
    let merged = lines(partials(false).to_vec(), 3, false).unwrap();
    assert_eq!(texts(&merged), ["last", "arrived next", "arrived first"]);
    assert!(streams(partials(true).to_vec()).is_err());
}

#[test]
fn spaced_lines_are_an_interval_apart_over_all_pages() {
    let page = |times: &[i64]| LogLines {
        labels: vec![LineLabels::default()],
        lines: times.iter().map(|time| line(*time, 1, 0, "")).collect(),
    };
    let mut spaced = IntervalSampler::new(15);
    assert_eq!(spaced.take(page(&[50, 49, 40, 35])), 2);
    assert_eq!(spaced.take(page(&[30, 21, 20, 19])), 1);
    assert_eq!((spaced.len(), spaced.last_ns()), (3, Some(20)));
    let times: Vec<i64> = spaced.first(2).lines.iter().map(|line| line.time_ns).collect();
    assert_eq!(times, [50, 35]);
}

proptest! {
    #[test]
    fn the_order_of_partials_does_not_matter(
        shards in proptest::collection::vec(proptest::collection::vec((0i64..5, 0u64..3), 0..8), 0..4),
        limit in 0usize..12,
        forward: bool,
    ) {
        let partials: Vec<Partial> = shards.iter().enumerate().map(|(shard, found)| {
            let mut found: Vec<LogLine> = found.iter().enumerate().map(|(at, (time, stream))| {
                // A stream id includes the shard, so ids differ between shards.
                line(*time, stream * 4 + shard as u64, 0, &format!("{shard}/{at}"))
            }).collect();
            found.sort_by_key(|line| (line.time_ns, line.stream));
            if !forward {
                found.reverse();
            }
            Partial::of(PartialBody::LogLines(LogLines { labels: vec![LineLabels::default()], lines: found }))
        }).collect();
        let mut reversed = partials.clone();
        reversed.reverse();
        let (one, other) = (lines(partials, limit, forward).unwrap(), lines(reversed, limit, forward).unwrap());
        prop_assert_eq!(texts(&one), texts(&other));
    }
}
