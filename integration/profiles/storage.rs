//! Tests that profiles reach the disk, where `tricord check` verifies them.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use tricord_model::time_units::HOUR_MS;
use tricord_testkit::{SingleProcess, TestProfile};

use crate::BINARY;
use crate::faults::run_tricord;

#[tokio::test(flavor = "multi_thread")]
async fn check_verifies_flushed_profiles() -> Result<()> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let mut tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    for (service, hours_ago) in [("cart", 1), ("cart", 2), ("bank", 2)] {
        let profile = TestProfile::cpu(now_ms - hours_ago * HOUR_MS).with_generated_stacks(1, 100, 4);
        // The second upload is a retry, which must not be stored.
        for _ in 0..2 {
            client.push_profile(&[("service_name", service)], &profile).await?;
        }
    }
    ensure!(tricord.terminate().await?.success(), "{}", tricord.log());

    let text = run_tricord(&["check", &tricord.data_dir().to_string_lossy()]).await?;
    ensure!(text.contains("and 3 profiles"), "{text}");
    Ok(())
}
