//! Tests of the speedscope decoder.

use super::*;

/// Decodes a file whose frames are `main` and `work`.
fn decode_file(name: &str, profiles: &[String]) -> Result<ProfileChunk, Error> {
    let frames = r#"[{"name": "main", "file": null}, {"name": "work", "file": "app.py", "line": 7}]"#;
    let file = format!(r#"{{"profiles": [{}], "shared": {{"frames": {frames}}}}}"#, profiles.join(", "));

    let (format, params) = query(&format!("name={name}&format=speedscope"))?;
    let ProfileFormat::Speedscope(named_type) = format else { panic!("not speedscope") };
    let limits = ProfileLimits { max_stack_depth: 2, ..ProfileLimits::default() };
    Ok(speedscope::decode(file.as_bytes(), named_type.as_ref(), &params, limits)?.finish())
}

fn sampled(unit: &str, samples: &str, weights: &str) -> String {
    format!(
        r#"{{"type": "sampled", "name": "a", "unit": "{unit}", "samples": {samples}, "weights": {weights}}}"#
    )
}

/// Each event is a type, a frame and a time in milliseconds.
fn evented(events: &[(&str, u32, f64)]) -> String {
    let encode = |(kind, frame, time): &(&str, u32, f64)| {
        format!(r#"{{"type": "{kind}", "frame": {frame}, "at": {time}}}"#)
    };
    let events = events.iter().map(encode).collect::<Vec<_>>().join(", ");
    format!(
        r#"{{"events": [{events}], "type": "evented", "name": "b", "unit": "milliseconds", "endValue": "9"}}"#
    )
}

#[test]
fn all_threads_are_stored() {
    let thread = sampled("seconds", "[[0, 1], [0]]", "[0.25, 2]");
    let events = evented(&[("O", 0, 1.0), ("O", 1, 1.5), ("C", 1, 4.0), ("C", 0, 5.0), ("O", 1, 8.0)]);
    let chunk = decode_file("shop", &[thread.clone(), events, thread]).unwrap();

    let expected =
        ["main 1500000", "main 4000000000", "main;work 2500000", "main;work 500000000", "work 1000000"];
    assert_eq!(rows(&chunk), expected);
    assert_eq!(
        chunk.symbols.frame(2),
        Frame { function: "work", file: "app.py", line: 7, is_inlined: false }
    );

    let label = |name: &str| -> Vec<&str> {
        chunk.profiles.iter().filter_map(|profile| profile.header.labels.get(name)).collect()
    };
    assert_eq!(label("profile_name"), ["a", "b"]);
    assert_eq!(label("__name__"), ["wall", "wall"]);
}

#[test]
fn unit_and_suffix_select_the_type() {
    for (name, unit, type_id, total) in [
        ("shop", "microseconds", ProfileType::CPU, 3000),
        ("shop", "none", ProfileType::CPU, 30_000_000),
        ("shop", "bytes", "memory:samples:bytes::", 3),
        ("shop.wall", "nanoseconds", "wall:wall:nanoseconds:wall:nanoseconds", 3),
        ("shop.inuse_space", "bytes", "memory:inuse_space:bytes:space:bytes", 3),
        ("shop.inuse_objects", "none", "memory:inuse_objects:count:space:bytes", 3),
    ] {
        let chunk = decode_file(name, &[sampled(unit, "[[0]]", "[3]")]).unwrap();
        let header = &chunk.profiles[0].header;
        assert_eq!(header.labels.get("__profile_type__"), Some(type_id), "{name} {unit}");
        assert_eq!((header.service(), header.total), ("shop", total), "{name} {unit}");
    }
}

#[test]
fn invalid_files_are_rejected_with_the_cause() {
    for (profile, reason, text) in [
        (sampled("seconds", "[[2]]", "[1]"), "invalid", "is not defined"),
        (sampled("seconds", "[[0]]", "[]"), "invalid", "different numbers"),
        (sampled("seconds", "[[0]]", "[1, 1]"), "invalid", "different numbers"),
        (sampled("seconds", "[[0]]", "[-1]"), "invalid", "negative"),
        (sampled("seconds", "[[0]", "[1]"), "invalid", "not valid JSON"),
        (sampled("hours", "[[0]]", "[1]"), "invalid", "unknown unit"),
        (sampled("seconds", "[[0, 1, 1]]", "[1]"), "too_large", "limit of 2 frames"),
        (evented(&[("O", 0, 2.0), ("C", 0, 1.0)]), "invalid", "out of order"),
        (evented(&[("O", 0, 1.0), ("C", 1, 2.0)]), "invalid", "innermost open frame"),
        (String::new(), "nothing", "no profiles"),
    ] {
        check_error(decode_file("shop", &[profile]), reason, text);
    }
}
