//! Verifies a rotating share of the reusable files, so that a corrupt file does not affect all later backups.

use std::collections::HashMap;
use std::time::Instant;

use futures::StreamExt;
use jiff::Timestamp;
use tricord_object_storage::StorageLocation;
use tricord_runtime::ByteThrottle;
use xxhash_rust::xxh3::xxh3_64;

use crate::manifest::PartFile;
use crate::parts::{MAX_CONCURRENT_TRANSFERS, verify_part};
use crate::progress::{ProgressCounters, ProgressReporter};

/// Each file is due once in this period, however often backups run.
const ROTATION_PERIOD_S: i64 = 30 * 86_400;
/// Each backup verifies at least this much, so a small location is always verified completely.
const MIN_VERIFIED_BYTES: u64 = 16 << 20;

/// Verifies the files that have become due since the `previous` backup, and removes the failures from `files`.
pub(crate) async fn discard_corrupt_files(
    location: &StorageLocation,
    files: &mut HashMap<String, PartFile>,
    previous: Timestamp,
    throttle: &ByteThrottle,
    reporter: ProgressReporter,
) {
    let due = select_due(files, previous.as_second(), Timestamp::now().as_second());
    let progress = &ProgressCounters::default();
    let verify = |(hash, file): (String, PartFile)| async move {
        tokio::time::sleep(throttle.reserve(Instant::now(), file.bytes as usize)).await;
        (hash, verify_part(location, &file, progress).await)
    };

    let mut results = futures::stream::iter(due).map(verify).buffer_unordered(MAX_CONCURRENT_TRANSFERS);
    while let Some((hash, result)) = results.next().await {
        if let Err(error) = result {
            reporter.report_message(format!("{error:#}; this backup does not reuse the file"));
            files.remove(&hash);
        }
    }
}

fn select_due(files: &HashMap<String, PartFile>, previous_s: i64, now_s: i64) -> Vec<(String, PartFile)> {
    let due_after_s = |file: &PartFile| {
        (i64::from(xxh3_64(file.name.as_bytes()) as u32) - previous_s).rem_euclid(ROTATION_PERIOD_S)
    };
    let mut sorted: Vec<_> = files.iter().collect();
    sorted.sort_by_cached_key(|(_, file)| due_after_s(file));

    let mut bytes = 0;
    let due = sorted.into_iter().take_while(|(_, file)| {
        let is_due = bytes < MIN_VERIFIED_BYTES || due_after_s(file) <= now_s - previous_s;
        bytes += file.bytes;
        is_due
    });
    due.map(|(hash, file)| (hash.clone(), file.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::PartEncoding;

    #[test]
    fn daily_backups_verify_a_share_each_and_everything_in_one_period() {
        let content = PartEncoding::Compressed { sha256: String::new(), length: 0 };
        let file =
            |name| PartFile { name, bytes: MIN_VERIFIED_BYTES, cold_file: None, content: content.clone() };
        let files: HashMap<_, _> =
            (0..3_000).map(|number| (number.to_string(), file(number.to_string()))).collect();

        let mut verified = HashMap::new();
        for day in 20_000..20_030 {
            let due = select_due(&files, day * 86_400, (day + 1) * 86_400);
            assert!(due.len() < 200, "{}", due.len());
            verified.extend(due);
        }
        assert_eq!(verified.len(), files.len());
    }
}
