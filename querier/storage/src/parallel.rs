//! Work at a start, on all processors: nothing else runs yet.

use parking_lot::Mutex;

/// What `work` makes of each item, in their order, on at most so many threads. Each thread has a room of its own for it.
pub(crate) fn side_by_side<T, Room: Default, R: Send>(
    items: impl Iterator<Item = T> + Send,
    most_threads: usize,
    work: impl Fn(T, &mut Room) -> R + Sync,
) -> Vec<R> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(most_threads);
    let threads = threads.min(items.size_hint().1.unwrap_or(usize::MAX));
    let (items, done) = (Mutex::new(items.enumerate()), Mutex::new(Vec::new()));
    let work_off = || {
        let mut room = Room::default();
        for (at, item) in std::iter::from_fn(|| items.lock().next()) {
            let result = work(item, &mut room);
            done.lock().push((at, result));
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            scope.spawn(work_off);
        }
        work_off();
    });
    let mut done = done.into_inner();
    done.sort_unstable_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}
