//! Tests of Pyroscope's real Go SDK.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, TestProfile};

use super::pipeline_program;
use crate::BINARY;
use crate::client_scripts::run;

const MIB: f64 = 1_048_576.0;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn every_profile_type_has_the_values_of_the_program() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();

    let log = run(Command::new(pipeline_program("pyroscope-go")?).arg(client.url("")).arg("shop.api"))?;
    ensure!(!log.contains("[ERROR]"), "{log}");

    // The ranges for waits have no real upper bound, because a busy machine prolongs them.
    let cases = [
        (TestProfile::CPU, r#"route="checkout""#, "main.burnCPU", 0.3e9..=3e9),
        ("memory:alloc_objects:count:space:bytes", "", "main.retainMemory", 4.0..=1e6),
        ("memory:alloc_space:bytes:space:bytes", "", "main.retainMemory", 64.0 * MIB..=70.0 * MIB),
        ("memory:inuse_objects:count:space:bytes", "", "main.retainMemory", 4.0..=1e6),
        ("memory:inuse_space:bytes:space:bytes", "", "main.retainMemory", 64.0 * MIB..=70.0 * MIB),
        ("goroutines:goroutine:count:goroutine:count", "", "main.idle", 25.0..=25.0),
        ("mutex:contentions:count:contentions:count", "", "main.contend.func1", 1.0..=100.0),
        ("mutex:delay:nanoseconds:contentions:count", "", "main.contend.func1", 1e6..=1e12),
        ("block:contentions:count:contentions:count", "", "main.contend.func1", 1.0..=100.0),
        ("block:delay:nanoseconds:contentions:count", "", "main.contend.func1", 1e6..=1e12),
    ];
    for (profile_type, tag, function, expected) in cases {
        let query = format!(r#"{profile_type}{{service_name="shop.api", region="eu", {tag}}}"#);
        let graph = client.api("/api/v1/profiles/flamegraph", &[("query", query.as_str())]).await?;

        let entry =
            graph["functions"].as_array().into_iter().flatten().find(|entry| entry["name"] == function);
        let total =
            entry.and_then(|entry| entry["total"].as_f64()).with_context(|| format!("{query}: {graph}"))?;
        ensure!(expected.contains(&total), "{query}: {function} has {total}");
    }
    Ok(())
}
