//! Waiting for a machine on which nothing else runs. The parts decide when.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::{proc, say};

/// A machine counts as quiet when it uses less than this many processors …
const QUIET: f64 = 0.08;
/// … for so long; it is waited for at most so long.
const QUIET_FOR: Duration = Duration::from_secs(3);
const WAIT_FOR_QUIET: Duration = Duration::from_secs(60);

static IS_SKIPPED: AtomicBool = AtomicBool::new(false);

/// Has [`wait_for_quiet`] return at once for the rest of the run.
pub(crate) fn never_wait() {
    IS_SKIPPED.store(true, Ordering::Relaxed);
}

/// Waits until nothing else runs; a machine that never is quiet is measured all the same, and the rounds say so.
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
