//! Finds the function whose CPU usage grew, by comparing the CPU profiles of a service in both periods.
//!
//! A function must use more cores and a larger share of the service's CPU time. More traffic or more instances
//! raise only the cores, and a decline in other work raises only the share.

use std::collections::{BTreeSet, HashMap};

use futures::future::try_join;
use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, build_selectors};
use tricord_model::{Matcher, Signal};
use tricord_profile::{FunctionTotals, MergedProfile};

use super::finding::Finding;
use super::periods::AnalysisPeriods;
use crate::QueryLanguage;
use crate::period::{MINUTE_MS, Period};
use crate::reader::SystemReader;
use crate::resource::ServiceId;
use crate::session::{CorrelationSession, ProfileSelection};

/// Only this much of the end of a period is read.
const MAX_PERIOD_MS: i64 = 15 * MINUTE_MS;
/// The most selectors that are compared. A service usually has one.
const MAX_COMPARISONS: usize = 50;
const COMPARISON_CONCURRENCY: usize = 4;
/// A function must use this multiple of its cores in the baseline.
const MIN_GROWTH_FACTOR: f64 = 2.0;
/// The smallest rise in a function's share of the CPU time that is reported, and the rise that is significant.
const MIN_SHARE_GAIN: f64 = 0.1;
const SIGNIFICANT_SHARE_GAIN: f64 = 0.2;
/// Less growth is noise: in an idle service, a few samples make up a large share.
const MIN_ADDED_CORES: f64 = 0.02;
const MIN_FUNCTION_CPU_NS: u64 = 500_000_000;
/// A function is named instead of its callers if it has this share of the largest growth.
const MIN_EXPLAINED_SHARE: f64 = 0.8;
/// The highest score. High usage does not prove that requests are affected.
const MAX_SCORE: f64 = 1.2;
const MAX_NAME_CHARS: usize = 200;

/// A function's part of the CPU usage in one period.
#[derive(Clone, Copy)]
struct CpuUsage {
    cores: f64,
    share: f64,
}

impl CpuUsage {
    /// Averages `cpu_ns` over the time that `profile` covers, which may be less than its period. Returns `None`
    /// if that time is unknown.
    fn new(cpu_ns: u64, profile: &MergedProfile) -> Option<Self> {
        let (start_ns, end_ns) = profile.range_ns.filter(|(start_ns, end_ns)| start_ns < end_ns)?;
        let cores = cpu_ns as f64 / end_ns.abs_diff(start_ns) as f64;
        Some(Self { cores, share: cpu_ns as f64 / profile.tree.total().max(1) as f64 })
    }
}

/// The usage of a function, including its callees, in both periods.
struct FunctionGrowth<'a> {
    totals: FunctionTotals<'a>,
    window: CpuUsage,
    baseline: CpuUsage,
    /// The growth without the callees.
    added_self_cores: f64,
}

impl FunctionGrowth<'_> {
    fn added_cores(&self) -> f64 {
        self.window.cores - self.baseline.cores
    }

    fn share_gain(&self) -> f64 {
        self.window.share - self.baseline.share
    }

    /// The service's usage must grow too, because otherwise the work only moved or the function was renamed.
    fn is_regression(&self, service_added_cores: f64) -> bool {
        self.window.cores >= MIN_GROWTH_FACTOR * self.baseline.cores
            && self.share_gain() >= MIN_SHARE_GAIN
            && self.added_cores() >= MIN_ADDED_CORES
            && self.totals.total >= MIN_FUNCTION_CPU_NS
            && service_added_cores >= self.added_cores() / 2.0
    }

    fn describe(&self, service: &ServiceId) -> String {
        let name: String = self.totals.function.chars().take(MAX_NAME_CHARS).collect();
        format!(
            "function {name} of {service} uses {:.2} cores ({:.0}% of the CPU time), compared with {:.2} ({:.0}%) \
             in the baseline",
            self.window.cores,
            self.window.share * 100.0,
            self.baseline.cores,
            self.baseline.share * 100.0
        )
    }
}

/// Returns the innermost function that explains most of the growth, if any function regressed.
fn find_regression<'a>(window: &'a MergedProfile, baseline: &MergedProfile) -> Option<FunctionGrowth<'a>> {
    let service_added_cores = CpuUsage::new(window.tree.total(), window)?.cores
        - CpuUsage::new(baseline.tree.total(), baseline)?.cores;
    let baseline_totals: HashMap<&str, FunctionTotals<'_>> =
        baseline.tree.functions().into_iter().map(|totals| (totals.function, totals)).collect();
    let mut regressions = Vec::new();
    for totals in window.tree.functions() {
        let previous = baseline_totals.get(totals.function).copied().unwrap_or_default();
        let growth = FunctionGrowth {
            totals,
            window: CpuUsage::new(totals.total, window)?,
            baseline: CpuUsage::new(previous.total, baseline)?,
            added_self_cores: CpuUsage::new(totals.self_value, window)?.cores
                - CpuUsage::new(previous.self_value, baseline)?.cores,
        };
        if growth.is_regression(service_added_cores) {
            regressions.push(growth);
        }
    }
    let min_cores =
        MIN_EXPLAINED_SHARE * regressions.iter().map(FunctionGrowth::added_cores).reduce(f64::max)?;
    regressions.retain(|growth| growth.added_cores() >= min_cores);
    // A function with several callers can have a larger total than each of them, so growth in its own code takes
    // precedence. Of equal totals, the first has the largest self value.
    regressions.into_iter().min_by_key(|growth| (growth.added_self_cores < min_cores, growth.totals.total))
}

pub(super) async fn detect(
    reader: &SystemReader<'_>,
    services: &BTreeSet<ServiceId>,
    periods: &AnalysisPeriods,
) -> Result<Vec<Finding>, Error> {
    let session = reader.session;
    let entries = reader.directory.entries();
    if !entries.iter().any(|entry| entry.signal == Signal::Profiles) {
        return Ok(Vec::new());
    }

    let [window, baseline] = [periods.window, periods.baseline]
        .map(|period| Period { start_ms: period.start_ms.max(period.end_ms - MAX_PERIOD_MS), ..period });
    let mut comparisons = Vec::new();
    for service in services {
        let is_selected = |entry: &CatalogEntry| {
            entry.resource.service == service.name && service.matches(&ServiceId::from(&entry.resource))
        };
        for matchers in build_selectors(entries, Signal::Profiles, is_selected) {
            comparisons.push(compare(session, service, matchers, window, baseline));
        }
    }
    if comparisons.len() > MAX_COMPARISONS {
        session.warn(format!("compared the CPU profiles of only {MAX_COMPARISONS} services"));
        comparisons.truncate(MAX_COMPARISONS);
    }
    let findings: Vec<Option<Finding>> =
        stream::iter(comparisons).buffered(COMPARISON_CONCURRENCY).try_collect().await?;
    Ok(findings.into_iter().flatten().collect())
}

async fn compare(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    matchers: Vec<Matcher>,
    window: Period,
    baseline: Period,
) -> Result<Option<Finding>, Error> {
    let selection = session.select_profiles(matchers, window).await?;
    let Some(selection) = selection.filter(ProfileSelection::is_cpu_time) else { return Ok(None) };
    // A profile that starts at the end of a period covers the time after it.
    let [current, previous] = [window, baseline].map(|period| selection.selector(period.widen(0, -1)));
    let (Some(current), Some(previous)) =
        try_join(session.merge_profiles(current), session.merge_profiles(previous)).await?
    else {
        return Ok(None);
    };
    let service = service.clone();
    let build_finding = move || {
        // Moves the memory reservations into the closure too.
        let ((current, _current_memory), (previous, _previous_memory)) = (current, previous);
        let growth = find_regression(&current, &previous)?;
        let evidence = CauseEvidence {
            kind: EvidenceKind::CpuProfile,
            description: growth.describe(&service),
            language: QueryLanguage::Pyroscope,
            query: selection.query(),
            period: window,
            count: None,
        };
        let score = (growth.share_gain() / SIGNIFICANT_SHARE_GAIN).min(MAX_SCORE);
        let next_step = format!("compare the CPU profiles of {service}");
        Some(Finding::new(service, score, evidence, next_step))
    };
    Ok(tricord_runtime::blocking_when(true, build_finding).await)
}

#[cfg(test)]
mod tests {
    use tricord_profile::{
        Frame, FrameDetail, Profile, ProfileHeader, ProfileMerger, ROOT_STACK, SymbolInterner,
    };

    use super::*;

    /// Builds a profile from stacks with their CPU milliseconds, such as `main;work 30, main 5`.
    fn profile(stacks: &str, duration_s: u64) -> MergedProfile {
        let (mut interner, mut samples) = (SymbolInterner::default(), Vec::new());
        for (names, cpu_ms) in stacks.split(", ").filter_map(|stack| stack.split_once(' ')) {
            let mut stack = ROOT_STACK;
            for function in names.split(';') {
                let frame = interner.intern_frame(Frame { function, ..Frame::default() });
                stack = interner.intern_call(stack, frame);
            }
            samples.push((stack, None, cpu_ms.parse::<u64>().unwrap() * 1_000_000));
        }
        let header = ProfileHeader { duration_ns: duration_s * 1_000_000_000, ..ProfileHeader::default() };
        let mut merger = ProfileMerger::new(FrameDetail::Name);
        merger.add_profile(interner.symbols(), &Profile::from_samples(header, samples));
        merger.end_symbols(interner.symbols());
        merger.finish()
    }

    #[test]
    fn names_the_innermost_function_that_grew() {
        let baseline = profile("main;serve 2000, main;serve;hash 1000, main;gc 3000", 20);
        let check = |stacks: &str, duration_s: u64, expected: Option<&str>| {
            let window = profile(stacks, duration_s);
            let found = find_regression(&window, &baseline).map(|growth| growth.totals.function);
            assert_eq!(found, expected, "{stacks}");
        };
        check("main;serve 1000, main;serve;hash 5000, main;gc 1500", 10, Some("hash"));
        check(
            "main;serve 1000, main;serve;audit;a 2000, main;serve;audit;b 2000, main;gc 1500",
            10,
            Some("audit"),
        );
        check("main;serve 1000, main;serve;hash 600, main;job;hash 5000, main;gc 1500", 10, Some("hash"));
        // More traffic, a renamed function, less other work, too few samples and an unknown duration.
        check("main;serve 4000, main;serve;hash 2000, main;gc 6000", 10, None);
        check("main;serve 1000, main;serve;hash 500, main;collect 1500", 10, None);
        check("main;serve;hash 600", 10, None);
        check("main;serve;hash 450", 1, None);
        check("main;serve;hash 5000", 0, None);
    }
}
