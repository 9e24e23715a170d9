//! Runs one group: decides which round is next, makes up for missed ones in their order, and has alerts sent.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tricord_model::{Labels, STALE_NAN, Sample};
use tricord_rules::{Dependencies, GroupState, RuleGroup, Schedule, Settings, may_go_by_range};
use tricord_runtime::{Backoff, Shutdown, now_ms};

use crate::context::RulerContext;
use crate::enrichment::{AlertEnricher, IncidentAssignments};
use crate::groups::GroupKey;
use crate::metrics::Meter;
use crate::outside::Failure;
use crate::recover::Recovered;
use crate::round::{Evaluation, Round};
use crate::seen::{Known, Ran, Seen};

/// The most rounds that are made up for at once.
const MAX_ROUNDS: usize = 100;
/// How long it takes at most until something is looked at again: clocks may jump.
const MAX_PAUSE: Duration = Duration::from_secs(5);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Runs a group until it is removed, or until shutdown.
pub(crate) struct Runner {
    evaluation: Evaluation,
    enricher: Arc<AlertEnricher>,
    definition: watch::Receiver<Option<Arc<RuleGroup>>>,
    seen: Arc<Seen>,
    shutdown: Shutdown,
    backoff: Backoff,
    told: Option<String>,
}

/// A group that this process evaluates.
struct Running {
    state: Arc<GroupState>,
    settings: Arc<Settings>,
    plan: Dependencies,
    /// Whether many rounds may be evaluated at once, and how many next time.
    by_range: bool,
    at_once: usize,
    /// Whether many at once took too long last time.
    is_slow: bool,
    schedule: Schedule,
    /// The last round that the state has, and the last one whose results are stored.
    done_ms: i64,
    stored_until_ms: i64,
    /// What is done of the next round.
    round: Round,
    /// Whether the last round took so long that the group would never make up for others.
    is_too_much: bool,
    /// What its alerts were sent with.
    marks: IncidentAssignments,
}

impl Runner {
    pub(crate) fn new(
        context: Arc<RulerContext>,
        enricher: Arc<AlertEnricher>,
        key: GroupKey,
        definition: watch::Receiver<Option<Arc<RuleGroup>>>,
        shutdown: Shutdown,
    ) -> Self {
        let seen = context.see(&key);
        let evaluation = Evaluation { context, key, meter: Meter::default() };
        Self {
            evaluation,
            enricher,
            definition,
            seen,
            shutdown,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            told: None,
        }
    }

    pub(crate) async fn run(mut self) {
        let mut running: Option<Running> = None;
        while !self.shutdown.is_triggered() {
            let Some(group) = self.definition.borrow_and_update().clone() else { break };
            if !self.evaluation.may_write() {
                // Whoever evaluates it now knows more.
                if running.take().is_some() {
                    self.evaluation.context.metrics.forget(&self.evaluation.key);
                }
                self.seen.set(None);
                self.pause(Duration::from_secs(1)).await;
                continue;
            }
            let settings = self.evaluation.context.settings();
            let mut group = match running.take() {
                Some(mut known) => {
                    if known.follow(&self.evaluation, group, settings) {
                        self.show(&known, Ran::default());
                    }
                    known
                }
                None => match self.begin(group, settings).await {
                    Ok(begun) => begun,
                    Err(error) => {
                        let wait = self.failed(&format!("its state cannot be read back: {error}"));
                        self.pause(wait).await;
                        continue;
                    }
                },
            };
            // What is under way at the end is begun anew later, and writes the same.
            let shutdown = self.shutdown.clone();
            let wait = tokio::select! {
                wait = self.step(&mut group) => wait,
                () = shutdown.cancelled() => break,
            };
            running = Some(group);
            self.pause(wait).await;
        }
        if let Some(running) = running.filter(|_| !self.shutdown.is_triggered()) {
            self.end(running).await;
        }
        self.evaluation.context.forget(&self.evaluation.key, &self.seen);
    }

    /// Waits, but not when there is something new to do.
    async fn pause(&mut self, wait: Duration) {
        if !wait.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(wait.min(MAX_PAUSE)) => {}
                _ = self.definition.changed() => {}
                () = self.shutdown.cancelled() => {}
            }
        }
    }

    /// Says what is wrong, once; answers how long to wait.
    fn failed(&mut self, why: &str) -> Duration {
        if self.told.as_deref() != Some(why) {
            tracing::warn!(group = %self.evaluation.key, why, "a group of rules waits, and goes on where it is");
            self.told = Some(why.to_owned());
        }
        self.backoff.next_delay()
    }

    fn succeeded(&mut self) {
        self.backoff.reset();
        self.told = None;
    }

    async fn begin(&mut self, group: Arc<RuleGroup>, settings: Arc<Settings>) -> Result<Running, Failure> {
        let schedule = schedule(&self.evaluation.key, &group, &settings);
        let recovered = self.evaluation.recover(&group, &settings, &schedule, now_ms()).await?;
        let Recovered { state, done_ms, stored_until_ms } = recovered;
        let marks = self
            .enricher
            .restore_assignments(&self.evaluation, &state, done_ms, stored_until_ms, now_ms())
            .await?;
        self.evaluation.meter = self.evaluation.context.metrics.of(&self.evaluation.key);
        let running = Running {
            state: Arc::new(state),
            settings,
            plan: Dependencies::of(&group),
            by_range: may_go_by_range(&group),
            at_once: MAX_ROUNDS,
            is_slow: false,
            schedule,
            done_ms,
            stored_until_ms,
            round: Round::default(),
            is_too_much: false,
            marks,
        };
        running.note(&self.evaluation);
        Ok(running)
    }

    /// Does what is due next; answers how long there is nothing to do after that.
    async fn step(&mut self, group: &mut Running) -> Duration {
        let now_ms = now_ms();
        let latest_ms = group.schedule.at_or_before(now_ms);
        group.give_up(&self.evaluation, now_ms);
        let next_ms = group.schedule.after(group.done_ms);
        let due = group.schedule.count(group.done_ms, latest_ms);
        self.evaluation.meter.behind.set(due as f64);
        if next_ms > now_ms {
            return Duration::from_millis(next_ms.abs_diff(now_ms));
        }
        let is_late = due > 1;
        let context = Arc::clone(&self.evaluation.context);
        let mut turn = pin!(context.late.acquire());
        let _late = loop {
            if !is_late {
                break None;
            }
            tokio::select! {
                turn = &mut turn => break turn.ok(),
                // Alerts that fire are sent on all the same.
                () = tokio::time::sleep(MAX_PAUSE) => if group.is_read_back() {
                    self.notify(group, tricord_runtime::now_ms()).await;
                },
            }
        };
        let is_stored = next_ms <= group.stored_until_ms;
        let (began, began_ms) = (Instant::now(), now_ms);
        let many = group.many(next_ms, due, is_stored);
        let result = if many.len() > 1 {
            match self.evaluation.rounds(&mut group.state, &group.plan, &many, is_stored).await {
                Ok(()) => {
                    (group.at_once, group.is_slow) = ((group.at_once * 2).min(MAX_ROUNDS), false);
                    Ok(many.last().copied().unwrap_or(next_ms))
                }
                Err(Failure::Passing(why)) => Err(why),
                Err(failure) => {
                    (group.at_once, group.is_slow) = (many.len() / 2, matches!(failure, Failure::Slow(_)));
                    return Duration::ZERO;
                }
            }
        } else {
            let Running { state, plan, round, .. } = group;
            let result = self.evaluation.round(state, plan, next_ms, is_stored, round).await;
            result.map(|()| group.finish_round(next_ms))
        };
        let meter = &self.evaluation.meter;
        let wait = match result {
            Ok(done_ms) => {
                let count = group.schedule.count(group.done_ms, done_ms);
                group.done_ms = done_ms;
                if !is_stored {
                    meter.iterations.inc_by(count);
                    meter.late.inc_by(if is_late { count } else { 0 });
                }
                meter.duration.set(began.elapsed().as_secs_f64());
                meter.time.set(began_ms as f64 / 1000.0);
                self.succeeded();
                if std::mem::take(&mut group.is_too_much) && !is_stored {
                    group.skip(&self.evaluation);
                }
                Duration::ZERO
            }
            Err(why) => self.failed(&why),
        };
        // After a stop only what holds now is of interest; while rules fail, alerts would end by themselves.
        if !wait.is_zero() && group.is_read_back() {
            // The try may have taken long.
            self.notify(group, tricord_runtime::now_ms()).await;
        } else if group.done_ms == latest_ms {
            self.notify(group, latest_ms).await;
        }
        self.show(group, Ran { began_ms, took: began.elapsed(), refused: None });
        wait
    }

    /// Tells those who ask how the group is after a round.
    fn show(&self, group: &Running, round: Ran) {
        let (state, rules) = (Arc::clone(&group.state), group.round.ran.clone());
        self.seen.set(Some(Known { state, rules, round }));
    }

    /// Sends the alerts that are to be sent.
    async fn notify(&self, group: &mut Running, now_ms: i64) {
        if !self.evaluation.may_write() {
            return;
        }
        let Running { state, marks, settings, .. } = group;
        let (state, sender) = (Arc::make_mut(state), &self.evaluation.context.sender);
        if sender.alertmanagers().active_alertmanagers.is_empty() {
            // They count as sent, as those that are lost on the way do, and nothing is looked up for nobody.
            state.notices(now_ms);
            return;
        }
        let notices = self.enricher.notifications(&self.evaluation, state, marks, settings, now_ms).await;
        if !notices.is_empty() {
            sender.send(notices);
        }
    }

    /// Ends the series of a group that is gone, two intervals later: one of another name may go on with them.
    async fn end(&mut self, group: Running) {
        let end_ms = group.schedule.after(group.schedule.after(group.done_ms));
        loop {
            let left_ms = end_ms.saturating_sub(now_ms());
            if left_ms <= 0 {
                break;
            }
            let wait = Duration::from_millis(left_ms.unsigned_abs()).min(MAX_PAUSE);
            if tokio::time::timeout(wait, self.shutdown.cancelled()).await.is_ok() {
                return;
            }
        }
        let key = &self.evaluation.key;
        let others: Vec<Arc<Known>> = {
            let all = self.evaluation.context.seen.read();
            let others =
                all.iter().filter(|(of, seen)| of.tenant == key.tenant && !Arc::ptr_eq(seen, &self.seen));
            others.filter_map(|(_, seen)| seen.get()).collect()
        };
        let taken: std::collections::BTreeSet<&Labels> =
            others.iter().flat_map(|known| known.state.series()).collect();
        let t_ms = group.state.query_time_ms(end_ms);
        let left = group.state.series().filter(|labels| !taken.contains(labels));
        let markers = left.map(|labels| (labels.clone(), Sample::float(t_ms, STALE_NAN))).collect();
        if let Err(why) = self.evaluation.write(markers).await {
            tracing::debug!(group = %key, why, "the series of a removed group end by themselves");
        }
    }
}

impl Running {
    /// Takes over a changed group or changed settings; answers whether there are any.
    fn follow(&mut self, evaluation: &Evaluation, group: Arc<RuleGroup>, settings: Arc<Settings>) -> bool {
        if Arc::ptr_eq(self.state.group(), &group) && Arc::ptr_eq(&self.settings, &settings) {
            return false;
        }
        self.schedule = schedule(&evaluation.key, &group, &settings);
        (self.plan, self.by_range) = (Dependencies::of(&group), may_go_by_range(&group));
        Arc::make_mut(&mut self.state).replace(group, Arc::clone(&settings));
        self.settings = settings;
        self.round = Round::default();
        self.note(evaluation);
        true
    }

    fn note(&self, evaluation: &Evaluation) {
        evaluation.meter.interval.set(self.schedule.interval_ms() as f64 / 1000.0);
        evaluation.meter.rules.set(self.state.group().rules.len() as f64);
    }

    /// Whether the state is as new as what is stored.
    fn is_read_back(&self) -> bool {
        self.done_ms >= self.stored_until_ms
    }

    /// Takes note that a round that was evaluated alone is complete; answers it.
    fn finish_round(&mut self, round_ms: i64) -> i64 {
        let half = Duration::from_millis(self.schedule.interval_ms().unsigned_abs() / 2);
        let is_alone = !self.by_range || self.is_slow;
        self.is_too_much = is_alone && self.round.took().is_some_and(|took| took > half);
        self.round.clear();
        self.at_once = self.at_once.max(2);
        round_ms
    }

    /// Leaves out rounds that are too old, though never the latest one.
    fn give_up(&mut self, evaluation: &Evaluation, now_ms: i64) {
        let oldest_ms = self.schedule.at_or_before(now_ms.saturating_sub(evaluation.context.catch_up_ms));
        // What is stored already is read back first.
        if self.done_ms >= self.stored_until_ms.min(oldest_ms) {
            self.leave_out(evaluation, oldest_ms, now_ms);
        }
    }

    /// Leaves out all rounds but the latest one: alerts in time are worth more than series without holes.
    fn skip(&mut self, evaluation: &Evaluation) {
        let now_ms = now_ms();
        self.leave_out(evaluation, now_ms, now_ms);
    }

    fn leave_out(&mut self, evaluation: &Evaluation, until_ms: i64, now_ms: i64) {
        let before_latest_ms = self.schedule.at_or_before(now_ms).saturating_sub(self.schedule.interval_ms());
        let until_ms = until_ms.min(before_latest_ms);
        if self.done_ms < until_ms {
            let count = self.schedule.count(self.done_ms, until_ms);
            evaluation.meter.missed.inc_by(count);
            tracing::warn!(
                group = %evaluation.key, count, "rounds of a group are left out: they are too old, or take too long"
            );
            self.done_ms = until_ms;
            self.round.clear();
        }
    }

    /// The rounds that are evaluated together: one, unless several are late.
    fn many(&self, next_ms: i64, due: u64, is_stored: bool) -> Vec<i64> {
        if !self.by_range || !self.round.is_fresh() {
            return vec![next_ms];
        }
        let late = usize::try_from(due.saturating_sub(1)).unwrap_or(usize::MAX);
        let count = late.min(self.at_once).max(1);
        let rounds = (0..count as i64).map(|round| next_ms + round * self.schedule.interval_ms());
        rounds.take_while(|round_ms| !is_stored || *round_ms <= self.stored_until_ms).collect()
    }
}

fn schedule(key: &GroupKey, group: &RuleGroup, settings: &Settings) -> Schedule {
    Schedule::new(key.tenant.as_str(), &key.namespace, group, settings.interval_ms)
}
