//! Targets for Pyroscope's ingest protocols and for profile chunks.

use tricord_ingester::Error;
use tricord_ingester::decode::profiles::params::{UploadParams, parse_query};
use tricord_ingester::decode::profiles::{
    CollectedProfiles, DecodedProfile, ProfileLimits, folded, multipart, pprof, push, speedscope,
};
use tricord_model::Labels;
use tricord_profile::{ProfileChunk, ProfileType};
use tricord_testkit::{TestProfile, profile_push_body};

use crate::target::{FuzzTarget, text_seeds, with_text};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("pprof", || vec![seed_profile().encode()], |input| check_upload(decode_pprof(input))),
    FuzzTarget::new("folded-stacks", || text_seeds(&[FOLDED]), fuzz_folded),
    FuzzTarget::new("speedscope", || text_seeds(&[SPEEDSCOPE]), fuzz_speedscope),
    FuzzTarget::new(
        "profile-push",
        || vec![profile_push_body(&[("service_name", "a"), ("a.b", "c")], &seed_profile())],
        fuzz_push,
    ),
    FuzzTarget::new(
        "profile-push-json",
        || text_seeds(&[PUSH_JSON]),
        |input| with_text(input, fuzz_push_json),
    ),
    FuzzTarget::new("profile-query", || text_seeds(&[QUERY]), |input| with_text(input, fuzz_query)),
    FuzzTarget::new("profile-multipart", || text_seeds(&[MULTIPART]), fuzz_multipart),
    FuzzTarget::new("profile-chunk", chunk_seeds, fuzz_chunk),
];

const FOLDED: &str = "\u{feff}# comment\r\nmain (app.py:3);visit (ast.py:418) 12\nmain (app.py:3)\t3\n 1\n";
const SPEEDSCOPE: &str = r#"{"shared":{"frames":[{"name":"main"},{"name":"f","file":"a.py","line":7}]},
    "profiles":[{"type":"sampled","name":"a","unit":"seconds","samples":[[0,1],[0]],"weights":[0.5,2]},
    {"type":"evented","name":"b","unit":"bytes","endValue":9,"events":[{"type":"O","frame":0,"at":1},
    {"type":"O","frame":1,"at":2},{"type":"C","frame":1,"at":4}]}]}"#;
const PUSH_JSON: &str = r#"{"series":[{"labels":[{"name":"service_name","value":"a"}],
    "samples":[{"rawProfile":"CgIIATIAMgNjcHU=","ID":"0f8fad5b-d9cb-469f-a165-70867728950e"}]}]}"#;
const QUERY: &str = "name=web.wall{env=prod,a.b=c}&from=1700000000&until=2023-11-14T22:14:20Z&sampleRate=97";
const MULTIPART: &str = "--X\r\nContent-Disposition: form-data; name=\"profile\"\r\n\r\nf 1\r\n--X--\r\n";

fn seed_profile() -> TestProfile {
    let labels = [("span_id", "00f067aa0ba902b7"), ("trace_id", "4bf92f35"), ("span_name", "GET")];
    TestProfile::cpu(1000)
        .with_stacks("main;work@app.py:7 30\nmain 5")
        .with_labeled_stacks("main;f 2", &labels)
}

fn upload_params() -> UploadParams {
    UploadParams::new(Labels::from_pairs([("service_name", "a")]), 1)
}

fn decode_pprof(input: &[u8]) -> Result<DecodedProfile, Error> {
    pprof::decode(input, &upload_params(), ProfileLimits::default())
}

/// Checks that a data node accepts the chunk, and mistakes none of its profiles for a retry of another.
fn check_chunk(chunk: &ProfileChunk) {
    assert_eq!(&ProfileChunk::decode(&chunk.encode()).unwrap(), chunk);
    assert!(chunk.profiles.windows(2).all(|pair| pair[0].header.labels < pair[1].header.labels));
}

fn check_upload(result: Result<DecodedProfile, Error>) {
    if let Ok(profile) = result {
        check_chunk(&profile.finish());
    }
}

fn fuzz_folded(input: &[u8]) {
    for has_counts in [true, false] {
        let limits = ProfileLimits::default();
        check_upload(folded::decode(input, ProfileType::cpu(), has_counts, &upload_params(), limits));
    }
}

fn fuzz_speedscope(input: &[u8]) {
    check_upload(speedscope::decode(input, None, &upload_params(), ProfileLimits::default()));
}

fn fuzz_push(input: &[u8]) {
    let mut sink = CollectedProfiles::default();
    let _ = push::decode(input, 1, &mut sink, |upload, params| {
        pprof::decode(upload, params, ProfileLimits::default())
    });
    sink.chunks.iter().for_each(check_chunk);
}

fn fuzz_push_json(text: &str) {
    if let Ok(request) = push::json_to_protobuf(text) {
        fuzz_push(&request);
    }
}

fn fuzz_query(text: &str) {
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    let pairs: Vec<(String, String)> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    if let Ok((_, params)) = parse_query(&pairs, false, 1) {
        check_upload(folded::decode(b"f 1", ProfileType::cpu(), true, &params, ProfileLimits::default()));
    }
}

fn fuzz_multipart(input: &[u8]) {
    let _ = multipart::find_parts(input, "X", ["profile", "labels"]);
}

fn chunk_seeds() -> Vec<Vec<u8>> {
    vec![decode_pprof(&seed_profile().encode()).unwrap().finish().encode()]
}

fn fuzz_chunk(input: &[u8]) {
    let Ok(chunk) = ProfileChunk::decode(input) else { return };
    for profile in &chunk.profiles {
        for row in &profile.rows {
            // These lookups panic for an ID that is out of range.
            let _ = chunk.symbols.frame(chunk.symbols.leaf(row.stack));
            assert_eq!(profile.span(row).is_some(), row.span > 0);
        }
    }
    assert_eq!(ProfileChunk::decode(&chunk.encode()).unwrap(), chunk);
}
