//! Selects the blocks to import from a Prometheus data directory or a copy of a Thanos bucket.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tricord_model::{Labels, format_timestamp};

use super::external_labels::check_merged_sources;
use super::meta::BlockMeta;
use crate::error::Error;
use crate::filter::SeriesFilter;

/// Length of a ULID, which is the name of a block's directory.
const ULID_LEN: usize = 26;

/// Returns the blocks in `dir` that may have series for `filter`. Describes skipped data in `warnings`.
pub(super) fn select_blocks(
    dir: &Path,
    filter: &SeriesFilter,
    warnings: &mut Vec<String>,
) -> Result<Vec<BlockMeta>, Error> {
    let (mut blocks, mut marked_count) = (Vec::new(), 0);
    for path in find_blocks(dir).map_err(|error| error.at(dir.display()))? {
        let has_file =
            |name: &str| path.join(name).try_exists().map_err(|error| Error::from(error).at(path.display()));
        if has_file("deletion-mark.json")? {
            marked_count += 1;
        } else if has_file("meta.json")? {
            blocks.push(BlockMeta::read(&path)?);
        } else {
            warnings.push(format!(
                "skipping {}, which has no meta.json; its upload, copy or deletion is incomplete",
                path.display()
            ));
        }
    }
    if marked_count > 0 {
        warnings.push(format!(
            "skipping blocks that are marked for deletion: {marked_count}; to import one, remove its \
             deletion-mark.json"
        ));
    }

    // The inputs of a compaction remain for a short time, and may contain samples that it deleted.
    let obsolete: Vec<String> = blocks.iter().flat_map(BlockMeta::obsolete_ids).collect();
    blocks.retain(|block| !obsolete.contains(&block.ulid));

    // A deduplicating compactor removes the replica label, so all blocks decide which names are external.
    let mut dropped_external_names = filter.dropped_names.clone();
    dropped_external_names.retain(|name| {
        let is_replaced = filter.added_labels.iter().any(|label| label.0 == *name);
        !is_replaced && blocks.iter().any(|block| block.external_labels.get(name).is_some())
    });
    for block in &mut blocks {
        block.dropped_external_names.clone_from(&dropped_external_names);
    }

    let (blocks, unmatched): (Vec<_>, Vec<_>) =
        blocks.into_iter().partition(|block| block.external_labels.may_match(filter));
    warnings.extend(describe_unmatched(&Vec::from_iter(&unmatched), filter));

    let (downsampled, raw): (Vec<_>, Vec<_>) = blocks.into_iter().partition(BlockMeta::is_downsampled);
    warnings.extend(describe_downsampled(&downsampled, &raw));
    warnings.extend(check_merged_sources(raw.iter().map(|block| &block.external_labels), filter)?);
    Ok(raw)
}

fn find_blocks(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    if dir.join("meta.json").exists() {
        return Ok(vec![dir.to_owned()]);
    }
    let mut blocks = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.as_encoded_bytes();
        if name.len() == ULID_LEN && name.iter().all(u8::is_ascii_alphanumeric) && entry.path().is_dir() {
            blocks.push(entry.path());
        }
    }
    Ok(blocks)
}

/// Returns a warning for each set of external labels among `blocks`, in which `filter` selects no series.
pub(super) fn describe_unmatched(blocks: &[&BlockMeta], filter: &SeriesFilter) -> Vec<String> {
    let mut flags = String::new();
    for selector in &filter.selectors {
        let matchers: Vec<String> = selector.iter().map(ToString::to_string).collect();
        flags += &format!(" --match '{{{}}}'", matchers.join(","));
    }

    let mut by_source: BTreeMap<Labels, Vec<&BlockMeta>> = BTreeMap::new();
    for &block in blocks {
        by_source.entry(block.external_labels.to_labels()).or_default().push(block);
    }

    let mut warnings = Vec::new();
    for (labels, blocks) in by_source {
        let start = format_timestamp(blocks.iter().map(|block| block.min_time).min().unwrap_or_default());
        let end = format_timestamp(blocks.iter().map(|block| block.max_time).max().unwrap_or_default());
        warnings.push(format!(
            "skipping blocks that have no series for{flags}: {}, with the external labels {labels}, between \
             {start} and {end}",
            blocks.len()
        ));
    }
    warnings
}

/// Returns the warning about skipped downsampled blocks, with the history that no raw block has.
fn describe_downsampled(downsampled: &[BlockMeta], raw: &[BlockMeta]) -> Option<String> {
    if downsampled.is_empty() {
        return None;
    }
    let warning = format!("skipping blocks that Thanos has downsampled: {}", downsampled.len());

    let missing: Vec<&BlockMeta> =
        downsampled.iter().filter(|block| !raw.iter().any(|other| other.overlaps(block))).collect();
    let start_ms = missing.iter().map(|block| block.min_time).min();
    let end_ms = missing.iter().map(|block| block.max_time).max();

    Some(match start_ms.zip(end_ms) {
        Some((start_ms, end_ms)) => format!(
            "{warning}; some history between {} and {} has no raw blocks and is not imported",
            format_timestamp(start_ms),
            format_timestamp(end_ms)
        ),
        None => warning,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;
    use tricord_model::time_units::HOUR_MS;
    use tricord_model::{MatchOp, Matcher};

    use super::*;

    /// Writes the metadata of a block that covers one hour, and returns its directory.
    fn write_block(bucket: &Path, id: u8, site: &str, hour: i64, resolution: i64) -> PathBuf {
        let dir = bucket.join(format!("{id:026}"));
        let meta = json!({
            "ulid": id.to_string(), "version": 1, "minTime": hour * HOUR_MS, "maxTime": (hour + 1) * HOUR_MS,
            "thanos": {"labels": {"site": site}, "downsample": {"resolution": resolution}},
        });
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("meta.json"), meta.to_string()).unwrap();
        dir
    }

    /// Returns the IDs of the selected blocks, followed by the warnings.
    fn select(bucket: &Path, filter: &SeriesFilter) -> Result<String, Error> {
        let mut warnings = Vec::new();
        let blocks = select_blocks(bucket, filter, &mut warnings)?;
        let mut ids: Vec<String> = blocks.into_iter().map(|block| block.ulid).collect();
        ids.sort();
        Ok(format!("[{}] {}", ids.join(" "), warnings.join("\n")))
    }

    #[test]
    fn skips_incomplete_marked_and_downsampled_blocks() {
        let temp = tempfile::tempdir().unwrap();
        let bucket = temp.path();
        write_block(bucket, 1, "eu", 5, 0);
        write_block(bucket, 2, "eu", 5, 300_000);
        fs::write(write_block(bucket, 3, "eu", 5, 0).join("deletion-mark.json"), "{}").unwrap();
        fs::remove_file(write_block(bucket, 4, "eu", 6, 0).join("meta.json")).unwrap();

        let result = select(bucket, &SeriesFilter::default()).unwrap();
        for expected in ["[1] ", "04, which has no meta.json", "marked for deletion: 1;", "downsampled: 1"] {
            assert!(result.contains(expected) && !result.contains("no raw blocks"), "{expected}: {result}");
        }

        write_block(bucket, 5, "eu", 4, 300_000);
        write_block(bucket, 6, "us", 5, 300_000);
        let result = select(bucket, &SeriesFilter::default()).unwrap();
        let range =
            format!("between {} and {}", format_timestamp(4 * HOUR_MS), format_timestamp(6 * HOUR_MS));
        assert!(result.starts_with("[1] ") && result.contains(&range), "{result}");
    }

    #[test]
    fn blocks_of_different_servers_are_merged_only_on_request() {
        let temp = tempfile::tempdir().unwrap();
        let bucket = temp.path();
        write_block(bucket, 1, "eu", 0, 0);
        write_block(bucket, 2, "us", 0, 0);
        let equal = |name: &str, value: &str| Matcher::new(name, MatchOp::Equal, value).unwrap();

        let mut filter = SeriesFilter::default();
        assert_eq!(select(bucket, &filter).unwrap(), "[1 2] ");

        filter.added_labels.push(("site".to_owned(), "all".to_owned()));
        let error = select(bucket, &filter).unwrap_err().to_string();
        assert!(error.contains(r#"add --match '{site!="us"}'"#), "{error}");

        filter.selectors = vec![vec![equal("site", "us"), equal("job", "a")]];
        let result = select(bucket, &filter).unwrap();
        let skipped = r#"--match '{site="us",job="a"}': 1, with the external labels {site="eu"}, between"#;
        assert!(result.starts_with("[2] skipping") && result.contains(skipped), "{result}");
        filter.selectors = vec![vec![equal("site", "other")]];
        assert!(select(bucket, &filter).unwrap().starts_with("[] skipping blocks that have no series"));

        filter.selectors.clear();
        filter.dropped_names.push("site".to_owned());
        assert!(select(bucket, &filter).unwrap().starts_with("[1 2] --drop-label site merges"));
    }
}
