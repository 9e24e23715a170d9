//! Reports the progress of a long-running command on stderr.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use tricord_model::HumanDuration;
use tricord_runtime::Shutdown;

use crate::stderr;

/// Interval between progress updates on a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between progress lines if stderr is not a terminal.
const LOG_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Moves the cursor to the start of the line and erases the line.
const CLEAR_LINE: &str = "\r\x1b[K";

/// Returns whether progress is shown on one line that is updated in place.
pub(crate) fn is_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// Prints a message, first erasing the progress line on a terminal.
pub(crate) fn print_message(text: &str) {
    let clear = if is_terminal() { CLEAR_LINE } else { "" };
    stderr::print(&format!("{clear}tricord: {text}\n"));
}

/// Runs `work` and periodically prints the status line for the elapsed time. Returns `None` if a shutdown
/// interrupts it.
pub(crate) async fn report_during<T>(
    shutdown: &Shutdown,
    status_line: impl Fn(Duration) -> String,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::pin!(work);
    let (started, is_terminal) = (Instant::now(), is_terminal());
    let interval = if is_terminal { PROGRESS_INTERVAL } else { LOG_PROGRESS_INTERVAL };
    let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
    let done = loop {
        tokio::select! {
                    done = &mut work => break Some(done),
                    () = shutdown.cancelled() => break None,
                    _ = ticks.tick() => if is_terminal {
        stderr::print(&format!("{CLEAR_LINE}{}", status_line(started.elapsed())))
        } else {
        print_message(&status_line(started.elapsed()))
        },
                }
    };
    if is_terminal {
        stderr::print(CLEAR_LINE);
    }
    done
}

/// Rounds a duration up to seconds, minutes or hours, depending on its length.
pub(crate) fn round_up_duration(seconds: f64) -> HumanDuration {
    let unit = match seconds {
        ..120.0 => 1.0,
        ..7200.0 => 60.0,
        _ => 3600.0,
    };
    HumanDuration::from_secs(((seconds / unit).ceil() * unit) as u64)
}
