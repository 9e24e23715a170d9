//! Writes unique strings to every signal and kind of configuration, and searches files for them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tricord_metadata_client::{ClusterHandle, RecordChange, namespaces};
use tricord_model::Tenant;
use tricord_testkit::{SpanKind, TestClient, TestProfile, TestSpan};
use xxhash_rust::xxh3::xxh3_128;

use crate::cold::TIMEOUT;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const SIGNALS: [&str; 4] = ["label", "log", "span", "profile"];
const PROFILES: &str = "process_cpu:cpu:nanoseconds:cpu:nanoseconds{service_name=\"shop\"}";

/// Returns a string that contains no repetition for a compressor to use, and that no codec splits or converts.
pub(super) fn marker(tenant: &str, kind: &str, time_ms: i64) -> String {
    let hash = xxh3_128(format!("{tenant} {kind} {time_ms}").as_bytes());
    hash.to_le_bytes().iter().map(|byte| char::from(b'g' + byte % 20)).collect()
}

pub(super) fn signal_markers(tenant: &str, time_ms: i64) -> Vec<String> {
    SIGNALS.iter().map(|kind| marker(tenant, kind, time_ms)).collect()
}

/// Writes the [`signal_markers`], and metric metadata with the marker `help`.
pub(super) async fn write_signals(writer: &TestClient, tenant: &str, time_ms: i64) -> Result<()> {
    let writer = writer.clone().with_tenant(tenant);
    let [label, log, span, function] = SIGNALS.map(|kind| marker(tenant, kind, time_ms));
    let help = marker(tenant, "help", 0);
    let time_ns = (time_ms * 1_000_000).to_string();

    writer
        .import(&format!("# HELP load {help}\n# TYPE load gauge\nload{{job=\"{label}\"}} 1 {time_ms}\n"))
        .await?;
    writer.push_line(&[("app", "shop")], time_ns.as_str(), &log).await?;

    let span =
        TestSpan::new(time_ms, 0xaa, &span, time_ns.as_str(), time_ns.as_str()).with_kind(SpanKind::Server);
    writer.export_spans(&[], &[span]).await?;

    let profile = TestProfile::cpu(time_ms).with_id("1").with_stacks(&format!("main;{function} 10"));
    writer.push_profile(&[("service_name", "shop"), ("pod", &time_ns)], &profile).await
}

/// Returns the results of a query for each signal around `time_ms`.
pub(super) async fn read_signals(reader: &TestClient, tenant: &str, time_ms: i64) -> Result<String> {
    let reader = reader.clone().with_tenant(tenant);
    let [start, end] = [-30, 30].map(|offset_s| (time_ms / 1_000 + offset_s).to_string());
    let range = |query| [("query", query), ("start", start.as_str()), ("end", end.as_str()), ("step", "10")];

    let samples = reader.api("/api/v1/query_range", &range("load")).await?;
    let logs = reader.api("/loki/api/v1/query_range", &range("{app=\"shop\"}")).await?;
    let trace = reader.get(&format!("/tempo/api/traces/{time_ms:032x}"), &[]).await?;
    let profile = reader.get("/api/v1/profiles/flamegraph", &range(PROFILES)[..3]).await?.success()?;
    Ok(format!("{} {} {} {}", samples["result"], logs["result"], trace.text(), profile.text()))
}

/// Writes a tag table, which is in an archive, and a marker to each place in the metadata group. Returns the markers.
pub(super) async fn write_configuration(
    proxy: &TestClient,
    metadata: &str,
    tenant: &str,
) -> Result<Vec<String>> {
    let proxy = proxy.clone().with_tenant(tenant);
    let [table, rule, relabel, token, record] =
        ["table", "rule", "relabel", "token", "record"].map(|kind| marker(tenant, kind, 0));

    let store = ClusterHandle::connect(&metadata.split(',').map(str::to_owned).collect::<Vec<_>>())?;
    store.wait_ready(TIMEOUT).await?;
    for namespace in [namespaces::VIEWS, namespaces::EDIT_LOCKS, namespaces::PROFILE_REQUESTS] {
        let changes = vec![RecordChange { key: record.clone(), value: Some("{}".into()) }];
        store.commit_records(&namespace.collection(&Tenant::new(tenant)?), 0, 1, changes).await?;
    }

    let text = Some(format!("[{{action: labeldrop, regex: {relabel}}}]"));
    let rules =
        tricord_wire::proto::metadata::SetWriteRulesRequest { tenant: tenant.into(), text, expected: None };
    store.set_write_rules(rules, TIMEOUT).await?;
    super::tenant_command(metadata, &["token", &token, "--tenants", tenant, "--rights", "read"]).await?;

    let group = format!("name: {rule}\nrules: [{{alert: Never, expr: vector(1) > 2}}]\n");
    proxy.request("POST", "/prometheus/config/v1/rules/shop", group).await?.success()?;
    proxy.request("PUT", &format!("/api/v1/tags/{table}"), "service,team\nshop,a\n").await?.success()?;
    Ok(vec![table, rule, relabel, token, record, marker(tenant, "help", 0)])
}

/// Returns a file for each marker that is found in the subdirectories of `dir`. Files directly in it are logs.
pub(crate) fn search(dir: &Path, markers: &[String]) -> Result<BTreeMap<String, PathBuf>> {
    let mut found = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];

    while let Some(current) = pending.pop() {
        for entry in std::fs::read_dir(&current)? {
            let path = entry?.path();
            if path.is_dir() {
                pending.push(path);
            } else if current != dir && !path.ends_with("BALLAST") {
                // A running server may have removed the file.
                let text = expand(&std::fs::read(&path).unwrap_or_default());
                let matches = markers.iter().filter(|marker| text.contains(marker.as_str()));
                found.extend(matches.map(|marker| (marker.clone(), path.clone())));
            }
        }
    }
    Ok(found)
}

/// Returns `bytes` as text, followed by the contents of every zstd frame in them, including nested frames.
fn expand(bytes: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(bytes).into_owned();
    for start in (0..bytes.len()).filter(|start| bytes[*start..].starts_with(&ZSTD_MAGIC)) {
        let length = zstd::zstd_safe::find_frame_compressed_size(&bytes[start..]).unwrap_or(0);
        text += &expand(&zstd::decode_all(&bytes[start..start + length]).unwrap_or_default());
    }
    text
}

pub(super) fn check_all_found(dir: &Path, markers: &[String]) -> Result<()> {
    let found = search(dir, markers)?;
    let missing: Vec<usize> =
        (0..markers.len()).filter(|index| !found.contains_key(&markers[*index])).collect();
    ensure!(missing.is_empty(), "{} lacks the markers with the indexes {missing:?}", dir.display());
    Ok(())
}
