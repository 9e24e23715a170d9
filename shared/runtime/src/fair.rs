//! Who has kept the processors busy lately. Blocking work of somebody who takes more than all others runs on few threads, and
//! pauses while others work, so that their answers come as if he were not there. Alone he has everything.
//!
//! The work pauses by itself, where it holds no lock. Threads that the system prefers less would not: others would wait for
//! the locks that such a thread holds while it has no processor.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::{available_parallelism, yield_now};
use std::time::{Duration, Instant};

use futures::future::Either;
use parking_lot::{Condvar, Mutex};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Semaphore;
use tricord_model::Tenant;

/// After this time what somebody has used counts half.
const HALF_LIFE_S: f64 = 10.0;
/// How long somebody counts as there after his last work.
const THERE_FOR: Duration = Duration::from_secs(60);
/// Processor time, weighted by its age, below which nobody is greedy: a quarter of a processor all the time.
const MODEST_S: f64 = 0.25 * HALF_LIFE_S / std::f64::consts::LN_2;
/// What one piece of work takes beyond this time counts so many times when askers are compared. Whoever is held back uses little,
/// and would otherwise soon change places with one whose many short queries he would keep waiting.
const LONG_WORK: Duration = Duration::from_millis(50);
const LONG_WORK_WEIGHT: f64 = 20.0;
/// For so many times as long as it has worked, work pauses for others at most: it has a tenth of a thread even then.
const PAUSE_FACTOR: u32 = 9;
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// Work that has not taken so long since its last pause goes on.
const WORTH_PAUSE: Duration = Duration::from_micros(500);
/// How often polite work offers its processor: a thread that wakes up behind it would wait for milliseconds.
const OFFER_EVERY: Duration = Duration::from_micros(100);
/// How often paused work looks whether writes are done, which do not take the time to wake it.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// Writes mostly wait for disks, and may never end. So work pauses for them as long as it has worked, which it saves up to this:
/// a write that comes now and then has the processors to itself.
const MAX_SAVED: Duration = Duration::from_millis(50);
/// The most who are remembered.
const MAX_ASKERS: usize = 10_000;

tokio::task_local! {
    static ASKER: Arc<str>;
}

thread_local! {
    static AT_WORK: RefCell<Option<AtWork>> = const { RefCell::new(None) };
    /// When a write of somebody greedy has last offered its processor.
    static OFFERED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// What a thread works on.
struct AtWork {
    asker: Arc<str>,
    /// Its processor time when it began, what was counted so far, and that at the end of its last pause.
    began: Duration,
    counted: Duration,
    paused: Duration,
    /// When it was last counted.
    counted_at: Instant,
    /// Whether it has one of the few threads for work that is behind.
    is_behind: bool,
    /// Whether it lets others pass.
    is_polite: bool,
    /// When it was last looked at its processor time, which takes longer than to look at the clock.
    looked: Instant,
}

/// Threads that work for others than the greedy, and those who wait until there is none.
static AHEAD: AtomicUsize = AtomicUsize::new(0);
static PAUSED: Mutex<usize> = Mutex::new(0);
static GO_ON: Condvar = Condvar::new();
/// Writes under way.
static WRITES: AtomicUsize = AtomicUsize::new(0);
/// For how long greedy work may pause for them.
static SAVED: Mutex<Duration> = Mutex::new(Duration::ZERO);
/// How many threads work that is behind has: one processor is always left to others.
static BEHIND_THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, usize::from).saturating_sub(1).max(1));

/// A write under way, whoever's it is. Greedy work pauses while there are so many that they would have to wait for processors.
#[derive(Debug)]
pub struct Write(());

impl Write {
    /// Counts one until it is dropped.
    #[must_use]
    pub fn begin() -> Self {
        WRITES.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        WRITES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Computes something for a tenant's write. That never pauses, but where the tenant is greedy it heeds [`offer_processor`].
pub fn writing_for<R>(tenant: &Tenant, work: impl FnOnce() -> R) -> R {
    let now = Instant::now();
    OFFERED.set(ACCOUNT.lock().is_greedy(tenant.as_str(), now).then_some(now));
    let result = work();
    OFFERED.set(None);
    result
}

/// Lets threads run that wait for this processor, if it writes for somebody greedy.
#[inline]
pub fn offer_processor() {
    if OFFERED.get().is_some_and(|offered| offered.elapsed() >= OFFER_EVERY) {
        yield_now();
        OFFERED.set(Some(Instant::now()));
    }
}

/// Whether anybody should pass a thread, of which so many are ahead themselves.
fn others_are_ahead(own: usize) -> bool {
    AHEAD.load(Ordering::Acquire) > own || WRITES.load(Ordering::Relaxed) >= *BEHIND_THREADS
}

/// What somebody has used, and when that was true.
#[derive(Debug)]
struct Used {
    cpu_s: f64,
    /// The same with long work at its weight.
    weighted_s: f64,
    at: Instant,
    /// The threads for his work while he is greedy. They are his own: what a former one has left must not keep him waiting.
    behind: Arc<Semaphore>,
}

impl Used {
    /// For how much of itself it counts by now.
    fn share(&self, now: Instant) -> f64 {
        (-now.saturating_duration_since(self.at).as_secs_f64() / HALF_LIFE_S).exp2()
    }

    fn is_there(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < THERE_FOR
    }
}

/// What all have used.
#[derive(Debug, Default)]
struct Account(HashMap<Arc<str>, Used>);

impl Account {
    /// `long` is the part of the processor time that was long work.
    fn add(&mut self, asker: &Arc<str>, cpu: Duration, long: Duration, now: Instant) {
        if self.0.len() >= MAX_ASKERS && !self.0.contains_key(asker) {
            self.0.retain(|_, used| used.is_there(now));
        }
        let used = self.0.entry(Arc::clone(asker)).or_insert_with(|| Used {
            cpu_s: 0.0,
            weighted_s: 0.0,
            at: now,
            behind: Arc::new(Semaphore::new(*BEHIND_THREADS)),
        });
        let (share, cpu_s) = (used.share(now), cpu.as_secs_f64());
        used.cpu_s = used.cpu_s * share + cpu_s;
        used.weighted_s = used.weighted_s * share + cpu_s + long.as_secs_f64() * (LONG_WORK_WEIGHT - 1.0);
        used.at = now;
    }

    /// What somebody has used, if he takes more than all others, who are there, too.
    fn greedy(&self, asker: &str, now: Instant) -> Option<&Used> {
        if self.0.len() < 2 {
            return None;
        }
        let own = self.0.get(asker).filter(|own| own.cpu_s * own.share(now) >= MODEST_S)?;
        let weighted = |used: &Used| used.weighted_s * used.share(now);
        let others = self.0.iter().filter(|(name, used)| &***name != asker && used.is_there(now));
        let others = others.map(|(_, used)| weighted(used)).reduce(|sum, one| sum + one)?;
        (weighted(own) > others).then_some(own)
    }

    fn is_greedy(&self, asker: &str, now: Instant) -> bool {
        self.greedy(asker, now).is_some()
    }
}

static ACCOUNT: LazyLock<Mutex<Account>> = LazyLock::new(Mutex::default);

/// Processor time of this thread so far.
fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.try_into().unwrap_or(0), time.tv_nsec.try_into().unwrap_or(0))
}

/// Has the blocking work of a future count for a tenant.
pub fn working_for<F: Future>(asker: &str, work: F) -> impl Future<Output = F::Output> + use<F> {
    working_on(asker_of(asker), work)
}

/// For whom a tenant's work counts. Who looks at Tricord itself counts as nobody: that makes the only tenant of a system no
/// greedy one.
#[must_use]
pub fn asker_of(tenant: &str) -> Option<Arc<str>> {
    (tenant != Tenant::OWN).then(|| tenant.into())
}

/// The same for work that is begun here and runs elsewhere, for whomever this one is.
pub fn working_on<F: Future>(asker: Option<Arc<str>>, work: F) -> impl Future<Output = F::Output> {
    // An async function would hold the future twice, and copy it.
    match asker {
        Some(asker) => Either::Left(ASKER.scope(asker, work)),
        None => Either::Right(work),
    }
}

/// For whom the running work is.
#[must_use]
pub fn asker() -> Option<Arc<str>> {
    let of_thread = || AT_WORK.with_borrow(|at| at.as_ref().map(|at| Arc::clone(&at.asker)));
    ASKER.try_with(Arc::clone).ok().or_else(of_thread)
}

/// Counts what this thread has done since it was last counted. Long work does so now and then; the answer is whether the rest of it
/// should go on behind others, on another thread.
#[must_use]
pub fn should_step_back() -> bool {
    AT_WORK.with_borrow_mut(|at| {
        let at = at.as_mut().filter(|at| at.counted_at.elapsed() >= WORTH_PAUSE);
        at.is_some_and(|at| at.count() && !at.is_behind)
    })
}

/// Pauses while others work, if this thread works for somebody greedy. Long work calls it often, and only where it holds no lock.
pub fn let_others_pass() {
    AT_WORK.with_borrow_mut(|at| {
        if let Some(at) = at {
            at.come_by();
        }
    });
}

/// A stable sort that lets others pass: many label sets take many milliseconds.
pub fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> std::cmp::Ordering) {
    let mut compared = 0u32;
    items.sort_by(|a, b| {
        compared = compared.wrapping_add(1);
        if compared.is_multiple_of(512) {
            let_others_pass();
        }
        compare(a, b)
    });
}

impl AtWork {
    fn new(asker: Arc<str>, is_behind: bool) -> Self {
        if !is_behind {
            AHEAD.fetch_add(1, Ordering::Relaxed);
        }
        let (cpu, now) = (cpu(), Instant::now());
        Self {
            asker,
            began: cpu,
            counted: cpu,
            paused: cpu,
            counted_at: now,
            is_behind,
            is_polite: is_behind,
            looked: now,
        }
    }

    /// Answers whether its asker is greedy now.
    fn count(&mut self) -> bool {
        let (cpu, now) = (cpu(), Instant::now());
        let mut account = ACCOUNT.lock();
        let long = cpu.saturating_sub(self.counted.max(self.began + LONG_WORK));
        account.add(&self.asker, cpu.saturating_sub(self.counted), long, now);
        (self.counted, self.counted_at) = (cpu, now);
        account.is_greedy(&self.asker, now)
    }

    fn come_by(&mut self) {
        // Whoever is not polite is ahead himself.
        let should_pause = others_are_ahead(usize::from(!self.is_polite));
        let every = if self.is_polite { OFFER_EVERY } else { WORTH_PAUSE };
        if !(should_pause || self.is_polite) || self.looked.elapsed() < every {
            return;
        }
        if self.is_polite {
            yield_now();
        }
        self.looked = Instant::now();
        if !should_pause {
            return;
        }
        let worked = cpu().saturating_sub(self.paused);
        if self.is_polite && AHEAD.load(Ordering::Relaxed) == 0 {
            pause_for_writes(worked);
        } else if worked < WORTH_PAUSE {
            return;
        } else if self.is_polite {
            pause(worked.saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE), || others_are_ahead(0));
        } else if self.count() {
            self.is_polite = true;
            leave();
            return;
        }
        self.paused = cpu();
    }
}

impl Drop for AtWork {
    fn drop(&mut self) {
        let _ = self.count();
        match self.is_polite {
            true => _ = save(self.counted.saturating_sub(self.paused)),
            false => leave(),
        }
    }
}

/// Adds to how long greedy work may pause for writes; answers that.
fn save(worked: Duration) -> Duration {
    let mut saved = SAVED.lock();
    *saved = (*saved + worked).min(MAX_SAVED);
    *saved
}

/// Waits until writes are done, as far as earlier work has paid for that.
fn pause_for_writes(worked: Duration) {
    let (most, began) = (save(worked), Instant::now());
    if most >= WORTH_PAUSE {
        pause(most, || AHEAD.load(Ordering::Acquire) == 0 && others_are_ahead(0));
        let mut saved = SAVED.lock();
        *saved = saved.saturating_sub(began.elapsed());
    }
}

/// Ends work that others let pass.
fn leave() {
    if AHEAD.fetch_sub(1, Ordering::AcqRel) == 1 && *PAUSED.lock() > 0 {
        GO_ON.notify_all();
    }
}

/// Waits as long as there is a reason, but no longer than that.
fn pause(most: Duration, has_reason: impl Fn() -> bool) {
    let until = Instant::now() + most;
    let mut paused = PAUSED.lock();
    *paused += 1;
    while has_reason() && Instant::now() < until {
        GO_ON.wait_until(&mut paused, until.min(Instant::now() + LOOK_EVERY));
    }
    *paused -= 1;
}

/// The threads for somebody's work, if it should run behind that of others.
pub(crate) fn behind(asker: Option<&Arc<str>>) -> Option<Arc<Semaphore>> {
    let asker = asker?;
    ACCOUNT.lock().greedy(asker, Instant::now()).map(|used| Arc::clone(&used.behind))
}

/// Runs work for somebody that never waits, and so never pauses either. The clock tells its processor time, which takes no call of
/// the system.
pub(crate) fn count_short<R>(asker: Option<Arc<str>>, work: impl FnOnce() -> R) -> R {
    struct Ahead;

    impl Drop for Ahead {
        fn drop(&mut self) {
            leave();
        }
    }

    let Some(asker) = asker else { return work() };
    AHEAD.fetch_add(1, Ordering::Relaxed);
    let (_ahead, began) = (Ahead, Instant::now());
    let result = work();
    let now = Instant::now();
    ACCOUNT.lock().add(&asker, now - began, Duration::ZERO, now);
    result
}

/// Runs work on this thread for somebody.
pub(crate) fn count_for<R>(asker: Option<Arc<str>>, is_behind: bool, work: impl FnOnce() -> R) -> R {
    /// Gives the thread back, however the work ends.
    struct Done(Option<AtWork>);

    impl Drop for Done {
        fn drop(&mut self) {
            drop(AT_WORK.with_borrow_mut(|at| std::mem::replace(at, self.0.take())));
        }
    }

    let Some(asker) = asker else { return work() };
    let at = AtWork::new(asker, is_behind);
    let _done = Done(AT_WORK.with_borrow_mut(|before| before.replace(at)));
    work()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_takes_most_is_greedy_while_others_are_there() {
        let (mut account, start) = (Account::default(), Instant::now());
        let [greedy, other]: [Arc<str>; 2] = ["greedy".into(), "other".into()];
        let later = |seconds| start + Duration::from_secs(seconds);
        account.add(&greedy, Duration::from_secs(20), Duration::ZERO, start);
        assert!(!account.is_greedy("greedy", start), "nobody else is there");
        account.add(&other, Duration::from_millis(5), Duration::ZERO, later(1));
        assert!(account.is_greedy("greedy", later(1)) && !account.is_greedy("other", later(1)));
        assert!(!account.is_greedy("greedy", later(40)), "that was long ago");
        account.add(&greedy, Duration::from_secs(20), Duration::ZERO, later(70));
        assert!(!account.is_greedy("greedy", later(70)), "the other one has gone");
    }

    #[test]
    fn who_is_held_back_does_not_change_places_with_one_of_many_short_queries() {
        let (mut account, start) = (Account::default(), Instant::now());
        let [flood, panels]: [Arc<str>; 2] = ["flood".into(), "panels".into()];
        for second in 0..60 {
            let now = start + Duration::from_secs(second);
            account.add(&flood, Duration::from_millis(400), Duration::from_millis(350), now);
            account.add(&panels, Duration::from_millis(1_500), Duration::ZERO, now);
            assert!(!account.is_greedy("panels", now), "after {second} s");
        }
        assert!(account.is_greedy("flood", start + Duration::from_secs(59)));
        assert!(!Arc::ptr_eq(&account.0[&flood].behind, &account.0[&panels].behind));
    }

    #[test]
    fn work_is_counted_for_its_asker() {
        let asker: Arc<str> = "counted".into();
        let work = || {
            let begun = cpu();
            while cpu() - begun < Duration::from_millis(20) {}
            assert!(!should_step_back());
            super::asker()
        };
        assert_eq!(count_for(Some(Arc::clone(&asker)), false, work).as_deref(), Some("counted"));
        let cpu_s = ACCOUNT.lock().0[&asker].cpu_s;
        assert!(cpu_s >= 0.02, "{cpu_s}");
        assert_eq!(super::asker(), None);
    }

    #[tokio::test]
    async fn a_future_works_for_somebody() {
        let found = working_for("shop", async { crate::blocking(asker).await }).await;
        assert_eq!(found.as_deref(), Some("shop"));
    }

    #[test]
    fn who_is_behind_pauses_while_others_work() {
        let (begin, begun) = std::sync::mpsc::channel();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let other = std::thread::spawn(move || {
            count_for(Some("modest".into()), false, || {
                let _ = begin.send(());
                let _ = ended.recv();
            });
        });
        begun.recv().unwrap();
        let (worked, passed) = count_for(Some("busy".into()), true, || {
            let (began, before) = (Instant::now(), cpu());
            while began.elapsed() < Duration::from_millis(200) {
                let_others_pass();
            }
            (cpu() - before, began.elapsed())
        });
        assert!(worked < passed / 2, "{worked:?} of {passed:?}");
        drop(end);
        other.join().unwrap();
    }
}
