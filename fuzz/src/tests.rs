//! The short seeded run: every target reads its seeds and a fixed set of mutations within time and memory
//! limits.
//!
//! The targets run in a child process, so that a stack overflow, an abort or a hang is reported with its
//! input.

mod mutate;

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::target::{FuzzTarget, SCRATCH_VARIABLE, scratch_dir};
use crate::targets;

/// The memory limits apply to the allocator that the server uses.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Number of mutated inputs for a target whose `cost` is 1. Other targets get this number divided by their
/// cost.
const MUTATIONS: u64 = 300;
const MAX_CPU_SECONDS: f64 = 1.0;
const MAX_MEMORY_GROWTH_KIB: u64 = 128 << 10;
/// Catches huge allocations that are never touched, which would abort the process on a small machine.
const MAX_ADDRESS_SPACE_BYTES: u64 = 16 << 30;
const INPUTS_PER_MEMORY_CHECK: u64 = 16;
const HANG_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_PRINTED_CHARS: usize = 4000;
/// The file in the scratch directory in which the child records the current target and input number, and
/// finally `passed` or `failed`.
const PROGRESS_FILE: &str = "progress";

#[test]
fn targets_accept_or_reject_mutated_seeds() {
    match std::env::var_os(SCRATCH_VARIABLE) {
        Some(_) => run_targets(),
        None => supervise(),
    }
}

/// Runs this test again in a child process, and reports the current input if the child crashes or hangs.
fn supervise() {
    // Prefer tmpfs, so that no target waits for a disk.
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let progress = || fs::read_to_string(dir.path().join(PROGRESS_FILE)).unwrap_or_default();
    let output_path = dir.path().join("output");
    let output = File::create(&output_path).unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "tests::targets_accept_or_reject_mutated_seeds", "--nocapture"])
        .env(SCRATCH_VARIABLE, dir.path())
        .stdin(Stdio::null())
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .spawn()
        .unwrap();
    let (mut last, mut since) = (String::new(), Instant::now());
    let status = loop {
        if let Some(status) = child.try_wait().unwrap() {
            break status.to_string();
        }
        let current = progress();
        if current != last {
            (last, since) = (current, Instant::now());
        } else if since.elapsed() > HANG_TIMEOUT {
            child.kill().unwrap();
            child.wait().unwrap();
            break format!("no progress for {} seconds", HANG_TIMEOUT.as_secs());
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let output = fs::read_to_string(&output_path).unwrap_or_default();
    match progress().trim() {
        "passed" => println!("{output}"),
        "failed" => panic!("{output}"),
        current => {
            let (name, number) = current.split_once(' ').unwrap_or((current, "?"));
            let input = fs::read(dir.path().join("input")).unwrap_or_default();
            panic!("{output}\n{status}, at {}", describe_input(name, number, &input));
        }
    }
}

fn describe_input(name: &str, number: impl std::fmt::Display, input: &[u8]) -> String {
    let text: String = input.escape_ascii().map(char::from).take(MAX_PRINTED_CHARS).collect();
    format!("input {number} of {name} (rerun with FUZZ_TARGET={name}), {} bytes: {text}", input.len())
}

/// Runs all targets whose name starts with `FUZZ_TARGET`, and reports the first failure of each.
fn run_targets() {
    let prefix = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let selected: Vec<&FuzzTarget> = targets().filter(|target| target.name.starts_with(&prefix)).collect();
    let names: Vec<&str> = targets().map(|target| target.name).collect();
    assert!(!selected.is_empty(), "no target {prefix:?} among {}", names.join(", "));
    let maximum = getrlimit(Resource::As).maximum;
    let _ = setrlimit(Resource::As, Rlimit { current: Some(MAX_ADDRESS_SPACE_BYTES), maximum });
    let progress = File::create(scratch_dir().join(PROGRESS_FILE)).unwrap();
    let record = |text: &str| progress.write_all_at(format!("{text:<80}").as_bytes(), 0).unwrap();
    let mut failures = Vec::new();
    for target in selected {
        let (seeds, started) = ((target.seeds)(), Instant::now());
        let count = seeds.len() as u64 + MUTATIONS / target.cost;
        let memory = PeakMemory::reset();
        let failure = (0..count).find_map(|number| {
            record(&format!("{} {number}", target.name));
            if let Some(reason) = check_input(target, &mutate::input(&seeds, number)) {
                return Some((number, reason));
            }
            let done = number + 1;
            let is_over_limit =
                done.is_multiple_of(INPUTS_PER_MEMORY_CHECK) && memory.growth_kib() > MAX_MEMORY_GROWTH_KIB;
            is_over_limit.then(|| find_memory_failure(target, &seeds, done - INPUTS_PER_MEMORY_CHECK..done))
        });
        match failure {
            None => println!("{}: {count} inputs in {:.2?}", target.name, started.elapsed()),
            Some((number, reason)) => {
                let input = describe_input(target.name, number, &mutate::input(&seeds, number));
                failures.push(format!("{reason}: {input}"));
            }
        }
    }
    record(if failures.is_empty() { "passed" } else { "failed" });
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Runs one input, and returns the reason if the target panics or is too slow.
fn check_input(target: &FuzzTarget, input: &[u8]) -> Option<String> {
    // Thread CPU time does not depend on the load of the machine.
    let cpu_seconds = || tricord_platform::thread_cpu_time().as_secs_f64();
    let before = cpu_seconds();
    if std::panic::catch_unwind(|| target.run(input)).is_err() {
        return Some("panicked".to_owned());
    }
    let seconds = cpu_seconds() - before;
    (seconds > MAX_CPU_SECONDS).then(|| format!("took {seconds:.1} seconds"))
}

/// Reruns the inputs since the last memory check to find the input that exceeded the limit.
fn find_memory_failure(target: &FuzzTarget, seeds: &[Vec<u8>], numbers: Range<u64>) -> (u64, String) {
    let last = numbers.end - 1;
    for number in numbers {
        let (input, memory) = (mutate::input(seeds, number), PeakMemory::reset());
        target.run(&input);
        let growth_kib = memory.growth_kib();
        if growth_kib > MAX_MEMORY_GROWTH_KIB / 2 {
            return (number, format!("used {} MiB", growth_kib >> 10));
        }
    }
    (last, "this and earlier inputs leaked memory".to_owned())
}

/// Measures the growth of the peak resident set size.
struct PeakMemory {
    baseline_kib: u64,
}

impl PeakMemory {
    fn reset() -> Self {
        // If the kernel cannot reset the peak, only growth beyond the earlier peak is detected.
        let _ = fs::write("/proc/self/clear_refs", "5");
        Self { baseline_kib: Self::peak_kib() }
    }

    fn peak_kib() -> u64 {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse().unwrap()
    }

    fn growth_kib(&self) -> u64 {
        Self::peak_kib().saturating_sub(self.baseline_kib)
    }
}
