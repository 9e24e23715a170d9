//! Log export: pagination that neither skips nor repeats lines, resuming after a server crash, and context
//! lines.

use std::collections::BTreeMap;
use std::io::Read;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{Client, LocalCluster, Shape, Single};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const EXPORT: &str = "/api/v1/logs/export";
const SECOND: i64 = 1_000_000_000;

/// Returns the Unix time ten minutes ago, in nanoseconds.
fn past_ns() -> Result<i64> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    Ok((now.as_secs() as i64 - 600) * SECOND)
}

/// Pushes timestamped lines for a pod.
async fn push(client: &Client, pod: &str, lines: &[(i64, String)]) -> Result<()> {
    let values: Vec<Value> = lines.iter().map(|(time_ns, line)| json!([time_ns.to_string(), line])).collect();
    let stream = json!({"stream": {"service_name": "shop", "pod": pod}, "values": values});
    let body = json!({"streams": [stream]}).to_string();
    client.post("/loki/api/v1/push", &[("Content-Type", "application/json")], body).await?.success()?;
    Ok(())
}

/// Pushes lines for four pods in several requests. Most lines share one of two timestamps.
async fn push_moments(client: &Client, first_ns: i64) -> Result<()> {
    for request in 0..6 {
        for pod in ["a", "b", "c", "d"] {
            let lines = (0..5).map(|at| {
                let moment = if at == 0 { i64::from(request) } else { 2 + at % 2 };
                (first_ns + moment, format!("{pod} {request} {at}"))
            });
            push(client, pod, &lines.collect::<Vec<_>>()).await?;
        }
    }
    Ok(())
}

/// Runs an export and returns its lines and its trailing summary object.
async fn export(client: &Client, parameters: &[(&str, &str)]) -> Result<(Vec<Value>, Value)> {
    let mut all = vec![("query", "{service_name=\"shop\"}")];
    all.extend(parameters);
    let answer = client.get(EXPORT, &all).await?.success()?;
    let mut objects = answer.text().lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let last = objects.pop().context("an export has a last object")?;
    ensure!(objects.iter().all(|line| line["line"].is_string()) && last["line"].is_null(), "{last}");
    ensure!(last["lines"] == objects.len(), "{last}");
    Ok((objects, last))
}

fn texts(lines: &[Value]) -> Vec<&str> {
    lines.iter().filter_map(|line| line["line"].as_str()).collect()
}

/// Reads all pages, seven lines each. `before_page` receives the page number and the last line so far, and
/// returns the client to use.
async fn pages(
    direction: &str,
    range: (i64, i64),
    mut next: impl AsyncFnMut(usize, Option<&Value>) -> Result<Client>,
) -> Result<Vec<Value>> {
    let (start, end) = (range.0.to_string(), range.1.to_string());
    let (mut all, mut cursor) = (Vec::<Value>::new(), String::new());
    for page in 0.. {
        let client = next(page, all.last()).await?;
        let parameters =
            [("direction", direction), ("limit", "7"), ("start", &start), ("end", &end), ("cursor", &cursor)];
        let (lines, last) = export(&client, &parameters).await?;
        let (count, end) = (lines.len(), last["end"].as_str().unwrap_or_default());
        ensure!(count <= 7 && (count == 7) == (end == "limit"), "{last}");
        all.extend(lines);
        if end == "complete" {
            break;
        }
        cursor = last["cursor"].as_str().context("a cursor")?.to_owned();
        ensure!(all.last().is_some_and(|line| line["cursor"] == *cursor), "{last}");
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_exact_through_late_lines_a_flush_a_merge_and_a_restart() -> Result<()> {
    let mut single = Single::start(BINARY).await?;
    let first_ns = past_ns()?;
    let range = (first_ns, first_ns + SECOND);
    push_moments(&single.client(), first_ns).await?;
    for direction in ["forward", "backward"] {
        let start = first_ns.to_string();
        let (before, last) = export(&single.client(), &[("direction", direction), ("start", &start)]).await?;
        ensure!(last["end"] == "complete", "{last}");
        let mut late = Vec::new();
        let paged = pages(direction, range, async |page, shown| {
            match page {
                // Add a line with the same timestamp and stream as the last line of the previous page.
                1 | 3 | 6 => {
                    let shown = shown.context("a line")?;
                    let time: jiff::Timestamp = shown["timestamp"].as_str().context("a time")?.parse()?;
                    let (pod, text) = (&shown["labels"]["pod"], format!("late {direction} {page}"));
                    let line = (time.as_nanosecond() as i64, text.clone());
                    push(&single.client(), pod.as_str().context("a pod")?, &[line]).await?;
                    late.push(text);
                }
                2 => drop(single.client().post("/api/v1/admin/flush", &[], "").await?.success()?),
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
        let (old, new): (Vec<&str>, Vec<&str>) =
            texts(&paged).into_iter().partition(|text| !late.iter().any(|late| late == text));
        ensure!(old == texts(&before), "{direction}: {old:?}\n{:?}", texts(&before));
        // A late line sorts after the cursor, so a forward export returns it and a backward export has
        // already passed it.
        let expected =
            if direction == "forward" { late.iter().map(String::as_str).collect() } else { vec![] };
        ensure!(new == expected, "{direction}: {new:?}");
    }
    // Backward order is the reverse of forward order, and lines with the same stream and timestamp keep their
    // arrival order.
    let start = first_ns.to_string();
    let (mut forward, _) = export(&single.client(), &[("start", &start)]).await?;
    let (backward, _) = export(&single.client(), &[("start", &start), ("direction", "backward")]).await?;
    let mut moments: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
    for line in forward.iter().filter(|line| !line["line"].as_str().unwrap_or("late").starts_with("late")) {
        let moment = (line["timestamp"].to_string(), line["labels"]["pod"].to_string());
        moments.entry(moment).or_default().push(line["line"].as_str().unwrap_or_default());
    }
    ensure!(moments.values().all(|lines| lines.is_sorted()), "{moments:?}");
    forward.reverse();
    ensure!(forward == backward, "one way is not the other one reversed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_exact_whichever_replica_answers() -> Result<()> {
    let cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) =
        (cluster.member("ingester-1")?.http.clone(), cluster.member("proxy-1")?.http.clone());
    let first_ns = past_ns()?;
    push_moments(&Client::new(&ingester), first_ns).await?;
    let start = first_ns.to_string();
    for direction in ["forward", "backward"] {
        let all = [("direction", direction), ("start", &start)];
        let (whole, last) = export(&Client::new(&proxy), &all).await?;
        ensure!(last == json!({"end": "complete", "lines": 120}), "{last}");
        let paged = pages(direction, (first_ns, first_ns + SECOND), async |page, _| {
            // Flush one of the three replicas, so that it reads from disk while the others read from memory.
            if page == 5 {
                let node = Client::new(&cluster.member("querier-2")?.http);
                node.post("/api/v1/admin/flush", &[], "").await?;
            }
            Ok(Client::new(&proxy))
        });
        ensure!(paged.await? == whole, "{direction}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_goes_on_after_a_crash_of_the_server() -> Result<()> {
    let mut single = Single::start(BINARY).await?;
    let (client, first_ns) = (single.client(), past_ns()?);
    let long = "x".repeat(200);
    for part in 0..10 {
        let line = |at: i64| (first_ns + at / 50, format!("{at} {long}"));
        push(&client, "a", &(part * 10_000..(part + 1) * 10_000).map(line).collect::<Vec<_>>()).await?;
    }
    let mut exporting = Command::new(BINARY)
        .args(["logs", "--all", "--json", "--url", single.http(), "{pod=\"a\"}"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut stdout = exporting.stdout.take().context("it has a pipe")?;
    let mut begin = vec![0; 1 << 20];
    // Read only the start, so that the export is blocked on the pipe when the server is killed.
    tokio::task::block_in_place(|| stdout.read_exact(&mut begin))?;
    single.kill().await?;
    let reading = tokio::task::spawn_blocking(move || stdout.read_to_end(&mut begin).map(|_| begin));
    single.restart().await?;
    let (text, ended) = (reading.await??, tokio::task::block_in_place(|| exporting.wait_with_output())?);
    let told = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success() && told.contains("going on"), "{told}");
    let mut count = 0;
    for (at, text) in String::from_utf8(text)?.lines().enumerate() {
        let line: Value = serde_json::from_str(text)?;
        let number = line["line"].as_str().and_then(|line| line.split_once(' ')).map(|(number, _)| number);
        ensure!(number == Some(&at.to_string()), "{at}: {text}");
        count = at + 1;
    }
    ensure!(count == 100_000, "{count} lines");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_is_shown_with_those_around_it() -> Result<()> {
    let single = Single::start(BINARY).await?;
    let (client, first_ns) = (single.client(), past_ns()?);
    let text = |at: i64| if at % 8 == 4 { format!("{at} panic") } else { format!("{at}") };
    // Three lines share each timestamp.
    let lines: Vec<_> = (0..20).map(|at| (first_ns + at / 3, text(at))).collect();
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
        let shown = String::from_utf8(output.stdout)?;
        let shown: Vec<&str> =
            shown.lines().map(|line| line.split_once("shop/a: ").map_or(line, |(_, text)| text)).collect();
        ensure!(shown.join("|") == expected, "{count}: {shown:?} {:?}", String::from_utf8(output.stderr));
    }
    Ok(())
}
