//! Avoids a thread wakeup for each request body.
//!
//! hyper passes an HTTP/1 body to its handler through a channel whose ends are both in the connection's task,
//! so the task wakes itself. Tokio treats that as a yield and wakes an idle worker thread to take the task.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// A future that still wakes itself after this many consecutive polls yields to other tasks.
const MAX_POLLS: usize = 3;

/// Flag that is set while the future is being polled.
const POLLING: u8 = 1;
/// Flag that is set if the future was woken after the start of its last poll.
const WOKEN: u8 = 2;

/// A waker that wakes the task only between polls.
#[derive(Default)]
struct RepollWaker {
    flags: AtomicU8,
    task: AtomicWaker,
}

impl Wake for RepollWaker {
    fn wake(self: Arc<Self>) {
        let flags = self.flags.fetch_or(WOKEN, Ordering::AcqRel);
        if flags & POLLING == 0 {
            self.task.wake();
        }
    }
}

/// Wraps `future` so that a wakeup during a poll causes another poll, without involving the scheduler.
pub(super) fn repoll_on_wake<F: Future<Output = ()>>(future: F) -> impl Future<Output = ()> {
    let mut future = Box::pin(future);
    let state = Arc::new(RepollWaker::default());
    let waker = Waker::from(Arc::clone(&state));

    poll_fn(move |context| {
        state.task.register(context.waker());

        for _ in 0..MAX_POLLS {
            state.flags.swap(POLLING, Ordering::AcqRel);
            let result = future.as_mut().poll(&mut Context::from_waker(&waker));
            let flags = state.flags.swap(0, Ordering::AcqRel);
            if result.is_ready() || flags & WOKEN == 0 {
                return result;
            }
        }

        context.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[derive(Default)]
    struct WakeCounter(AtomicU8);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a future that wakes itself `self_wakes` times, and returns the task's wakeups and the future's waker.
    fn poll_once(mut self_wakes: usize) -> (Arc<WakeCounter>, Waker) {
        let counter = Arc::new(WakeCounter::default());
        let task_waker = Waker::from(Arc::clone(&counter));
        let future_waker = AtomicWaker::new();
        let future = pin!(repoll_on_wake(poll_fn(|context| {
            future_waker.register(context.waker());
            if self_wakes > 0 {
                self_wakes -= 1;
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })));

        assert!(future.poll(&mut Context::from_waker(&task_waker)).is_pending());
        (counter, future_waker.take().unwrap())
    }

    #[test]
    fn only_wakeups_between_polls_reach_the_task() {
        let (counter, future_waker) = poll_once(MAX_POLLS - 1);
        assert_eq!(counter.0.load(Ordering::Relaxed), 0);

        future_waker.wake();
        assert_eq!(counter.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn busy_future_yields_to_other_tasks() {
        let (counter, _) = poll_once(MAX_POLLS);
        assert_eq!(counter.0.load(Ordering::Relaxed), 1);
    }
}
