//! Evaluates a rule group: runs each rule's query, passes the result to `tricord_rules` and writes the
//! samples. It handles either a single evaluation or, with range queries, many consecutive evaluations.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::runtime::Handle;
use tricord_model::{Labels, METRIC_NAME, Sample, Tenant};
use tricord_promql::value::{Grid, QueryValue};
use tricord_rules::{
    Dependencies, Element, Expression, GroupState, Language, Outcome, RuleGroup, elements_at,
};
use tricord_runtime::now_ms;

use crate::context::RulerContext;
use crate::groups::GroupKey;
use crate::metrics::Meter;
use crate::outside::Failure;
use crate::seen::Ran;

/// The metric that records each group's progress. Its value is the time of the last completed evaluation, in
/// seconds.
pub(crate) const COMPLETED: &str = "tricord_rule_group_completed";
/// Batch size for writing rule results.
const MAX_SAMPLES: usize = 50_000;
/// From this attempt of an evaluation on, a query timeout counts as the rule's result instead of causing a
/// retry.
const MAX_SLOW: u32 = 3;

/// Runs the queries and writes of one rule group.
#[derive(Clone)]
pub(crate) struct Evaluation {
    pub(crate) context: Arc<RulerContext>,
    pub(crate) key: GroupKey,
    pub(crate) meter: Meter,
}

/// The progress of the current evaluation, so that a retry skips the rules that have already completed.
#[derive(Debug, Default)]
pub(crate) struct Round {
    done: BTreeSet<usize>,
    tries: u32,
    began: Option<Instant>,
    /// Whether the evaluation had to wait for unavailable data.
    has_waited: bool,
    samples: usize,
    /// The statistics of each rule's most recent evaluation.
    pub(crate) ran: Vec<Ran>,
}

/// The outcome and statistics of one rule evaluation.
struct Evaluated {
    outcome: Outcome,
    ran: Ran,
}

impl Round {
    /// Resets the progress for the next evaluation. The rule statistics are kept.
    pub(crate) fn clear(&mut self) {
        (self.tries, self.samples, self.began, self.has_waited) = (0, 0, None, false);
        self.done.clear();
    }

    /// Returns the time since the evaluation started, or `None` if it had to wait for unavailable data.
    pub(crate) fn took(&self) -> Option<Duration> {
        self.began.filter(|_| !self.has_waited).map(|began| began.elapsed())
    }

    pub(crate) fn is_fresh(&self) -> bool {
        self.done.is_empty()
    }
}

impl Evaluation {
    /// Returns whether this process holds an unexpired lease on the group, which writing requires.
    pub(crate) fn may_write(&self) -> bool {
        self.context.groups.lease(&self.key).is_some_and(|until| until > Instant::now())
    }

    /// Runs the evaluation at `eval_ms`, skipping the rules that `progress` lists as completed. If
    /// `is_stored` is set, the results are already stored and are not written again.
    ///
    /// # Errors
    /// If the evaluation must be retried. The rules that could not be evaluated are marked as failing, and
    /// their alerts are unchanged.
    pub(crate) async fn round(
        &self,
        state: &mut Arc<GroupState>,
        plan: &Dependencies,
        round_ms: i64,
        is_stored: bool,
        round: &mut Round,
    ) -> Result<(), String> {
        round.tries += 1;
        round.began.get_or_insert_with(Instant::now);
        round.ran.resize(state.group().rules.len(), Ran::default());
        let may_be_slow = round.tries < MAX_SLOW;
        let mut problem: Option<String> = None;
        for batch in plan.batches() {
            let left: Vec<usize> = batch.iter().copied().filter(|at| !round.done.contains(at)).collect();
            if let Some(why) = &problem {
                let why = format!("it waits for a rule before it: {why}");
                left.into_iter().for_each(|at| fail(state, at, round_ms, &why));
                continue;
            }
            let rules = left.iter().map(|at| self.rule(state.clone(), *at, round_ms, may_be_slow));
            let mut all = join_all(rules).await;
            if !is_stored {
                self.store(&mut all).await;
            }
            for (at, evaluated) in left.iter().zip(all) {
                self.meter.evaluations.inc();
                match evaluated {
                    Ok(Evaluated { outcome, ran }) => {
                        if outcome.error().is_some() || ran.refused.is_some() {
                            self.meter.failures.inc();
                        }
                        round.samples += outcome.samples().len();
                        Arc::make_mut(state).finish(outcome, Ok(()));
                        round.done.insert(*at);
                        if let Some(known) = round.ran.get_mut(*at) {
                            *known = ran;
                        }
                    }
                    Err(failure) => {
                        round.has_waited |= matches!(failure, Failure::Passing(_));
                        let why = failure.to_string();
                        self.meter.failures.inc();
                        fail(state, *at, round_ms, &why);
                        problem.get_or_insert(why);
                    }
                }
            }
        }
        if let Some(why) = problem {
            return Err(why);
        }
        if !is_stored {
            self.complete(&[(round_ms, state.query_time_ms(round_ms))]).await?;
        }
        self.meter.samples.set(round.samples as f64);
        Ok(())
    }

    /// Runs consecutive evaluations with one range query per rule. `state` changes only if all of them
    /// complete.
    ///
    /// # Errors
    /// [`BackendError::Transient`] if the same range can be retried. After any other error, a shorter range
    /// may succeed.
    pub(crate) async fn rounds(
        &self,
        state: &mut Arc<GroupState>,
        plan: &Dependencies,
        rounds_ms: &[i64],
        is_stored: bool,
    ) -> Result<(), Failure> {
        let (Some(first), Some(last)) = (rounds_ms.first(), rounds_ms.last()) else { return Ok(()) };
        let step_ms = rounds_ms.get(1).map_or(1, |second| second - first);
        let grid =
            Grid { start_ms: state.query_time_ms(*first), end_ms: state.query_time_ms(*last), step_ms };
        let mut next = Arc::clone(state);
        for at in plan.batches().iter().flatten().copied() {
            let Some(rule) = state.group().rules.get(at) else { continue };
            let value = {
                let _running = self.context.running.acquire().await;
                self.ask(state.group(), &rule.expression, grid).await?
            };
            let mut samples = Vec::new();
            for (step, round_ms) in rounds_ms.iter().enumerate() {
                let result = at_step(&value, grid, step);
                let outcome = self.judge(next.clone(), at, *round_ms, result).await;
                if !is_stored {
                    samples.extend(outcome.timestamped_samples());
                }
                self.meter.evaluations.inc();
                Arc::make_mut(&mut next).finish(outcome, Ok(()));
            }
            while !samples.is_empty() {
                let rest = samples.split_off(samples.len().min(MAX_SAMPLES));
                self.write(std::mem::replace(&mut samples, rest)).await.map_err(Failure::Passing)?;
            }
        }
        if !is_stored {
            let times = rounds_ms.iter().map(|round_ms| (*round_ms, state.query_time_ms(*round_ms)));
            self.complete(&times.collect::<Vec<_>>()).await.map_err(Failure::Passing)?;
        }
        *state = next;
        Ok(())
    }

    /// Writes the results of a batch of independent rules. Combines them into one write if possible, which is
    /// cheaper than one write per rule.
    async fn store(&self, evaluated: &mut [Result<Evaluated, Failure>]) {
        let samples = |of: &Evaluated| of.outcome.timestamped_samples().collect::<Vec<_>>();
        let all: Vec<_> = evaluated.iter().flatten().flat_map(samples).collect();
        if all.len() <= MAX_SAMPLES {
            match self.write(all).await {
                Ok(None) => return,
                // Write each rule separately below, to find out whose samples were rejected. Writes are
                // idempotent.
                Ok(Some(_)) => {}
                Err(why) => {
                    let done = evaluated.iter_mut().filter(|one| one.is_ok());
                    done.for_each(|one| *one = Err(Failure::Passing(why.clone())));
                    return;
                }
            }
        }
        for one in evaluated {
            let Ok(known) = one else { continue };
            match self.write(samples(known)).await {
                Ok(refused) => known.ran.refused = refused,
                Err(why) => *one = Err(Failure::Passing(why)),
            }
        }
    }

    /// Runs a rule's query and evaluates the rule. Returns an error only if the evaluation should be retried;
    /// other query errors become part of the outcome.
    async fn rule(
        &self,
        state: Arc<GroupState>,
        at: usize,
        round_ms: i64,
        may_be_slow: bool,
    ) -> Result<Evaluated, Failure> {
        let _running = self.context.running.acquire().await;
        let (began_ms, began) = (now_ms(), Instant::now());
        let group = Arc::clone(state.group());
        let rule =
            group.rules.get(at).ok_or_else(|| Failure::Lasting("the group has no such rule".to_owned()))?;
        let time_ms = state.query_time_ms(round_ms);
        let step_ms = group.interval_ms.unwrap_or(self.context.settings().interval_ms);
        let grid = Grid { start_ms: time_ms, end_ms: time_ms, step_ms };
        let result = match self.ask(&group, &rule.expression, grid).await {
            Ok(value) => elements_at(&value, 0),
            Err(failure @ Failure::Passing(_)) => return Err(failure),
            Err(failure @ Failure::Slow(_)) if may_be_slow => return Err(failure),
            Err(Failure::Slow(why) | Failure::Lasting(why)) => Err(why),
        };
        let outcome = self.judge(state, at, round_ms, result).await;
        Ok(Evaluated { outcome, ran: Ran { began_ms, took: began.elapsed(), refused: None } })
    }

    async fn ask(
        &self,
        group: &RuleGroup,
        expression: &Expression,
        grid: Grid,
    ) -> Result<QueryValue, Failure> {
        let tenants = self.tenants(group)?;
        if let Some(why) = self.context.away() {
            return Err(Failure::Passing(why));
        }
        let answer = self.context.queries.ask(&tenants, expression, grid).await;
        if let Err(Failure::Passing(why)) = &answer {
            *self.context.away.lock() = Some((Instant::now(), why.clone()));
        }
        answer
    }

    /// Returns the tenants whose data the group queries.
    pub(crate) fn tenants(&self, group: &RuleGroup) -> Result<Vec<Tenant>, Failure> {
        if group.source_tenants.is_empty() {
            return Ok(vec![self.key.tenant.clone()]);
        }
        let tenants = group.source_tenants.iter().map(|name| Tenant::new(name));
        tenants
            .collect::<Result<_, _>>()
            .map_err(|error| Failure::Lasting(format!("source_tenants: {error}")))
    }

    /// Evaluates a rule on its query result. Alerts and large results run on a blocking thread, because
    /// templates can block on further queries and large results are CPU-intensive.
    async fn judge(
        &self,
        state: Arc<GroupState>,
        at: usize,
        round_ms: i64,
        result: Result<Vec<Element>, String>,
    ) -> Outcome {
        let is_alerting = state.group().rules.get(at).is_some_and(|rule| rule.alerting().is_some());
        let found = result.as_ref().map_or(0, Vec::len);
        if found == 0 || !is_alerting && found < 1000 {
            return state.evaluate(at, round_ms, result, &|_| Err("only alerts have templates".to_owned()));
        }
        let (evaluation, kept, runtime) = (self.clone(), Arc::clone(&state), Handle::current());
        // Avoid the shared blocking pool, because the template queries that this thread waits for need it.
        let judged = tokio::task::spawn_blocking(move || {
            let ask = |text: &str| runtime.block_on(evaluation.look_up(state.group(), text, round_ms));
            state.evaluate(at, round_ms, result, &ask)
        });
        judged.await.unwrap_or_else(|error| {
            tracing::error!(%error, group = %self.key, "the evaluation of a rule broke off: this is a bug");
            kept.evaluate(at, round_ms, Err(format!("its evaluation broke off: {error}")), &|_| Ok(vec![]))
        })
    }

    /// Runs a PromQL query from an alert template at the evaluation time.
    async fn look_up(&self, group: &RuleGroup, text: &str, round_ms: i64) -> Result<Vec<Element>, String> {
        let expression = Expression::read(text, Some(Language::PromQl))?;
        let value = self.ask(group, &expression, Grid::instant(round_ms)).await;
        elements_at(&value.map_err(|error| error.to_string())?, 0)
    }

    /// Writes samples. Returns the reason if some were permanently rejected, and an error if the write should
    /// be retried.
    pub(crate) async fn write(&self, samples: Vec<(Labels, Sample)>) -> Result<Option<String>, String> {
        if samples.is_empty() {
            return Ok(None);
        }
        if !self.may_write() {
            return Err("another process evaluates the group now".to_owned());
        }
        match self.context.store.write(&self.key.tenant, samples).await {
            Ok(refused) => Ok(refused),
            Err(Failure::Lasting(why)) => Ok(Some(why)),
            Err(Failure::Passing(why) | Failure::Slow(why)) => {
                Err(format!("the results cannot be written: {why}"))
            }
        }
    }

    /// Records evaluations as completed. Each is given as its evaluation time and its sample timestamp.
    async fn complete(&self, rounds: &[(i64, i64)]) -> Result<(), String> {
        let labels = completed(&self.key);
        let sample = |(round_ms, time_ms): &(i64, i64)| {
            (labels.clone(), Sample::float(*time_ms, *round_ms as f64 / 1000.0))
        };
        let refused = self.write(rounds.iter().map(sample).collect()).await?;
        if let Some(why) = refused {
            tracing::warn!(group = %self.key, why, "how far a group of rules is cannot be noted");
        }
        Ok(())
    }
}

/// Returns the labels of a group's [`COMPLETED_METRIC`] series.
pub(crate) fn completed(key: &GroupKey) -> Labels {
    Labels::from_pairs([
        (METRIC_NAME, COMPLETED),
        ("namespace", key.namespace.as_str()),
        ("rule_group", key.name.as_str()),
    ])
}

/// Marks a rule as failing, without changing its alerts.
fn fail(state: &mut Arc<GroupState>, at: usize, round_ms: i64, why: &str) {
    let outcome = state.evaluate(at, round_ms, Err(why.to_owned()), &|_| Ok(vec![]));
    Arc::make_mut(state).finish(outcome, Ok(()));
}

/// Extracts the result of one evaluation from the result of a range query.
fn at_step(value: &QueryValue, grid: Grid, step: usize) -> Result<Vec<Element>, String> {
    let QueryValue::Matrix(series) = value else { return elements_at(value, step) };
    let t_ms = grid.time(step);
    let at = |(labels, points): &(Labels, tricord_model::Points)| {
        let sample = points.get(points.t_ms.binary_search(&t_ms).ok()?)?;
        Some(Element { labels: labels.clone(), value: sample.value })
    };
    Ok(series.iter().filter_map(at).collect())
}
