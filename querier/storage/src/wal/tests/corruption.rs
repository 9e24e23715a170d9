//! A torn tail is truncated; any other corruption is reported.

use super::lossy_files::Contents;
use super::*;

#[test]
fn a_torn_tail_is_cut_at_any_byte() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 1 << 20).unwrap();
    (1..=3).for_each(|seq| log.append_and_wait(vec![entry(0, seq)]).unwrap());
    drop(log);
    let full = files.disk.lock().files.values().next().unwrap().bytes.clone();
    let path = segment::path(Path::new("log"), 1);
    let ends: Vec<usize> =
        segment::records(&full).map(|r| r.unwrap().0).map(|r| r.offset as usize + r.len as usize).collect();
    for len in 0..full.len() {
        let cut = LossyFiles::default();
        cut.disk.lock().files.insert(path.clone(), Contents::durable(full[..len].to_vec()));
        let (log, replayed) = open(&cut, 1 << 20).unwrap();
        let whole = ends.iter().filter(|end| **end <= len).count();
        assert_eq!(replayed.len(), whole, "cut at {len}");
        log.append_and_wait(vec![entry(0, whole as u64 + 1)]).unwrap();
        drop(log);
        assert_eq!(open(&cut, 1 << 20).unwrap().1.len(), whole + 1);
    }
}

#[test]
fn a_flipped_byte_before_synced_records_is_reported_with_its_place() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 1 << 20).unwrap();
    (1..=3).for_each(|seq| log.append_and_wait(vec![entry(0, seq)]).unwrap());
    drop(log);
    files.flip(30);
    let error = error_of(open(&files, 1 << 20)).to_string();
    assert!(error.contains("00000000000000000001.log at byte 8"), "{error}");
    assert!(error.contains("copied again"), "{error}");
}

#[test]
fn damage_in_an_older_segment_is_no_torn_tail() {
    let files = LossyFiles::default();
    let (log, _) = open(&files, 100).unwrap();
    (1..=9).for_each(|seq| log.append_and_wait(vec![entry(0, seq)]).unwrap());
    drop(log);
    let last = files.disk.lock().files.values().next().unwrap().bytes.len() - 1;
    files.flip(last);
    assert!(matches!(error_of(open(&files, 100)), Error::Corrupt(_)));
}

#[test]
fn a_segment_that_a_full_disk_has_torn_stays_the_last() {
    let files = LossyFiles::default();
    // The first entry fills the segment, which has not been synced yet when the second append fails.
    let opened = Opened::open(config(FsyncMode::Interval(500), 1_000), Arc::new(files.clone())).unwrap();
    let log = opened.start(Box::new(RecordingApplier::default())).unwrap();
    let large = |seq| Entry { payload: vec![7; 2_000].into(), ..entry(0, seq) };
    files.disk.lock().room = Some(3_000);
    log.append_and_wait(vec![large(1)]).unwrap();
    let is_torn = log.append_and_wait(vec![large(2)]).is_err();
    while files.disk.lock().files.values().next().unwrap().synced < 2_000 {
        std::thread::yield_now();
    }
    drop(log);
    files.disk.lock().room = None;
    assert_eq!(open(&files, 1_000).unwrap().1.len(), if is_torn { 1 } else { 2 });
}

#[test]
fn a_newer_segment_is_named_as_such() {
    let files = LossyFiles::default();
    drop(open(&files, 1 << 20).unwrap());
    files.disk.lock().files.values_mut().next().unwrap().bytes[7] = 9;
    assert!(matches!(error_of(open(&files, 1 << 20)), Error::NewerFormat { found: 9, known: 1 }));
}
