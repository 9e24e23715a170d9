//! Tests of JFR recordings.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use serde_json::Value;
use tricord_ingester::Error;
use tricord_ingester::decode::profiles::{CollectedProfiles, ProfileLimits, ProfileUpload, jfr};
use tricord_model::Labels;
use tricord_testkit::SingleProcess;
use tricord_testkit::jfr::{TestRecording, encode_labels};

use super::{BINARY, CPU, format_rows, query_stacks};
use crate::client_scripts::run;

const WALL: &str = "wall:wall:nanoseconds:wall:nanoseconds";
const EXECUTION: &str = "jdk.ExecutionSample";
const DEFAULT: (&str, u64) = ("state", TestRecording::DEFAULT);
const RUNNABLE: (&str, u64) = ("state", TestRecording::RUNNABLE);
const SLEEPING: (&str, u64) = ("state", TestRecording::SLEEPING);

fn decode(recording: &[u8], labels: Option<&[u8]>) -> Result<CollectedProfiles, Error> {
    let upload = ProfileUpload {
        labels: Labels::from_pairs([("service_name", "cart")]),
        time_ms: 1000,
        duration_ns: 0,
        id: Default::default(),
        sample_rate_hz: 100,
    };
    let limits = ProfileLimits { max_bytes: 64 << 10, max_stack_depth: 16, ..ProfileLimits::default() };
    let mut sink = CollectedProfiles::default();
    jfr::decode(recording, labels, &upload, limits, &mut sink)?;
    Ok(sink)
}

#[track_caller]
fn check(recording: &[u8], expected: &[String]) {
    assert_eq!(format_rows(&decode(recording, None).unwrap()), expected);
}

#[track_caller]
fn check_error(recording: &[u8], labels: Option<&[u8]>, expected: &str) {
    let error = decode(recording, labels).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn chunks_have_their_own_constants_and_generated_classes_are_merged() {
    let chunk = |stack: &str| TestRecording::default().with_event(EXECUTION, stack, &[RUNNABLE]).encode();
    let stacks = ["a/App$$Lambda$12+0x01.run;write", "a/App.main", "a/App$$Lambda$7+0x02.run;write", ""];
    let expected = [
        format!("{CPU} <unknown> 10000000"),
        format!("{CPU} a/App$$Lambda_.run;write 20000000"),
        format!("{CPU} a/App.main 10000000"),
    ];
    check(&stacks.map(chunk).concat(), &expected);
}

#[test]
fn wall_clock_samples_count_as_cpu_time_only_without_a_cpu_timer() {
    let wall_only = TestRecording::default()
        .with_setting("event", "wall")
        .with_event(EXECUTION, "A.run", &[RUNNABLE])
        .with_event("profiler.WallClockSample", "A.wait", &[SLEEPING, ("samples", 3)]);
    let expected = [
        format!("{CPU} A.run 10000000"),
        format!("{WALL} A.run 10000000"),
        format!("{WALL} A.wait 30000000"),
    ];
    check(&wall_only.encode(), &expected);

    let combined = TestRecording::default()
        .with_setting("event", "cpu")
        .with_setting("wall", "50000000")
        .with_event(EXECUTION, "A.run", &[DEFAULT])
        .with_event(EXECUTION, "A.run", &[RUNNABLE])
        .with_event("profiler.WallClockSample", "A.run", &[RUNNABLE, ("samples", 2)]);
    check(&combined.encode(), &[format!("{CPU} A.run 10000000"), format!("{WALL} A.run 150000000")]);
}

#[test]
fn sampling_period_of_the_recording_replaces_the_sample_rate() {
    let sample = || TestRecording::default().with_event(EXECUTION, "A.run", &[DEFAULT]);
    for (recording, expected_ns) in [
        (sample().with_setting("period", "20 ms"), 20_000_000),
        (sample().with_setting("period", "5000000 ns").with_setting("period", "off"), 5_000_000),
        (sample().with_event_setting("jdk.JavaMonitorEnter", "period", "1 s"), 10_000_000),
        (sample().with_setting("event", "itimer").with_setting("interval", "1000000"), 1_000_000),
        (sample().with_setting("event", "cpu").with_setting("interval", "0"), 10_000_000),
        (sample().with_setting("event", "cycles").with_setting("interval", "5000"), 10_000_000),
    ] {
        check(&recording.encode(), &[format!("{CPU} A.run {expected_ns}")]);
    }
}

#[test]
fn allocations_and_locks_have_a_count_and_an_amount() {
    let recording = TestRecording::default()
        .with_class(
            "jdk.ObjectAllocationInNewTLAB",
            "stackTrace:*jdk.types.StackTrace allocationSize:long tlabSize:long",
        )
        .with_class("app.Custom", "stackTrace:*jdk.types.StackTrace")
        .with_event("jdk.ObjectAllocationInNewTLAB", "A.new", &[("allocationSize", 16), ("tlabSize", 4096)])
        .with_event("app.Custom", "A.ignored", &[])
        .with_event("jdk.JavaMonitorEnter", "A.lock", &[("duration", 250)])
        .with_event("jdk.JavaMonitorEnter", "A.lock", &[("duration", u64::MAX)]);
    let expected = [
        "memory:alloc_in_new_tlab_bytes:bytes:space:bytes A.new 4096",
        "memory:alloc_in_new_tlab_objects:count:space:bytes A.new 1",
        "mutex:contentions:count:mutex:count A.lock 2",
        "mutex:delay:nanoseconds:mutex:count A.lock 250000",
    ];
    check(&recording.encode(), &expected.map(String::from));
}

#[test]
fn contexts_become_labels_and_span_ids_become_spans() {
    let span_id = 0xfedc_ba98_7654_3210_u64;
    let fields = [DEFAULT, ("contextId", 1), ("spanName", 3), ("spanId", span_id)];
    let recording = TestRecording::default().with_event(EXECUTION, "A.run", &fields).encode();
    let labels = encode_labels(&["region", "east", "GET /"]);
    let sink = decode(&recording, Some(labels.as_slice())).unwrap();
    let chunk = &sink.chunks[0];
    let profile = chunk.profiles.iter().find(|profile| !profile.rows.is_empty()).unwrap();
    let labels = &profile.header.labels;
    assert_eq!((labels.get("region"), labels.get("span_name")), (Some("east"), Some("GET /")));
    assert_eq!(profile.span(&profile.rows[0]).unwrap().span_id, span_id.to_be_bytes());
    assert_eq!(chunk.symbols.frame(chunk.symbols.leaf(profile.rows[0].stack)).line, 7);
}

#[test]
fn malformed_recordings_are_rejected() {
    let empty = TestRecording::default;
    let valid = empty().with_event(EXECUTION, "A.run", &[DEFAULT]).encode();
    for length in 0..valid.len() {
        check_error(&valid[..length], None, "not a valid JFR recording");
    }
    check_error(&valid, Some(b"\x0a\x7f".as_slice()), "JFR labels are not a valid protobuf message");
    check_error(b"FLR\0\0\x09\0\0", None, "unsupported JFR version 9.0");
    let recursive = empty().with_class("Node", "next:Node").with_constant("Node", &[]);
    check_error(&recursive.encode(), None, "nested too deeply");
    let endless =
        empty().with_class("Unit", "").with_class("List", "items:+Unit").with_constant("List", &[0xff; 9]);
    check_error(&endless.encode(), None, "object has no fields");
    let long_string = empty().with_constant("jdk.types.Symbol", b"\x03\xff\xff\xff\xff\x7f");
    check_error(&long_string.encode(), None, "truncated");
}

#[test]
fn oversized_recordings_are_rejected() {
    let with_depth =
        |depth: usize| TestRecording::default().with_event(EXECUTION, &"A.run;".repeat(depth), &[]).encode();
    assert!(decode(&with_depth(16), None).is_ok());
    assert!(matches!(decode(&with_depth(17), None), Err(Error::TooLarge(_))));
    check_error(&with_depth(1).repeat(100), None, "exceeds the limit of 65536 bytes");
    let many_constants = (0..5000)
        .fold(TestRecording::default(), |recording, _| recording.with_constant("jdk.types.Symbol", &[0]));
    check_error(&many_constants.encode(), None, "4096 table entries");
}

/// Sums `value` by stack for the events of one type in the output of `jfr print --json`.
fn sum_by_stack(printed: &Value, event_type: &str, value: u64) -> BTreeMap<String, u64> {
    let mut stacks = BTreeMap::<String, u64>::new();
    for event in printed["recording"]["events"].as_array().unwrap() {
        if event["type"] != event_type {
            continue;
        }
        let mut names = Vec::new();
        for frame in event["values"]["stackTrace"]["frames"].as_array().into_iter().flatten().rev() {
            let class = frame["method"]["type"]["name"].as_str().unwrap();
            let name = frame["method"]["name"].as_str().unwrap();
            names.push(match class.split_once("$$Lambda") {
                Some((outer, _)) => format!("{outer}$$Lambda_.{name}"),
                None => format!("{class}.{name}"),
            });
        }
        let stack = if names.is_empty() { "<unknown>".to_owned() } else { names.join(";") };
        *stacks.entry(stack).or_default() += value;
    }
    stacks
}

#[tokio::test]
#[ignore = "needs Java"]
async fn jdk_recording_has_the_stacks_that_jfr_print_shows() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, file) = (tricord.client(), tricord.dir().join("recording.jfr"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("integration/clients/RecordJfr.java");
    run(Command::new("java").arg("-XX:TieredStopAtLevel=1").arg(source).arg(&file))?;
    let events = "jdk.ExecutionSample,jdk.JavaMonitorEnter";
    let arguments = ["print", "--json", "--stack-depth", "64", "--events", events];
    let printed: Value = serde_json::from_str(&run(Command::new("jfr").args(arguments).arg(&file))?)?;

    let path =
        format!("/ingest?name=java&format=jfr&sampleRate=7&from={}", tricord_runtime::now_ms() / 1000 - 60);
    client.post(&path, &[], std::fs::read(&file)?).await?.success()?;

    for (type_id, event_type, value, function) in [
        (CPU, EXECUTION, 10_000_000, "RecordJfr.spin"),
        ("mutex:contentions:count:mutex:count", "jdk.JavaMonitorEnter", 1, "RecordJfr.enterMonitor"),
    ] {
        let query = format!("{type_id}{{service_name=\"java\"}}");
        let stacks = query_stacks(&client, &[("query", query.as_str())]).await?;
        assert_eq!(stacks, sum_by_stack(&printed, event_type, value));
        assert!(stacks.keys().any(|stack| stack.ends_with(function)), "{stacks:?}");
    }
    Ok(())
}
