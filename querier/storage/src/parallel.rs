//! Parallel work at startup and for background maintenance that has fallen behind.

use rayon::ThreadPoolBuilder;
use rayon::prelude::*;

use crate::error::Error;

/// Maps `items` on at most `max_threads` threads and returns the results in order. Each thread works on one
/// item at a time. Uses a temporary thread pool, because the threads of rayon's global pool would idle until
/// the process exits.
pub(crate) fn parallel_map<T: Sync, R: Send>(
    items: &[T],
    max_threads: usize,
    work: impl Fn(&T) -> R + Sync,
) -> Result<Vec<R>, Error> {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = cpus.min(max_threads).min(items.len());
    if threads <= 1 {
        return Ok(items.iter().map(work).collect());
    }
    // Items differ widely in cost, so each is a job that an idle thread can steal.
    let map = || items.par_iter().with_max_len(1).map(&work).collect::<Vec<R>>();
    ThreadPoolBuilder::new()
        .num_threads(threads)
        .build_scoped(|thread| thread.run(), |pool| pool.install(map))
        .map_err(|error| Error::Io(format!("cannot start threads: {error}")))
}
