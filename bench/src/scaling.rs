//! Part `growth`: checks whether Tricord's cost per sample and per series rises with ten times the series or
//! ten times the time range. This module chooses the loads and renders the table, and `step` measures each
//! load.

mod step;

use std::fmt::Write as _;
use std::time::Instant;

use anyhow::{Result, ensure};

use tricord_model::time_units::HOUR_MS;

use self::step::ScalingStep;
use crate::fleet::SERIES_PER_HOST;
use crate::load::LoadScenario;
use crate::print_progress;
use crate::report::{format_number, format_ratio};
use crate::suites::BenchRunner;
use crate::wait_for_idle::wait_for_idle_machine;

/// Samples per series in the steps that increase the series count. It is small, so that ten million series
/// can be written within minutes.
const SAMPLES_PER_SERIES: i64 = 5;
/// Below this number of series, a load of `SAMPLES_PER_SERIES` scrapes uses too little CPU time to measure
/// accurately.
const MIN_BASE_SERIES: usize = 100_000;
/// Minimum value of `--series`, so that a tenth of it fills one request.
const MIN_SERIES: usize = 20_000;
/// The base load of the steps that increase the time range. It lasts an hour, so that ten times its range
/// covers many windows. Each connection sends one full request per scrape.
const ONE_HOUR_LOAD: LoadScenario =
    LoadScenario { name: "growth", series: 8_000, ticks: 240, interval_ms: 15_000 };

/// A column of the table: its header, and the function that extracts its value.
type StepColumn = (&'static str, fn(&ScalingStep) -> f64);

const COLUMNS: [StepColumn; 6] = [
    ("new series µs", |step| step.new_series_us),
    ("later sample µs", |step| step.later_sample_us),
    ("flush µs/sample", |step| step.flush_us),
    ("anonymous B/series", |step| step.bytes_per_series),
    ("query of all hosts ns/sample", |step| step.all_hosts_ns),
    ("query of one host ns/sample", |step| step.one_host_ns),
];

/// Returns the loads in this order: a base load, the base load with ten times the time range, and then loads
/// whose series count grows tenfold at each step, up to `max_series`.
fn series_growth_loads(max_series: usize) -> Vec<LoadScenario> {
    let load = |series: usize| LoadScenario {
        series: series / SERIES_PER_HOST * SERIES_PER_HOST,
        ticks: SAMPLES_PER_SERIES,
        ..ONE_HOUR_LOAD
    };
    let (mut loads, mut base) = (vec![load(max_series)], max_series / 10);
    while base / 10 >= MIN_BASE_SERIES {
        loads.push(load(base));
        base /= 10;
    }
    loads.extend([LoadScenario { ticks: 10 * SAMPLES_PER_SERIES, ..load(base) }, load(base)]);
    loads.reverse();
    loads
}

/// Runs all steps up to `max_series` series, and returns the result tables.
///
/// # Errors
/// Fails if `max_series` is below `MIN_SERIES` or a step fails.
pub(crate) async fn run(bench: &mut BenchRunner, max_series: usize) -> Result<String> {
    ensure!(max_series >= MIN_SERIES, "the growth part requires --series of at least {MIN_SERIES}");
    // End on a full hour, so that every run has the same number of windows. End two hours in the past, so
    // that a write with the current time makes these series idle.
    let end_ms = (bench.start_ms / HOUR_MS - 2) * HOUR_MS;
    let (data_dir, mut groups) = (bench.dir.join("tricord-growth"), Vec::new());
    wait_for_idle_machine().await;
    for loads in [
        vec![ONE_HOUR_LOAD, LoadScenario { ticks: 10 * ONE_HOUR_LOAD.ticks, ..ONE_HOUR_LOAD }],
        series_growth_loads(max_series),
    ] {
        let mut rounds = vec![Vec::new(); loads.len()];
        for _ in 0..bench.rounds {
            for (load, steps) in loads.iter().zip(&mut rounds) {
                // Small steps use too little CPU time for one round to be reliable. The largest step takes 15
                // minutes, so it runs only once.
                let is_largest = load.series + SERIES_PER_HOST > max_series;
                if is_largest && !steps.is_empty() {
                    continue;
                }
                let (started, later_ms) = (Instant::now(), is_largest.then_some(bench.start_ms));
                let step = step::measure(&bench.binaries, &data_dir, *load, end_ms, later_ms).await?;
                print_progress(&format!(
                    "{} series × {} samples took {:.0?}",
                    load.series,
                    load.ticks,
                    started.elapsed()
                ));
                bench.record(&step)?;
                steps.push(step);
            }
        }
        groups.push(rounds.iter().filter_map(|steps| ScalingStep::median(steps)).collect());
    }
    Ok(render_table(&groups))
}

/// Renders each step with its ratios to the first step of its group.
fn render_table(groups: &[Vec<ScalingStep>]) -> String {
    let headers = COLUMNS.map(|(header, _)| header).join(" | ");
    let mut out = format!(
        "| growth | series | samples per series | {headers} |\n|{}\n",
        "---|".repeat(3 + COLUMNS.len())
    );
    for steps in groups {
        for (index, step) in steps.iter().enumerate() {
            let base = &steps[0];
            let name = match (index, step.series / base.series) {
                (0, _) => "base".to_owned(),
                (_, 1) => format!("{} × the time", step.samples_per_series / base.samples_per_series),
                (_, factor) => format!("{factor} × the series"),
            };
            let cells = COLUMNS.map(|(_, figure)| {
                let (value, base) = (Some(figure(step)), Some(figure(base)));
                if index == 0 {
                    format_number(value)
                } else {
                    format!("{} (×{})", format_number(value), format_ratio(value, base))
                }
            });
            let _ = writeln!(
                out,
                "| {name} | {} | {} | {} |",
                step.series,
                step.samples_per_series,
                cells.join(" | ")
            );
        }
    }
    out.extend(groups.iter().flatten().filter_map(render_idle_table));
    out
}

/// Renders the table of memory usage as series become idle. Returns `None` if `step` did not measure it.
fn render_idle_table(step: &ScalingStep) -> Option<String> {
    let idle = step.idle.as_ref()?;
    let bytes = [step.bytes_per_series * step.series as f64, idle.before_bytes as f64, idle.bytes as f64];
    let mib = bytes.map(|bytes| format_number(Some(bytes / 1_048_576.0))).join(" | ");
    let header = "| series | anonymous MiB before flush | after flush | when idle | idle after s | active series \
         | series in memory |";
    let (separator, in_memory) = ("---|".repeat(7), format_number(idle.series_in_memory));
    let row =
        format!("| {} | {mib} | {:.0} | {} | {in_memory} |", step.series, idle.after_s, idle.series_in_use);
    Some(format!("\n{header}\n|{separator}\n{row}\n"))
}
