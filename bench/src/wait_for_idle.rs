//! Waits for the machine to become idle, so that other processes do not disturb a measurement.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::{proc, say};

/// The machine is idle if it uses fewer cores than this, averaged over `IDLE_PERIOD`.
const QUIET: f64 = 0.08;
const QUIET_FOR: Duration = Duration::from_secs(3);
const WAIT_FOR_QUIET: Duration = Duration::from_secs(60);

static IS_SKIPPED: AtomicBool = AtomicBool::new(false);

/// Makes [`wait_for_idle_machine`] return immediately for the rest of the run.
pub(crate) fn never_wait() {
    IS_SKIPPED.store(true, Ordering::Relaxed);
}

/// Waits until the machine is idle. After `IDLE_TIMEOUT`, prints a warning and returns anyway.
pub(crate) async fn wait_for_quiet() {
    if IS_SKIPPED.load(Ordering::Relaxed) {
        return;
    }
    let deadline = Instant::now() + WAIT_FOR_QUIET;
    while Instant::now() < deadline {
        let before = proc::machine_s();
        tokio::time::sleep(QUIET_FOR).await;
        if (proc::machine_s() - before) / QUIET_FOR.as_secs_f64() < QUIET {
            return;
        }
    }
    say("the machine is not quiet: figures will vary");
}
