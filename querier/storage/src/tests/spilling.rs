//! Tests of spilling the samples of large memtables to scratch files.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::deletes::of;
use super::*;

const SERIES: u32 = 500;
/// Enough samples per series to trigger a spill.
const MANY: i64 = 150;

/// Returns an incompressible value, which takes eight bytes.
fn value(instance: u32, t_ms: i64) -> f64 {
    (f64::from(instance) + (t_ms - T0) as f64 * 0.7).sin()
}

fn write(node: &Node, times: std::ops::Range<i64>) {
    let samples = |instance| times.clone().map(|t_ms| (t_ms, value(instance, t_ms))).collect::<Vec<_>>();
    node.write(0, batch((0..SERIES).map(|instance| series("a", instance, &samples(instance))).collect()));
}

#[track_caller]
fn check(node: &Node, times: impl Iterator<Item = i64> + Clone) {
    let samples = |instance| times.clone().map(|t_ms| Sample::float(t_ms, value(instance, t_ms))).collect();
    assert!(node.all() == (0..SERIES).map(|instance| (labels("a", instance), samples(instance))).collect());
}

/// Runs maintenance and returns the remaining memory usage per series.
fn maintained(node: &Node) -> u64 {
    assert_eq!(node.store().maintain(NOW).unwrap(), FlushReport::default());
    node.store().memory() / u64::from(SERIES)
}

/// Returns the descriptors of the unlinked files that this process has open in a node's directory.
fn scratch_files(node: &Node) -> Vec<PathBuf> {
    let dir = node.config.dir.canonicalize().unwrap();
    let is_scratch = |to: PathBuf| to.parent() == Some(&dir) && to.to_string_lossy().ends_with("(deleted)");
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten().map(|fd| fd.path());
    open.filter(|fd| fd.read_link().is_ok_and(is_scratch)).collect()
}

#[test]
fn memory_does_not_follow_the_samples_of_a_window() {
    let mut node = Node::new();
    write(&node, T0..T0 + 1);
    let at_first = maintained(&node);
    for round in 0..3 {
        write(&node, T0 + 1 + round * MANY..T0 + 1 + (round + 1) * MANY);
        assert!(node.store().memory() / u64::from(SERIES) > at_first + 1_000);
        assert!(maintained(&node) <= at_first + 10);
    }
    write(&node, T0 + 1 + 3 * MANY..T0 + 500);
    check(&node, T0..T0 + 500);
    node.reopen();
    assert!(node.store().memory() / u64::from(SERIES) <= at_first + 10, "a replay spills too");
    check(&node, T0..T0 + 500);
}

#[test]
fn spilled_samples_are_packed_added_to_deleted_and_written_out() {
    let node = Node::new();
    write(&node, T0 - MANY - 10..T0 - 10);
    maintained(&node);
    write(&node, T0 - 10..T0 - 1);
    write(&node, T0..T0 + MANY);
    maintained(&node);
    let samples = (2 * MANY + 8) as u64 * u64::from(SERIES);
    assert!(node.store().stats().scratch_bytes > 7 * samples, "both windows are spilled");
    check(&node, (T0 - MANY - 10..T0 - 1).chain(T0..T0 + MANY));
    write(&node, T0 - 1..T0);
    check(&node, T0 - MANY - 10..T0 + MANY);
    node.delete(0, &of("a", T0 - 5, T0 + 4));
    maintained(&node);
    let left = (T0 - MANY - 10..T0 - 5).chain(T0 + 5..T0 + MANY);
    check(&node, left.clone());
    node.store().flush().unwrap();
    check(&node, left);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "looks at /proc")]
fn a_shard_has_few_files_and_they_go_with_their_memtables() {
    let node = Node::new();
    write(&node, T0..T0 + 10);
    maintained(&node);
    assert_eq!(scratch_files(&node).len(), 0, "little stays in memory");
    for window in 1..6 {
        write(&node, T0 - window * WINDOW..T0 - window * WINDOW + MANY);
        maintained(&node);
        assert_eq!(scratch_files(&node).len(), window.min(3) as usize);
    }
    node.store().flush().unwrap();
    assert_eq!(scratch_files(&node).len(), 0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "looks at /proc")]
fn a_damaged_file_fences_its_shard_alone_until_a_restart() {
    let mut node = Node::new();
    write(&node, T0..T0 + MANY);
    node.write(1, batch(vec![series("b", 0, &[(T0, 1.0)])]));
    maintained(&node);
    std::fs::write(&scratch_files(&node)[0], b"cut short").unwrap();
    assert!(node.reader().select(&[], T0 - 1, T0, u64::MAX).unwrap_err().is_damage());
    maintained(&node);
    assert!(node.store().damage(ShardId(0)).is_some());
    assert_eq!(node.store().flush().unwrap().samples, 1);
    node.reopen();
    node.delete(1, &of("b", T0, T0));
    check(&node, T0..T0 + MANY);
}

#[test]
fn a_reader_that_may_not_wait_leaves_spilled_samples_to_one_that_may() {
    let node = Node::new();
    write(&node, T0..T0 + MANY);
    let select = |reader: &Reader| reader.select(&[], T0 - 1, T0, u64::MAX).map(|found| found.len());
    let hasty = || node.reader().without_waiting(Instant::now() + Duration::from_secs(60));
    assert_eq!(select(&hasty()).unwrap(), SERIES as usize);
    maintained(&node);
    assert!(matches!(select(&hasty()), Err(Error::Cancelled)));
    let patient = node.reader();
    assert_eq!((select(&patient).unwrap(), patient.has_needed_files()), (SERIES as usize, true));
}
