//! Tests of the expiry, the budget and the state row of the retry histories.

use std::ops::Range;

use tricord_model::DeletionSpec;

use super::*;
use crate::tombstone::{WHOLE_TENANT_ARCHIVE, decode_payload, delete_payload};

const MINUTE_MS: i64 = 60_000;
const FLOOR: u64 = MIN_HASHES as u64;

fn tenant(name: &str) -> Tenant {
    Tenant::from_internal_name(name).unwrap()
}

impl DedupWindow {
    /// Applies each hash in the entry with the same number.
    fn write(&mut self, name: &str, hashes: Range<u64>) {
        let tenant = tenant(name);
        hashes.for_each(|hash| self.for_tenant(&tenant).apply(Seq(hash), hash));
    }

    fn delete(&mut self, name: &str, seq: u64, deletion: &DeletionSpec) {
        let payload = delete_payload(&tenant(name), deletion);
        self.apply_delete(&Arc::new(decode_payload(&payload, Seq(seq)).unwrap()));
    }

    /// Returns the number of deletes after each hash, or `None` if it is unknown.
    fn look_up<const N: usize>(&mut self, name: &str, hashes: [u64; N]) -> [Option<usize>; N] {
        hashes.map(|hash| self.for_tenant(&tenant(name)).deletes_since(hash).map(<[_]>::len))
    }

    fn run_minutes(&mut self, minutes: Range<i64>, budget_bytes: u64) {
        minutes.for_each(|minute| self.maintain(minute * MINUTE_MS, budget_bytes));
    }

    fn reload(&self, through: u64) -> Self {
        Self::from_row(&self.updated_row(Seq(through)).unwrap()).unwrap()
    }
}

fn log_deletion() -> DeletionSpec {
    DeletionSpec { log_query: Some(r#"{app="a"} |= "secret""#.to_owned()), ..DeletionSpec::default() }
}

#[test]
fn keeps_hashes_for_the_retry_period_despite_a_clock_jump() {
    let mut window = DedupWindow::default();
    window.write("shop", 0..FLOOR + 10);
    window.run_minutes(0..5, u64::MAX);
    window.run_minutes(1_005..1_011, u64::MAX);
    assert_eq!(window.look_up("shop", [0]), [Some(0)]);

    window.run_minutes(1_011..1_012, u64::MAX);
    assert_eq!(window.look_up("shop", [9, 10]), [None, Some(0)]);
    assert_eq!(window.covered_ms(), RETRY_PERIOD_MS);
}

#[test]
fn budget_shortens_only_the_history_of_the_busiest_tenant() {
    let mut window = DedupWindow::default();
    window.run_minutes(0..1, 0);
    window.write("quiet", 0..10);
    window.write("busy", 10..20);
    window.run_minutes(1..3, 0);
    window.write("busy", 20..FLOOR + 5);
    window.run_minutes(3..4, 0);

    assert_eq!(window.look_up("quiet", [0, 15]), [Some(0), None]);
    assert_eq!(window.look_up("busy", [14, 15]), [None, Some(0)]);
    assert_eq!(window.covered_ms(), 2 * MINUTE_MS);
    assert_eq!(window.reload(16).look_up("busy", [14, 16, 17]), [None, Some(0), None]);

    window.run_minutes(4..13, 0);
    assert_eq!(window.covered_ms(), RETRY_PERIOD_MS);
}

#[test]
fn row_has_exactly_the_hashes_and_deletes_of_its_entries() {
    let first = u64::from(u32::MAX) - 1;
    let hashes = [first, first + 2, 9];
    let mut window = DedupWindow::default();
    window.for_tenant(&tenant("shop")).insert(9);
    window.write("shop", first..first + 1);
    window.delete("shop", first + 1, &log_deletion());
    window.write("shop", first + 2..first + 3);
    window.for_tenant(&tenant("shop")).apply(Seq(first + 3), first);

    for (through, expected) in [
        (first, [Some(0), None, None]),
        (first + 1, [Some(1), None, None]),
        (first + 2, [Some(1), Some(0), None]),
        (first + 3, [Some(0), Some(0), None]),
    ] {
        assert_eq!(window.reload(through).look_up("shop", hashes), expected, "{through}");
        window.mark_persisted(Seq(through));
        assert_eq!(window.updated_row(Seq(through)), None);
    }
}

#[test]
fn filter_of_a_delete_leaves_the_row_with_the_earlier_hashes() {
    let has_secret = |window: &DedupWindow| {
        String::from_utf8_lossy(&window.updated_row(Seq(3)).unwrap()).contains("secret")
    };
    let mut window = DedupWindow::default();
    window.write("shop", 1..2);
    window.delete("shop", 2, &log_deletion());
    window.write("shop", 3..4);
    assert!(has_secret(&window));

    window.mark_persisted(Seq(3));
    window.run_minutes(0..12, u64::MAX);
    assert!(!has_secret(&window));
    assert_eq!(window.look_up("shop", [1, 3]), [None, Some(0)]);
}

#[test]
fn tenant_deletion_removes_only_the_hashes_of_the_tenant_and_its_archives() {
    let names = ["shop", "shop/slos", "shop-eu"];
    let mut window = DedupWindow::default();
    names.iter().for_each(|name| window.write(name, 1..2));

    let mut window = window.reload(1);
    window.delete(&format!("shop/{WHOLE_TENANT_ARCHIVE}"), 2, &DeletionSpec::whole_archive());
    assert_eq!(names.map(|name| window.reload(2).look_up(name, [1])), [[None], [None], [Some(0)]]);
}

#[test]
fn exchanges_rows_with_the_last_release() {
    let released_hash = |hash: u64| (hash ^ xxhash_rust::xxh3::xxh3_64_with_seed(b"shop", 0)).to_le_bytes();
    let deletion_marker = [0xff; 8];
    let mut window =
        DedupWindow::from_row(&[released_hash(1), deletion_marker, released_hash(2)].concat()).unwrap();
    window.delete("shop", 3, &log_deletion());
    window.write("shop", 4..5);

    let mut row = window.updated_row(Seq(4)).unwrap();
    assert!([2, 4].iter().all(|hash| row.as_chunks().0.contains(&released_hash(*hash))));
    assert!(DedupWindow::from_row(&row[..row.len() - 8]).is_err());

    row.extend(released_hash(5));
    assert_eq!(
        DedupWindow::from_row(&row).unwrap().look_up("shop", [1, 2, 4, 5]),
        [None, Some(1), Some(0), Some(1)]
    );
}
