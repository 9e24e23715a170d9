//! Tests of the pprof and folded decoders, and of the limits and label rules that all formats share.

use tricord_model::protobuf::put;
use tricord_profile::{Frame, ProfileType, ROOT_STACK};
use tricord_testkit::decoder_fixtures::pprof::{PPROF_TIME_MS, pprof_message, varints};

use super::params::{ProfileFormat, UploadParams, parse_query};
use super::*;

mod speedscope_files;

const ARRIVAL_NS: i64 = 1_800_000_000_000_000_000;

fn query(text: &str) -> Result<(ProfileFormat, UploadParams), Error> {
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    let pairs: Vec<(String, String)> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    parse_query(&pairs, false, ARRIVAL_NS)
}

fn decode_pprof(message: &[u8], limits: ProfileLimits) -> Result<ProfileChunk, Error> {
    Ok(pprof::decode(message, &query("name=a&format=pprof")?.1, limits)?.finish())
}

fn decode_folded(body: &[u8]) -> Result<ProfileChunk, Error> {
    Ok(folded::decode(body, ProfileType::cpu(), true, &query("name=a")?.1, ProfileLimits::default())?
        .finish())
}

fn new_profile(name: &str, limits: ProfileLimits) -> DecodedProfile {
    let upload = query(&format!("name={name}")).unwrap().1.to_upload(&[], 0, 0);
    let mut profile = DecodedProfile::new(upload, limits);
    profile.add_type(ProfileType::cpu()).unwrap();
    profile
}

/// Returns the stack and value of every row.
fn rows(chunk: &ProfileChunk) -> Vec<String> {
    assert_eq!(&ProfileChunk::decode(&chunk.encode()).unwrap(), chunk);
    let rows = chunk.profiles.iter().flat_map(|profile| &profile.rows);
    let mut rows: Vec<_> =
        rows.map(|row| format!("{} {}", chunk.symbols.folded(row.stack), row.value)).collect();
    rows.sort();
    rows
}

#[track_caller]
fn check_error<T>(result: Result<T, Error>, reason: &str, text: &str) {
    let error = result.err().expect(text);
    assert!(error.reason() == reason && error.to_string().contains(text), "{error:?}");
}

#[test]
fn pprof_is_split_by_type_and_labels() {
    let message = pprof_message(&[
        (&[30, 20, 10], &[1, 10], &[]),
        (&[30, 20, 10], &[2, 20], &[[14, 0, 512]]),
        (&[10], &[0, 7], &[[10, 11, 0], [12, 13, 0]]),
    ]);
    let chunk = decode_pprof(&message, ProfileLimits::default()).unwrap();
    assert_eq!(rows(&chunk), ["main 7", "main;outer;inner;[libc.so] 3", "main;outer;inner;[libc.so] 30"]);
    let [cpu, labeled, samples] = &chunk.profiles[..] else { panic!("{chunk:?}") };
    assert_eq!(
        cpu.header.labels,
        ProfileType::cpu().series_labels(&Labels::from_pairs([("service_name", "a")]))
    );
    assert_eq!(
        samples.header.labels.get("__profile_type__"),
        Some("process_cpu:samples:count:cpu:nanoseconds")
    );
    assert_eq!((labeled.header.labels.get("span_name"), labeled.header.labels.len()), (Some("GET"), 4));
    assert_eq!(labeled.spans[0].span_id, 0xab_u64.to_be_bytes());
    assert_eq!(cpu.header.time_ms, PPROF_TIME_MS);
    let frames: Vec<_> =
        chunk.symbols.stack_frames(cpu.rows[0].stack).map(|id| chunk.symbols.frame(id)).collect();
    assert_eq!(frames[1], Frame { function: "inner", file: "app.go", line: 8, is_inlined: true });
    assert_eq!(frames[2], Frame { function: "outer", file: "app.go", line: 5, is_inlined: false });
    let idle = decode_pprof(&pprof_message(&[]), ProfileLimits::default()).unwrap();
    assert_eq!((idle.profiles.len(), rows(&idle).len()), (2, 0));
}

/// Returns a heap profile of `alloc_space` and `inuse_space` with one sample each for `main` and `work`.
fn heap_message(values: [[i64; 2]; 2], has_function_ids: bool) -> Vec<u8> {
    let mut out = Vec::new();
    for value_type in [[3, 5], [4, 5]] {
        put::bytes(1, &varints(&value_type), &mut out);
    }

    for (sample_values, name) in values.into_iter().zip(1u64..) {
        let id = 10 * name;
        let mut sample = varints(&[id]);
        sample_values.iter().for_each(|value| put::varint(2, value.cast_unsigned(), &mut sample));
        put::bytes(2, &sample, &mut out);

        let mut location = varints(&[id]);
        put::bytes(4, &varints(&[id]), &mut location);
        put::bytes(4, &location, &mut out);
        put::bytes(5, &varints(&[if has_function_ids { id } else { 0 }, name]), &mut out);
    }

    for string in ["", "main", "work", "alloc_space", "inuse_space", "bytes"] {
        put::bytes(6, string.as_bytes(), &mut out);
    }
    out
}

#[test]
fn delta_heap_keeps_its_allocations_but_not_its_memory_in_use() {
    let decode = |values| decode_pprof(&heap_message(values, true), ProfileLimits::default()).unwrap();

    let delta = decode([[10, 3], [20, -4]]);
    assert_eq!(rows(&delta), ["main 10", "work 20"]);
    assert_eq!(delta.profiles.len(), 1, "an empty profile would lower the average of the memory in use");

    assert_eq!(rows(&decode([[10, 3], [-1, 4]])), ["main 10", "main 3", "work 4"]);
}

#[test]
fn functions_without_ids_belong_to_the_location_at_their_position() {
    let chunk = decode_pprof(&heap_message([[10, 0], [20, 0]], false), ProfileLimits::default()).unwrap();
    assert_eq!(rows(&chunk), ["main 10", "work 20"]);
}

#[test]
fn invalid_pprof_is_rejected() {
    let check = |message: &[u8], text: &str| {
        check_error(decode_pprof(message, ProfileLimits::default()), "invalid", text);
    };
    check(&pprof_message(&[(&[10], &[1, u64::MAX], &[])]), "negative value");
    check(&pprof_message(&[(&[10], &[1], &[])]), "does not have 2 values");
    check(&pprof_message(&[(&[10], &[1, 1, 1], &[])]), "does not have 2 values");
    check(&pprof_message(&[(&[11], &[1, 1], &[])]), "location 11 is not defined");
    check(&pprof_message(&[(&[10], &[1, 1], &[[99, 1, 0]])]), "string index 99");
    check(&pprof_message(&[])[..3], "ends inside a field");
    check(b"", "no sample types");
}

#[test]
fn limits_stop_decoding_before_the_rest_is_read() {
    // The invalid last sample would give another error if the decoder reached it.
    let message =
        pprof_message(&[(&[20, 10], &[1, 1], &[]), (&[10], &[1, 1], &[[12, 13, 0]]), (&[99], &[1, 1], &[])]);
    let defaults = ProfileLimits::default();
    for (limits, text) in [
        (ProfileLimits { max_bytes: message.len() - 1, ..defaults }, "max_profile_bytes"),
        (ProfileLimits { max_stack_depth: 2, ..defaults }, "limit of 2 frames"),
        (ProfileLimits { max_samples: 3, ..defaults }, "max_profile_samples"),
        (ProfileLimits { max_label_sets: 1, ..defaults }, "max_profile_label_sets"),
    ] {
        check_error(decode_pprof(&message, limits), "too_large", text);
    }
    let exact =
        ProfileLimits { max_bytes: message.len(), max_stack_depth: 3, max_samples: 4, max_label_sets: 2 };
    check_error(decode_pprof(&message, exact), "invalid", "location 99");
    let deep = |depth: usize| decode_folded(format!("{} 1\n", "f;".repeat(depth)).as_bytes());
    assert_eq!(rows(&deep(MAX_STACK_DEPTH).unwrap()).len(), 1);
    check_error(deep(MAX_STACK_DEPTH + 1), "too_large", "4096 frames");
    check_error(decode_pprof(&b"\x0a\x00".repeat(33), defaults), "too_large", "32 sample types");
    check_error(
        decode_pprof(&b"\x32\x00".repeat((1 << 20) + 1), defaults),
        "too_large",
        "strings, locations",
    );
}

#[test]
fn expansion_of_shared_strings_is_limited() {
    let (long, defaults) = ("v".repeat(1 << 20), ProfileLimits::default());
    let mut profile = new_profile("a", defaults);
    let repeat =
        (0..200).try_for_each(|_| profile.add_sample(0, ROOT_STACK, 1, None, &[("a", long.as_str())]));
    check_error(repeat, "too_large", "128 MiB after expanding");
    let mut profile = new_profile(&format!("a{{long={long}}}"), defaults);
    let copy = (0..50).try_for_each(|index: u32| {
        profile.add_sample(0, ROOT_STACK, 1, None, &[("a", index.to_string().as_str())])
    });
    check_error(copy, "too_large", "24 MiB after expanding");
}

#[test]
fn labels_that_are_equal_after_normalization_share_a_profile() {
    let name = "a{runtime.name=go,__session_id__=1,service_git_ref=abc,env=prod}";
    let mut profile = new_profile(name, ProfileLimits::default());
    for labels in [
        [("a.b", "1"), ("env", "other"), ("trace_id", "1")],
        [("__x", "y"), ("a_b", "1"), ("trace_id", "01")],
        [("a_b", "1"), ("empty", ""), ("profile_id", "not an ID")],
    ] {
        profile.add_sample(0, ROOT_STACK, 1, None, &labels).unwrap();
    }
    let chunk = profile.finish();
    assert_eq!((chunk.profiles.len(), rows(&chunk)), (1, vec![" 1".to_owned(), " 2".to_owned()]));
    let labels =
        chunk.profiles[0].header.labels.iter().skip(2).map(|(name, value)| format!("{name}={value}"));
    assert_eq!(
        labels.collect::<Vec<_>>().join(" "),
        "a_b=1 env=prod runtime_name=go service_git_ref=abc service_name=a vcs_ref_head_revision=abc"
    );
}

#[test]
fn folded_stacks_are_read_however_the_file_was_saved() {
    let text = "main (app.py:3);größe (é.py:4) 12\nmain (app.py:3);Thread 1 3\n 1\n";
    let expected = [" 10000000", "main;Thread 1 30000000", "main;größe 120000000"];
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect()
    };
    let texts = [
        text.to_owned(),
        text.replace('\n', "\r\n"),
        text.replace('\n', "\r"),
        text.replacen('\n', "\r\n", 1),
        text.replace('\n', " \n  \n\n\t"),
        text.replace('\n', "\n\u{feff}"),
        text.replace(" 12", "\t12"),
        text.replace(" 12", "\u{a0}12"),
        text.replace(';', "; "),
        text.trim_end().to_owned(),
        format!("\u{feff}# interval: 10\n{text}\u{1a}"),
    ];
    for body in
        texts.map(String::into_bytes).into_iter().chain([utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)])
    {
        let chunk = decode_folded(&body).unwrap();
        assert_eq!(rows(&chunk), expected, "{:?}", String::from_utf8_lossy(&body));
        assert_eq!(
            chunk.symbols.frame(2),
            Frame { function: "größe", file: "é.py", line: 4, is_inlined: false }
        );
    }
}

#[test]
fn ambiguous_folded_stacks_are_rejected_with_the_cause() {
    for count in ["1,200", "1.200", "1\u{a0}200", "-3", "work"] {
        let body = format!("a 1\r\na;b {count}\r\n");
        check_error(decode_folded(body.as_bytes()), "invalid", &format!("line 2 ends in {count:?}"));
    }
    check_error(decode_folded(b"a 1\ngr\xf6\xdfe 2\n"), "invalid", "line 2 is not valid UTF-8");
    check_error(decode_folded(b"main;a 1main;b 2"), "invalid", "--data-binary");
    check_error(decode_folded(&pprof_message(&[])), "invalid", "format=pprof");
    check_error(decode_folded(b"\n"), "nothing", "no stacks");
}

#[test]
fn query_selects_service_type_and_time() {
    let service = |text: &str| query(text).unwrap().1.labels.get("service_name").unwrap().to_owned();
    assert_eq!(service("name=web.front"), "web.front");
    assert_eq!(service("name=web.front.cpu{}"), "web.front");
    assert_eq!(service("name=web.cpu&format=pprof"), "web.cpu");
    assert_eq!(service("name=web{ service_name = \"cart\", }"), "cart");
    let heap = ProfileType::parse("memory:inuse_space:bytes:space:bytes").unwrap();
    assert_eq!(query("name=a.inuse_space&format=lines").unwrap().0, ProfileFormat::Lines(heap));
    for from in ["1700000000", "1700000000000", "1700000000000000000", "2023-11-14T22:13:20Z"] {
        let (_, params) = query(&format!("name=a&from={from}&until=1700000060")).unwrap();
        let upload = params.to_upload(&[], ARRIVAL_NS, 0);
        assert_eq!((upload.time_ms, upload.duration_ns), (PPROF_TIME_MS, 60_000_000_000));
    }
    check_error(query("from=1"), "invalid", "name has no service");
    check_error(query("name=a{b"), "invalid", "invalid name");
    check_error(query("name=a&from=yesterday"), "invalid", "invalid from");
    check_error(query("name=a&sampleRate=-1"), "invalid", "invalid sampleRate");
    check_error(query("name=a&format=trie"), "unsupported", "\"trie\"");
}

#[test]
fn units_select_the_type_and_scale_of_folded_stacks() {
    for (parameters, sample_type, total) in [
        ("name=a&units=samples", "cpu", 30_000_000),
        ("name=a&units=bytes", "alloc_space", 3),
        ("name=a&units=bytes&aggregationType=average", "inuse_space", 3),
        ("name=a.inuse_space&units=bytes", "inuse_space", 3),
        ("name=a.block_duration&units=lock_nanoseconds", "delay", 3),
        ("name=a.wall&units=microseconds&sampleRate=100", "wall", 3000),
    ] {
        let (ProfileFormat::Folded(id), params) = query(parameters).unwrap() else { panic!("{parameters}") };
        assert_eq!(id.sample_type(), sample_type, "{parameters}");
        let chunk = folded::decode(b"main 3", id, true, &params, ProfileLimits::default()).unwrap().finish();
        assert_eq!(chunk.profiles[0].header.total, total, "{parameters}");
    }

    for parameters in ["name=a.cpu&units=bytes", "name=a.mutex_duration&units=seconds", "name=a&units=joules"]
    {
        check_error(query(parameters), "invalid", "invalid units");
    }
    assert!(query("name=a&format=pprof&units=joules").is_ok());
}

#[test]
fn only_a_retry_has_the_same_id() {
    let id = |text: &str, content: &[u8], arrival_ns: i64| {
        UploadParams { arrival_ns, ..query(text).unwrap().1 }.to_upload(&[content], 0, 0).id
    };
    assert_eq!(id("name=a&from=1", b"x", 1), id("name=a&from=1", b"x", 2));
    assert_ne!(id("name=a&from=1", b"x", 1), id("name=a&from=1", b"y", 1));
    assert_ne!(id("name=a&from=1", b"x", 1), id("name=a&from=2", b"x", 1));
    assert_ne!(id("name=a", b"x", 1), id("name=a", b"x", 2));
}

#[test]
fn type_names_are_derived() {
    for (name, sample_type, period_type, is_wall, expected) in [
        ("", "samples", "wall", true, "wall"),
        ("", "cpu", "wall", true, "process_cpu"),
        ("wall", "cpu", "wall", true, "process_cpu"),
        ("", "inuse_objects", "space", false, "memory"),
        ("", "delay", "contentions", false, "mutex"),
        ("", "goroutine", "goroutine", false, "goroutines"),
        ("godeltaprof_block", "delay", "contentions", false, "block"),
        ("", "exceptions", "", false, "exceptions"),
    ] {
        assert_eq!(ProfileType::derive(name, (sample_type, ""), (period_type, ""), is_wall).name(), expected);
    }
}
