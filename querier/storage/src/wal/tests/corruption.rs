//! A torn tail is truncated; any other corruption is reported.

use super::lossy_files::FileContents;
use super::*;

#[test]
fn recovers_from_torn_tail_at_any_offset() {
    let files = LossyFileSystem::default();
    let (wal, _) = open(&files, 1 << 20).unwrap();
    (1..=3).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    drop(wal);
    let full = files.disk.lock().files.values().next().unwrap().bytes.clone();
    let path = segment::path(Path::new("log"), 1);
    let ends: Vec<usize> =
        segment::records(&full).map(|r| r.unwrap().0).map(|r| r.offset as usize + r.len as usize).collect();
    for len in 0..full.len() {
        let truncated = LossyFileSystem::default();
        truncated.disk.lock().files.insert(path.clone(), FileContents::durable(full[..len].to_vec()));
        let (wal, replayed) = open(&truncated, 1 << 20).unwrap();
        let complete = ends.iter().filter(|end| **end <= len).count();
        assert_eq!(replayed.len(), complete, "truncated at {len}");
        wal.append_and_wait(vec![entry(0, complete as u64 + 1)]).unwrap();
        drop(wal);
        assert_eq!(open(&truncated, 1 << 20).unwrap().1.len(), complete + 1);
    }
}

#[test]
fn reports_file_and_offset_of_corruption_in_synced_data() {
    let files = LossyFileSystem::default();
    let (wal, _) = open(&files, 1 << 20).unwrap();
    (1..=3).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    drop(wal);
    files.flip_bit(30);
    let error = expect_error(open(&files, 1 << 20)).to_string();
    assert!(error.contains("00000000000000000001.log at byte 8"), "{error}");
    assert!(error.contains("copied again"), "{error}");
}

#[test]
fn corruption_at_end_of_closed_segment_is_an_error() {
    let files = LossyFileSystem::default();
    let (wal, _) = open(&files, 100).unwrap();
    (1..=9).for_each(|seq| wal.append_and_wait(vec![entry(0, seq)]).unwrap());
    drop(wal);
    let last = files.disk.lock().files.values().next().unwrap().bytes.len() - 1;
    files.flip_bit(last);
    assert!(matches!(expect_error(open(&files, 100)), Error::Corrupt(_)));
}

#[test]
fn does_not_roll_segment_torn_by_full_disk() {
    let files = LossyFileSystem::default();
    // The first entry fills the segment, which has not been synced yet when the second append fails.
    let recovered =
        RecoveredWal::open(config(FsyncMode::Interval(500), 1_000), Arc::new(files.clone())).unwrap();
    let wal = recovered.start(Box::new(RecordingApplier::default())).unwrap();
    let large = |seq| WalEntry { payload: vec![7; 2_000].into(), ..entry(0, seq) };
    files.disk.lock().max_file_bytes = Some(3_000);
    wal.append_and_wait(vec![large(1)]).unwrap();
    let is_torn = wal.append_and_wait(vec![large(2)]).is_err();
    while files.disk.lock().files.values().next().unwrap().synced_len < 2_000 {
        std::thread::yield_now();
    }
    drop(wal);
    files.disk.lock().max_file_bytes = None;
    assert_eq!(open(&files, 1_000).unwrap().1.len(), if is_torn { 1 } else { 2 });
}

#[test]
fn reports_newer_segment_format() {
    let files = LossyFileSystem::default();
    drop(open(&files, 1 << 20).unwrap());
    files.disk.lock().files.values_mut().next().unwrap().bytes[7] = 9;
    assert!(matches!(expect_error(open(&files, 1 << 20)), Error::NewerFormat { found: 9, supported: 1 }));
}
