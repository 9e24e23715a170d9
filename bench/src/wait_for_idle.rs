//! Waits for the machine to become idle, so that other processes do not disturb a measurement.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::{print_progress, proc};

/// The machine is idle if it uses fewer cores than this, averaged over `IDLE_PERIOD`.
const MAX_IDLE_CORES: f64 = 0.08;
const IDLE_PERIOD: Duration = Duration::from_secs(3);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

static IS_DISABLED: AtomicBool = AtomicBool::new(false);

/// Makes [`wait_for_idle_machine`] return immediately for the rest of the run.
pub(crate) fn disable() {
    IS_DISABLED.store(true, Ordering::Relaxed);
}

/// Waits until the machine is idle. After `IDLE_TIMEOUT`, prints a warning and returns anyway.
pub(crate) async fn wait_for_idle_machine() {
    if IS_DISABLED.load(Ordering::Relaxed) {
        return;
    }
    let deadline = Instant::now() + IDLE_TIMEOUT;
    while Instant::now() < deadline {
        let cpu_before = proc::machine_cpu_s();
        tokio::time::sleep(IDLE_PERIOD).await;
        if (proc::machine_cpu_s() - cpu_before) / IDLE_PERIOD.as_secs_f64() < MAX_IDLE_CORES {
            return;
        }
    }
    print_progress("the machine is not idle; results will vary");
}
