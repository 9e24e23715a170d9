//! Log export: pagination that neither skips nor repeats lines, resuming after a server crash, and context
//! lines.

use std::collections::BTreeMap;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, TestStream};

use crate::BINARY;

const EXPORT_PATH: &str = "/api/v1/logs/export";
const SECOND_NS: i64 = 1_000_000_000;

/// Returns the Unix time ten minutes ago, in nanoseconds.
fn past_ns() -> Result<i64> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    Ok((now.as_secs() as i64 - 600) * SECOND_NS)
}

/// Pushes timestamped lines for a pod.
async fn push(client: &TestClient, pod: &str, lines: &[(i64, String)]) -> Result<()> {
    let stream = TestStream::new(&[("service_name", "shop"), ("pod", pod)]).with_lines(lines.iter().cloned());
    client.push_logs(&[stream]).await
}

/// Pushes lines for four pods in several requests. Most lines share one of two timestamps.
async fn push_lines_with_equal_timestamps(client: &TestClient, first_ns: i64) -> Result<()> {
    for request in 0..6 {
        for pod in ["a", "b", "c", "d"] {
            let lines = (0..5).map(|index| {
                let offset_ns = if index == 0 { i64::from(request) } else { 2 + index % 2 };
                (first_ns + offset_ns, format!("{pod} {request} {index}"))
            });
            push(client, pod, &lines.collect::<Vec<_>>()).await?;
        }
    }
    Ok(())
}

/// Runs an export and returns its lines and its trailing summary object.
async fn export(client: &TestClient, parameters: &[(&str, &str)]) -> Result<(Vec<Value>, Value)> {
    let mut all_parameters = vec![("query", "{service_name=\"shop\"}")];
    all_parameters.extend(parameters);
    let response = client.get(EXPORT_PATH, &all_parameters).await?.success()?;
    let mut objects = response.text().lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let summary = objects.pop().context("the export has no summary object")?;
    ensure!(objects.iter().all(|line| line["line"].is_string()) && summary["line"].is_null(), "{summary}");
    ensure!(summary["lines"] == objects.len(), "{summary}");
    Ok((objects, summary))
}

fn line_texts(lines: &[Value]) -> Vec<&str> {
    lines.iter().filter_map(|line| line["line"].as_str()).collect()
}

/// Reads all pages, seven lines each. `before_page` receives the page number and the last line so far, and
/// returns the client to use.
async fn read_all_pages(
    direction: &str,
    range: (i64, i64),
    mut before_page: impl AsyncFnMut(usize, Option<&Value>) -> Result<TestClient>,
) -> Result<Vec<Value>> {
    let (start, end) = (range.0.to_string(), range.1.to_string());
    let (mut all_lines, mut cursor) = (Vec::<Value>::new(), String::new());
    for page in 0.. {
        let client = before_page(page, all_lines.last()).await?;
        let parameters =
            [("direction", direction), ("limit", "7"), ("start", &start), ("end", &end), ("cursor", &cursor)];
        let (lines, summary) = export(&client, &parameters).await?;
        let (count, end_reason) = (lines.len(), summary["end"].as_str().unwrap_or_default());
        ensure!(count <= 7 && (count == 7) == (end_reason == "limit"), "{summary}");
        all_lines.extend(lines);
        if end_reason == "complete" {
            break;
        }
        cursor = summary["cursor"].as_str().context("missing cursor")?.to_owned();
        ensure!(all_lines.last().is_some_and(|line| line["cursor"] == *cursor), "{summary}");
    }
    Ok(all_lines)
}

#[tokio::test(flavor = "multi_thread")]
async fn pagination_is_exact_across_late_lines_flush_compaction_and_restart() -> Result<()> {
    let mut single = SingleProcess::start(BINARY).await?;
    let first_ns = past_ns()?;
    let range = (first_ns, first_ns + SECOND_NS);
    push_lines_with_equal_timestamps(&single.client(), first_ns).await?;
    for direction in ["forward", "backward"] {
        let start = first_ns.to_string();
        let (unpaged, summary) =
            export(&single.client(), &[("direction", direction), ("start", &start)]).await?;
        ensure!(summary["end"] == "complete", "{summary}");
        let mut late = Vec::new();
        let paged = read_all_pages(direction, range, async |page, last_line| {
            match page {
                // Add a line with the same timestamp and stream as the last line of the previous page.
                1 | 3 | 6 => {
                    let last_line = last_line.context("no previous line")?;
                    let time: jiff::Timestamp =
                        last_line["timestamp"].as_str().context("missing timestamp")?.parse()?;
                    let (pod, text) = (&last_line["labels"]["pod"], format!("late {direction} {page}"));
                    let line = (time.as_nanosecond() as i64, text.clone());
                    push(&single.client(), pod.as_str().context("missing pod label")?, &[line]).await?;
                    late.push(text);
                }
                2 => single.client().flush().await?,
                4 => {
                    single.kill().await?;
                    single.restart().await?;
                }
                5 => drop(single.client().post("/api/v1/admin/merge", &[], "").await?.success()?),
                _ => {}
            }
            Ok(single.client())
        });
        let paged = paged.await?;
        let (original_lines, late_lines): (Vec<&str>, Vec<&str>) =
            line_texts(&paged).into_iter().partition(|text| !late.iter().any(|late| late == text));
        ensure!(
            original_lines == line_texts(&unpaged),
            "{direction}: {original_lines:?}\n{:?}",
            line_texts(&unpaged)
        );
        // A late line sorts after the cursor, so a forward export returns it and a backward export has
        // already passed it.
        let expected =
            if direction == "forward" { late.iter().map(String::as_str).collect() } else { vec![] };
        ensure!(late_lines == expected, "{direction}: {late_lines:?}");
    }
    // Backward order is the reverse of forward order, and lines with the same stream and timestamp keep their
    // arrival order.
    let start = first_ns.to_string();
    let (mut forward, _) = export(&single.client(), &[("start", &start)]).await?;
    let (backward, _) = export(&single.client(), &[("start", &start), ("direction", "backward")]).await?;
    let mut by_timestamp_and_pod: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
    for line in forward.iter().filter(|line| !line["line"].as_str().unwrap_or("late").starts_with("late")) {
        let key = (line["timestamp"].to_string(), line["labels"]["pod"].to_string());
        by_timestamp_and_pod.entry(key).or_default().push(line["line"].as_str().unwrap_or_default());
    }
    ensure!(by_timestamp_and_pod.values().all(|lines| lines.is_sorted()), "{by_timestamp_and_pod:?}");
    forward.reverse();
    ensure!(forward == backward, "the backward export is not the reverse of the forward export");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pagination_is_exact_across_replicas() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) =
        (cluster.member("ingester-1")?.http.clone(), cluster.member("proxy-1")?.http.clone());
    let first_ns = past_ns()?;
    push_lines_with_equal_timestamps(&TestClient::new(&ingester), first_ns).await?;
    let start = first_ns.to_string();
    for direction in ["forward", "backward"] {
        let parameters = [("direction", direction), ("start", &start)];
        let (unpaged, summary) = export(&TestClient::new(&proxy), &parameters).await?;
        ensure!(summary == json!({"end": "complete", "lines": 120}), "{summary}");
        let paged = read_all_pages(direction, (first_ns, first_ns + SECOND_NS), async |page, _| {
            // Flush one of the three replicas, so that it reads from disk while the others read from memory.
            if page == 5 {
                let node = TestClient::new(&cluster.member("querier-2")?.http);
                node.post("/api/v1/admin/flush", &[], "").await?;
            }
            Ok(TestClient::new(&proxy))
        });
        ensure!(paged.await? == unpaged, "{direction}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_export_resumes_after_server_crash() -> Result<()> {
    let mut single = SingleProcess::start(BINARY).await?;
    let (client, first_ns) = (single.client(), past_ns()?);
    let padding = "x".repeat(200);
    for batch in 0..10 {
        let line = |index: i64| (first_ns + index / 50, format!("{index} {padding}"));
        push(&client, "a", &(batch * 10_000..(batch + 1) * 10_000).map(line).collect::<Vec<_>>()).await?;
    }
    let mut exporting = Command::new(BINARY)
        .args(["logs", "--all", "--json", "--url", single.http(), "{pod=\"a\"}"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut stdout = exporting.stdout.take().context("stdout is not piped")?;
    let mut buffer = vec![0; 1 << 20];
    // Read only the start, so that the export is blocked on the pipe when the server is killed.
    tokio::task::block_in_place(|| stdout.read_exact(&mut buffer))?;
    single.kill().await?;
    let reading = tokio::task::spawn_blocking(move || stdout.read_to_end(&mut buffer).map(|_| buffer));
    single.restart().await?;
    let (text, output) = (reading.await??, tokio::task::block_in_place(|| exporting.wait_with_output())?);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && stderr.contains("resuming after the last line"), "{stderr}");
    let mut count = 0;
    for (index, text) in String::from_utf8(text)?.lines().enumerate() {
        let line: Value = serde_json::from_str(text)?;
        let number = line["line"].as_str().and_then(|line| line.split_once(' ')).map(|(number, _)| number);
        ensure!(number == Some(&index.to_string()), "{index}: {text}");
        count = index + 1;
    }
    ensure!(count == 100_000, "{count} lines");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn context_flag_prints_surrounding_lines() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let (client, first_ns) = (single.client(), past_ns()?);
    let text = |index: i64| if index % 8 == 4 { format!("{index} panic") } else { format!("{index}") };
    // Three lines share each timestamp.
    let lines: Vec<_> = (0..20).map(|index| (first_ns + index / 3, text(index))).collect();
    push(&client, "a", &lines).await?;
    push(&client, "b", &lines[..4]).await?;
    for (count, expected) in [
        ("1", "3|4 panic|5|--|11|12 panic|13"),
        ("4", "0|1|2|3|4 panic|5|6|7|8|9|10|11|12 panic|13|14|15|16"),
        ("0", "4 panic|--|12 panic"),
    ] {
        let mut command = tokio::process::Command::new(BINARY);
        let output =
            command.args(["logs", "|= \"panic\"", "-C", count, "--url", single.http()]).output().await?;
        let printed = String::from_utf8(output.stdout)?;
        let printed: Vec<&str> =
            printed.lines().map(|line| line.split_once("shop/a: ").map_or(line, |(_, text)| text)).collect();
        ensure!(printed.join("|") == expected, "{count}: {printed:?} {:?}", String::from_utf8(output.stderr));
    }
    Ok(())
}
