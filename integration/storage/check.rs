//! Tests of corruption in a stopped node's data directory. `tricord check` must report it without modifying
//! any file, and after a restart, queries over the affected time range must warn or fail.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_model::time_units::HOUR_MS;
use tricord_testkit::{RemoteSeries, SingleProcess};

use crate::BINARY;

fn run_check(dir: &Path, flags: &[&str]) -> Result<Output> {
    Ok(Command::new(BINARY).arg("check").args(flags).arg(dir).output()?)
}

/// Runs `tricord check` on a directory that must be corrupt, and returns the findings.
fn check_findings(dir: &Path) -> Result<Vec<Value>> {
    let output = run_check(dir, &["--json"])?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.code() == Some(1),
        "{}: {text} {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    let report: Value = serde_json::from_str(&text)?;
    ensure!(report["clean"] == false, "{text}");
    Ok(report["findings"].as_array().context("findings")?.clone())
}

/// Returns the contents of every file under `dir`.
pub(crate) fn read_all_files(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut contents = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            contents.extend(read_all_files(&path)?);
        } else {
            contents.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(contents)
}

fn find_file(dir: &Path, path_part: &str) -> Result<PathBuf> {
    let is_match =
        |path: &&PathBuf| path.strip_prefix(dir).is_ok_and(|path| path.to_string_lossy().contains(path_part));
    read_all_files(dir)?.keys().find(is_match).cloned().with_context(|| format!("no file {path_part}"))
}

/// A temporary copy of a data directory that a test can corrupt.
struct DataDirCopy {
    dir: tempfile::TempDir,
}

impl DataDirCopy {
    fn from_dir(from: &Path) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        for (path, bytes) in read_all_files(from)? {
            let to = dir.path().join(path.strip_prefix(from)?);
            std::fs::create_dir_all(to.parent().context("path has no parent")?)?;
            std::fs::write(to, bytes)?;
        }
        Ok(Self { dir })
    }

    fn modify_file(&self, path_part: &str, corrupt: impl FnOnce(&mut Vec<u8>)) -> Result<PathBuf> {
        let path = find_file(self.dir.path(), path_part)?;
        let mut bytes = std::fs::read(&path)?;
        corrupt(&mut bytes);
        std::fs::write(&path, bytes)?;
        Ok(path)
    }
}

fn flip_middle_bit(bytes: &mut [u8]) {
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
}

/// Writes samples at both timestamps to a new node, checks that `tricord check` rejects the running node, and
/// stops it.
async fn populate_and_stop_node(old_ms: i64, now_ms: i64) -> Result<SingleProcess> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    for round in 0..3 {
        let series = (0..200).map(|n| {
            let instance = format!("host-{n}");
            let series = RemoteSeries::new("load", &[("job", "a"), ("instance", &instance)]);
            series
                .with_sample(old_ms + round, f64::from(n) * 0.37)
                .with_sample(now_ms + round, f64::from(n) * 0.73)
        });
        client.remote_write(&series.collect::<Vec<_>>()).await?;
    }
    let output = run_check(&tricord.data_dir(), &[])?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let lock_error = format!("is in use by process {}", tricord.process().pid());
    ensure!(output.status.code() == Some(2) && stderr.contains(&lock_error), "{stderr}");
    ensure!(tricord.terminate().await?.success(), "{}", tricord.log());
    Ok(tricord)
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_is_reported_and_fenced() -> Result<()> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64 - 5_000;
    let old_ms = now_ms - 5 * HOUR_MS;
    let mut tricord = populate_and_stop_node(old_ms, now_ms).await?;
    let dir = tricord.data_dir();

    let before = read_all_files(&dir)?;
    let output = run_check(&dir, &[])?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.code() == Some(0) && text.contains("no corruption found"), "{text}");
    ensure!(text.contains("1200 samples"), "{text}");
    ensure!(read_all_files(&dir)? == before, "the check modified the directory");

    type CorruptFn = fn(&mut Vec<u8>);
    let cases: [(&str, CorruptFn, &str); 8] = [
        ("metadata/MANIFEST", |bytes| flip_middle_bit(bytes), "metadata"),
        ("store/rocks/MANIFEST", |bytes| flip_middle_bit(bytes), "MANIFEST"),
        ("store/rocks/MANIFEST", |bytes| bytes.truncate(bytes.len() / 2), "rocks"),
        ("store/rocks/CURRENT", |bytes| bytes.clear(), "CURRENT"),
        ("store/log/", |bytes| bytes.clear(), "/log/"),
        ("LEDGER", |bytes| flip_middle_bit(bytes), "LEDGER"),
        ("FORMAT", |bytes| bytes.truncate(3), "FORMAT"),
        ("querier/identity.json", |bytes| bytes.truncate(9), "identity"),
    ];
    for (path_part, corrupt, expected) in cases {
        let copy = DataDirCopy::from_dir(&dir)?;
        copy.modify_file(path_part, corrupt)?;
        let before = read_all_files(copy.dir.path())?;
        let found =
            check_findings(copy.dir.path()).with_context(|| format!("after corrupting {path_part}"))?;
        ensure!(found.iter().any(|finding| finding.to_string().contains(expected)), "{path_part}: {found:?}");
        ensure!(
            read_all_files(copy.dir.path())? == before,
            "the check modified the directory with corrupt {path_part}"
        );
    }

    // A finding for an SST file names the affected shard and time range.
    let mut fenced = None;
    for file in read_all_files(&dir)?
        .keys()
        .filter(|path| path.extension().is_some_and(|extension| extension == "sst"))
    {
        let name = file.file_name().context("path has no file name")?.to_string_lossy();
        let copy = DataDirCopy::from_dir(&dir)?;
        copy.modify_file(&name, |bytes| flip_middle_bit(bytes))?;
        let found = check_findings(copy.dir.path()).with_context(|| format!("after corrupting {name}"))?;
        let is_named = found.iter().any(|finding| finding["what"].to_string().contains(name.as_ref()));
        ensure!(is_named, "{name}: {found:?}");
        fenced = found
            .into_iter()
            .find(|finding| finding["from_ms"].as_i64().is_some_and(|from_ms| from_ms <= old_ms))
            .or(fenced);
        if fenced.is_some() {
            std::fs::write(file, std::fs::read(copy.dir.path().join(file.strip_prefix(&dir)?))?)?;
            break;
        }
    }
    let fenced = fenced.context("no corrupted file covered the old samples")?;
    let until_ms = fenced["until_ms"].as_i64().context("finding has no until_ms")?;
    ensure!(until_ms > old_ms && until_ms < now_ms, "{fenced}");

    tricord.restart().await?;
    let client = tricord.client();
    let to_seconds = |ms: i64| (ms as f64 / 1000.0).to_string();
    let count_at = async |ms: i64, extra: &[(&str, &str)]| {
        let time = to_seconds(ms + 1_000);
        let mut parameters = vec![("query", "count(load)"), ("time", time.as_str())];
        parameters.extend(extra);
        client.get("/api/v1/query", &parameters).await
    };
    let response = count_at(old_ms, &[("partial_response", "allow")]).await?;
    let body: Value = response.json()?;
    // Shards share the blocks of a small SST file, so the number of affected shards varies.
    let warning = "corrupt on";
    ensure!(response.status == 200 && body["warnings"].to_string().contains(warning), "{body}");
    let denied = count_at(old_ms, &[]).await?;
    ensure!(denied.status == 503 && denied.text().contains(warning), "{}", denied.text());
    let intact: Value = count_at(now_ms, &[]).await?.json()?;
    ensure!(intact.get("warnings").is_none() && intact["data"]["result"][0]["value"][1] == "200", "{intact}");
    client.import("still_taken 1\n").await?;
    ensure!(client.value("still_taken", None).await? == 1.0);
    let metrics = client.metrics_text().await?;
    let corrupt_shards =
        metrics.lines().find_map(|line| line.strip_prefix("tricord_querier_damaged_shards "));
    ensure!(corrupt_shards.is_some_and(|count| count != "0"), "{metrics}");
    ensure!(tricord.log().contains("stored data is corrupt"), "{}", tricord.log());

    // Corrupt a WAL entry that is followed by other entries.
    for n in 0..5 {
        client.import(&format!("more{{n=\"{n}\"}} {n}\n")).await?;
    }
    tricord.kill().await?;
    let has_wal_finding =
        |found: &[Value]| found.iter().any(|finding| finding["place"].to_string().contains("/log/"));
    ensure!(!has_wal_finding(&check_findings(&dir)?), "the WAL tail left by a kill was reported as corrupt");
    let copy = DataDirCopy::from_dir(&dir)?;
    // The records are followed by preallocated zeros.
    let last_written_offset = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    copy.modify_file("store/log/", |bytes| {
        let end = last_written_offset(bytes);
        flip_middle_bit(&mut bytes[..end]);
    })?;
    let found = check_findings(copy.dir.path())?;
    ensure!(has_wal_finding(&found), "{found:?}");
    Ok(())
}
