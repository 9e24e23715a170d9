//! Runs the random queries on both servers and shrinks the differences.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_promql::ast::Expr;
use tricord_promql::parser::{ParserOptions, parse};
use tricord_testkit::TestClient;

use super::compare::{QueryOutcome, describe_difference};
use super::data::{DURATION_S, DataSet, START_S};
use super::grammar::ExprGenerator;
use super::known_differences::{KnownDifference, find_known_difference};
use super::mutate::mutate_query;
use super::query_case::QueryCase;
use super::servers::{EvalTime, ServerPair};
use super::shrink::{simpler_exprs, smaller_data_sets};

/// Maximum number of candidate queries and data sets to try when shrinking one difference.
const MAX_SHRINK_QUERIES: usize = 600;
const MAX_SHRINK_DATA_SETS: usize = 60;

/// Maximum number of differences to shrink. Further differences are reported without shrinking.
const MAX_SHRUNK_DIFFERENCES: usize = 25;

/// The result of a differential run.
#[derive(Default)]
pub(super) struct DifferentialReport {
    pub(super) total: usize,
    pub(super) succeeded: usize,
    /// Number of results with at least one point.
    pub(super) with_points: usize,
    /// Number of occurrences of each known difference, by name.
    pub(super) explained: BTreeMap<&'static str, (usize, &'static KnownDifference)>,
    /// Descriptions of the unexplained differences.
    pub(super) differences: Vec<String>,
}

impl fmt::Display for DifferentialReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} queries, {} succeeded, {} with points, {} known differences, {} unexplained",
            self.total,
            self.succeeded,
            self.with_points,
            self.explained.values().map(|(count, _)| count).sum::<usize>(),
            self.differences.len()
        )?;
        for (name, (count, known)) in &self.explained {
            writeln!(f, "  {count} times {name} ({}): {}", known.since, known.note)?;
        }
        for difference in &self.differences {
            writeln!(f, "difference: {difference}")?;
        }
        Ok(())
    }
}

/// A query with its syntax tree, if it parses, and its evaluation time.
#[derive(Clone)]
struct TestQuery {
    text: String,
    expr: Option<Expr>,
    time: EvalTime,
}

impl TestQuery {
    fn new(text: String, time: EvalTime) -> Self {
        let expr = parse(&text, &ParserOptions::default()).ok();
        Self { text, expr, time }
    }
}

/// Generates `queries_per_seed` expressions for each seed, and runs each as an instant query and as a range
/// query.
pub(super) async fn run(
    tricord: &TestClient,
    seeds: &[u64],
    queries_per_seed: usize,
) -> Result<DifferentialReport> {
    let mut report = DifferentialReport::default();
    for seed in seeds {
        let mut rng = StdRng::seed_from_u64(*seed);
        let data = DataSet::random(&mut rng);
        let servers = ServerPair::start(tricord, &format!("seed-{seed}"), &data).await?;
        for _ in 0..queries_per_seed {
            let text = random_query(&mut rng);
            for time in [random_instant(&mut rng), random_range(&mut rng)] {
                let query = TestQuery::new(text.clone(), time);
                if let Some(reason) = compare_and_record(&servers, &query, &mut report).await? {
                    let description = if report.differences.len() < MAX_SHRUNK_DIFFERENCES {
                        shrink_difference(tricord, &servers, &data, query, reason).await?
                    } else {
                        format!("{} {:?}: {reason}", query.text, query.time)
                    };
                    report.differences.push(format!("seed {seed}: {description}"));
                }
            }
        }
    }
    Ok(report)
}

/// Returns a random query. One query in 12 may contain type errors, and another one in 12 is mutated. The
/// rest are valid.
fn random_query(rng: &mut StdRng) -> String {
    let kind = rng.random_range(0..12);
    let type_error_probability = if kind == 0 { 0.15 } else { 0.0 };
    let text = ExprGenerator::new(rng, type_error_probability).query().to_string();
    if kind == 1 { mutate_query(rng, &text) } else { text }
}

fn random_instant(rng: &mut StdRng) -> EvalTime {
    EvalTime::Instant(START_S + rng.random_range(-60..DURATION_S + 360))
}

fn random_range(rng: &mut StdRng) -> EvalTime {
    let start_s = START_S + rng.random_range(-120..DURATION_S);
    let step_s = [1, 7, 15, 60, 77][rng.random_range(0..5)];
    EvalTime::Range { start_s, end_s: start_s + step_s * rng.random_range(0..30), step_s }
}

/// Runs a query on both servers and updates the report. Returns the difference, unless it is a known one.
async fn compare_and_record(
    servers: &ServerPair,
    query: &TestQuery,
    report: &mut DifferentialReport,
) -> Result<Option<String>> {
    let (ours, theirs) = servers.query_both(&query.text, query.time).await?;
    report.total += 1;
    if let QueryOutcome::Series(_, series) = &ours {
        report.succeeded += 1;
        report.with_points += usize::from(!series.is_empty());
    }
    let Some(reason) = describe_difference(query.expr.as_ref(), &ours, &theirs) else { return Ok(None) };
    match classify_difference(query, &ours, &theirs) {
        Some(known) => {
            report.explained.entry(known.name).or_insert((0, known)).0 += 1;
            Ok(None)
        }
        None => Ok(Some(reason)),
    }
}

fn classify_difference(
    query: &TestQuery,
    ours: &QueryOutcome,
    theirs: &QueryOutcome,
) -> Option<&'static KnownDifference> {
    let (text, time) = (query.text.as_str(), query.time);
    find_known_difference(&QueryCase { query: text, expr: query.expr.as_ref(), time, ours, theirs })
}

/// Runs a shrinking candidate, and returns its difference unless it is a known one.
async fn find_unexplained_difference(servers: &ServerPair, query: &TestQuery) -> Result<Option<String>> {
    let (ours, theirs) = servers.query_both(&query.text, query.time).await?;
    let reason = describe_difference(query.expr.as_ref(), &ours, &theirs);
    Ok(reason.filter(|_| classify_difference(query, &ours, &theirs).is_none()))
}

/// Searches for the smallest query and data set that still show an unexplained difference, and describes
/// them.
async fn shrink_difference(
    tricord: &TestClient,
    servers: &ServerPair,
    data: &DataSet,
    mut query: TestQuery,
    mut reason: String,
) -> Result<String> {
    let original = query.text.clone();
    let mut attempts_left = MAX_SHRINK_QUERIES;
    'simpler: loop {
        for candidate in simpler_queries(&query) {
            if attempts_left == 0 {
                break 'simpler;
            }
            attempts_left -= 1;
            if let Some(new_reason) = find_unexplained_difference(servers, &candidate).await? {
                (query, reason) = (candidate, new_reason);
                continue 'simpler;
            }
        }
        break;
    }
    let mut data = data.clone();
    if query.expr.is_some() {
        let mut attempts_left = MAX_SHRINK_DATA_SETS;
        let mut chunk_count = 2;
        'smaller: loop {
            for candidate in smaller_data_sets(&data, chunk_count) {
                if attempts_left == 0 {
                    break 'smaller;
                }
                attempts_left -= 1;
                let tenant = format!("shrink-{}", rand::random::<u64>());
                let servers = ServerPair::start(tricord, &tenant, &candidate).await?;
                if let Some(new_reason) = find_unexplained_difference(&servers, &query).await? {
                    (data, reason) = (candidate, new_reason);
                    continue 'smaller;
                }
            }
            if chunk_count >= data.sample_count().max(2) {
                break;
            }
            chunk_count *= 2;
        }
    } else {
        data = DataSet::default();
    }
    Ok(format!("{} {:?}\n  {reason}\n  (first seen as {original})\n{data}", query.text, query.time))
}

/// Returns the queries that are one step simpler, with the largest reductions first.
fn simpler_queries(query: &TestQuery) -> Vec<TestQuery> {
    let mut candidates = Vec::new();
    if let EvalTime::Range { start_s, end_s, step_s } = query.time {
        let steps = (end_s - start_s) / step_s;
        candidates.extend(
            (0..=steps).map(|i| TestQuery { time: EvalTime::Instant(start_s + i * step_s), ..query.clone() }),
        );
    }
    let simpler_texts: Vec<String> = match &query.expr {
        Some(expr) => simpler_exprs(expr).iter().map(ToString::to_string).collect(),
        // The query does not parse, so remove substrings instead.
        None => {
            let chars: Vec<char> = query.text.chars().collect();
            let cut = |from: usize, len: usize| {
                chars[..from].iter().chain(&chars[(from + len).min(chars.len())..]).collect()
            };
            [32, 8, 3, 1]
                .iter()
                .flat_map(|len| (0..chars.len()).map(move |from| (from, *len)))
                .map(|(from, len)| cut(from, len))
                .collect()
        }
    };
    let is_valid = query.expr.is_some();
    candidates.extend(simpler_texts.into_iter().map(|text| TestQuery::new(text, query.time)));
    candidates.retain(|candidate| candidate.expr.is_some() == is_valid);
    candidates
}
