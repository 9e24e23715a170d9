//! Repeatedly kills and pauses the proxy that sends notifications, under a continuous workload.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use tricord_testkit::{LocalCluster, TestClient, env_number, eventually};

use super::SHORT_LEASE_FLAG;
use super::workload::{CHAINS, ProxyPool, check_notifications, check_state, send_batches};
use crate::notifications::TIMEOUT;
use crate::notifications::fixture::NotificationFixture;
use crate::webhook_receiver::{WebhookReceiver, success_response};

/// Enough rounds for a kill and a pause, and for a stop with and without a request in flight.
const DEFAULT_ROUNDS: usize = 4;

/// Waits until a proxy reports that it sends the default tenant's notifications, and returns its name.
pub(crate) async fn find_lease_holder(proxies: &[(&'static str, TestClient)]) -> Result<&'static str> {
    eventually(TIMEOUT, || async {
        for (name, client) in proxies {
            let held = client.metric_value("tricord_notifications_lease_held{tenant=\"default\"}").await;
            if held.is_ok_and(|value| value == 1.0) {
                return Ok(*name);
            }
        }
        bail!("no proxy holds the lease")
    })
    .await
}

/// Stops the lease holder until the other proxy has taken over. Every third round pauses it instead of
/// killing it. Three rounds in four stop it while the receiver holds one of its requests.
async fn stop_lease_holder(
    cluster: &mut LocalCluster,
    proxies: &[(&'static str, TestClient)],
    receiver: &WebhookReceiver,
    round: usize,
) -> Result<()> {
    let started_at = Timestamp::now();
    let response =
        ["team", "first-responder", "substitute"].get(round % 4).map(|path| receiver.hold_next(path));
    if response.is_some() {
        receiver.wait_for(|request| request.is_scripted && request.received_at >= started_at).await?;
    }
    let holder = find_lease_holder(proxies).await?;
    let is_paused = round % 3 == 2;
    if is_paused {
        cluster.process(holder)?.pause()?;
    } else {
        cluster.kill(holder).await?;
    }

    let survivors: Vec<_> = proxies.iter().filter(|(name, _)| *name != holder).cloned().collect();
    find_lease_holder(&survivors).await?;
    let taken_over_at = Timestamp::now();
    receiver.wait_for(|request| request.received_at > taken_over_at).await?;
    if is_paused {
        // The former holder wakes up to a successful response, and tries to record it.
        if let Some(response) = response {
            let held =
                receiver.wait_for(|request| request.is_scripted && request.received_at >= started_at).await?;
            let key = held.header("Idempotency-Key");
            receiver
                .wait_for(|request| !request.is_scripted && request.header("Idempotency-Key") == key)
                .await?;
            drop(response.send(success_response()));
        }
        cluster.process(holder)?.resume()
    } else {
        cluster.restart(holder).await
    }
}

/// `SOAK_NOTIFIER_KILLS` sets the number of rounds.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_when_the_notifying_proxy_is_killed_or_paused() -> Result<()> {
    let rounds = env_number("SOAK_NOTIFIER_KILLS", DEFAULT_ROUNDS);
    let mut fixture = NotificationFixture::with_chains(CHAINS).await?;
    fixture.flags.push(SHORT_LEASE_FLAG.to_owned());
    let (receiver, mut cluster) = (&fixture.receiver, fixture.start_cluster(1).await?);
    let mut proxies = Vec::new();
    for name in ["proxy-1", "proxy-2"] {
        proxies.push((name, TestClient::new(&cluster.member(name)?.http)));
    }
    let pool = ProxyPool::new(proxies.iter().map(|(_, client)| client.clone()));

    let stop = AtomicBool::new(false);
    let faults = async {
        for round in 0..rounds {
            let result = stop_lease_holder(&mut cluster, &proxies, receiver, round).await;
            result.with_context(|| format!("round {round}"))?;
        }
        stop.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let (batches, ()) = tokio::try_join!(send_batches(&pool, receiver, &stop), faults)?;
    ensure!(batches.len() >= rounds, "only {} batches in {rounds} rounds", batches.len());

    let (notifications, repeats) = check_notifications(receiver, &batches).await?;
    for (name, proxy) in &proxies {
        eventually(TIMEOUT, || check_state(proxy, &batches)).await.context(*name)?;
    }
    println!(
        "{rounds} kills and pauses: checked {notifications} notifications, {repeats} repeats, \
         and the silences and acknowledgements of {} batches",
        batches.len()
    );
    Ok(())
}
