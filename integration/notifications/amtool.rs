//! Manages alerts and silences with Debian's `amtool`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, items};

use super::api_clients::parse_time;
use super::differential::CONFIG;
use super::fixture::NotificationFixture;

/// Runs `amtool` with arguments in shell syntax, and returns its trimmed output.
pub(super) async fn amtool(tricord: &SingleProcess, arguments: &str) -> Result<String> {
    let mut command = tokio::process::Command::new("amtool");
    command.arg(format!("--alertmanager.url=http://{}/alertmanager", tricord.http()));
    command.args(shlex::split(arguments).context("invalid quoting")?);
    let output = command.output().await.context("cannot run amtool; `make test-all` installs it")?;
    ensure!(output.status.success(), "amtool {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

async fn query(tricord: &SingleProcess, arguments: &str) -> Result<Vec<Value>> {
    let output = amtool(tricord, &format!("--output=json {arguments}")).await?;
    Ok(items(&serde_json::from_str(&output)?).to_vec())
}

/// Returns the sorted `instance` labels of the alerts that `amtool alert query` lists.
async fn list_instances(tricord: &SingleProcess, arguments: &str) -> Result<Vec<String>> {
    let alerts = query(tricord, &format!("alert query {arguments}")).await?;
    let instances = alerts.iter().filter_map(|alert| alert["labels"]["instance"].as_str());
    let mut instances: Vec<String> = instances.map(str::to_owned).collect();
    instances.sort();
    Ok(instances)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn amtool_manages_alerts_and_silences_and_tests_routes() -> Result<()> {
    let fixture = NotificationFixture::with_routing(CONFIG).await?;
    let tricord = &fixture.start().await?;

    amtool(tricord, "alert add DiskFull instance=a --annotation=summary=Full").await?;
    amtool(tricord, "alert add DiskFull instance=b").await?;
    ensure!(list_instances(tricord, "").await? == ["a", "b"]);
    ensure!(list_instances(tricord, "DiskFull instance=~b|c").await? == ["b"]);
    let table = amtool(tricord, "alert query instance=a").await?;
    ensure!(table.contains("DiskFull") && table.contains("  Full  ") && table.contains("active"), "{table}");
    fixture.receiver.wait_for(|request| request.alerts().len() == 2).await?;

    let add = "silence add DiskFull instance=~a|c --author=first-responder --comment=first --duration=1h";
    let id = amtool(tricord, add).await?;
    ensure!(list_instances(tricord, "").await? == ["b"]);
    ensure!(list_instances(tricord, "--silenced").await? == ["a"]);

    amtool(tricord, &format!("silence update {id} --duration=3h --comment=second")).await?;
    let silences = query(tricord, "silence query alertname=DiskFull").await?;
    ensure!(silences.len() == 1, "{silences:?}");
    let silence = &silences[0];
    let fields = json!([silence["id"], silence["createdBy"], silence["comment"]]);
    ensure!(fields == json!([id, "first-responder", "second"]), "{silence}");
    let duration = parse_time(&silence["endsAt"])?.duration_since(parse_time(&silence["startsAt"])?);
    ensure!(duration.as_hours() == 3, "{silence}");

    amtool(tricord, &format!("silence expire {id}")).await?;
    ensure!(amtool(tricord, "silence query --quiet").await?.is_empty());
    ensure!(amtool(tricord, "silence query --quiet --expired").await? == id);
    ensure!(list_instances(tricord, "").await? == ["a", "b"]);

    // amtool evaluates the routes itself, from the configuration in the status response.
    for (labels, expected) in [
        ("case=old-syntax team=database tier=primary zone=eu-1 severity=critical", "second,third"),
        ("case=new-syntax team=network zone=eu-1", "first"),
        ("case=unknown", "default"),
    ] {
        let receivers = amtool(tricord, &format!("config routes test {labels}")).await?;
        ensure!(receivers == expected, "{labels}: {receivers}");
    }
    Ok(())
}
