//! Targets for queries in all languages, for the parameters and request bodies that carry them, and for
//! the stack traces that are parsed at query time.

use axum::body::Body;
use axum::http::Request;
use futures::executor::block_on;
use tricord_api::time::parse_duration;
use tricord_correlation::tags::fuzz_tag_table;
use tricord_logql::ast::Expr;
use tricord_logql::pipeline::{Pipeline, RequiredLabels};
use tricord_promql::format::pretty;
use tricord_promql::json::to_json;
use tricord_promql::parser::{ParserOptions, parse, parse_selector};
use tricord_proxy::api::params::RequestParams;
use tricord_proxy::api::{RequestContext, fuzz_connect_request, fuzz_parameters};
use tricord_proxy::is_read_request;
use tricord_testkit::remote_read::{ReadQuery, remote_read_body};
use tricord_trace_analysis::source_links::fuzz_stack_trace;

use crate::target::{FuzzTarget, fixture_query_seeds, text_seeds, with_text};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("promql", || text_seeds(&PROMQL), |input| with_text(input, fuzz_promql)),
    FuzzTarget::new("logql", logql_seeds, |input| with_text(input, fuzz_logql)),
    FuzzTarget::new("traceql", traceql_seeds, |input| with_text(input, fuzz_traceql)),
    FuzzTarget::new("parameters", || text_seeds(&PARAMETERS), fuzz_query_string),
    FuzzTarget::new("stack-trace", || text_seeds(&STACK_TRACES), |input| with_text(input, fuzz_stack_trace)),
    FuzzTarget::new("tag-table", || text_seeds(&TAG_TABLES), fuzz_tag_table),
    FuzzTarget::new("connect-request", || text_seeds(&CONNECT_REQUESTS), fuzz_connect_request),
    FuzzTarget::new("form", || text_seeds(&[FORM]), fuzz_form),
    FuzzTarget::new("remote-read", remote_read_seeds, |input| {
        // Also compress the input, because most mutations of compressed data fail in the Snappy decoder.
        let _ = is_read_request(input);
        let _ = is_read_request(&snap::raw::Encoder::new().compress_vec(input).unwrap());
    }),
];

const TAG_TABLES: [&str; 3] = [
    "service,team,valid_from,valid_to\ncart,shop,,2026-11-01T00:00:00Z\ncart,\"a,b\",46327.5,\n",
    "sep=;\r\nOwners;;\r\nService;Team;Valid From\r\ncart;'=x;13/02/2026 1:30 PM\r\nTotal;1;\r\n",
    r#"[{"service":"cart","tier":1,"valid_to":"1-Nov-26"}]"#,
];

const STACK_TRACES: [&str; 4] = [
    include_str!("../../analysis/traces/fixtures/stack_traces/java.txt"),
    include_str!("../../analysis/traces/fixtures/stack_traces/node.txt"),
    include_str!("../../analysis/traces/fixtures/stack_traces/python.txt"),
    include_str!("../../analysis/traces/fixtures/stack_traces/rust.txt"),
];

const PROMQL: [&str; 9] = [
    r#"sum by (a, "b.c") (rate(http_requests_total{code=~"5..",x!="\u00e9"}[5m] offset -1h30m)) / on (a) group_left (d) up"#,
    "histogram_quantile(0.99, sum without (instance) (rate(took_bucket[10m])))",
    "max_over_time(deriv(x[1h])[1d:5m] @ end()) > bool 1e3",
    "label_replace(x, 'dst', '$1-$2', `src`, '(.*):(.*)') or -a ^ 2 unless ignoring (b) c",
    "topk(3, {__name__=~'node_.+', 'quoted.label'='v'} @ 1609746000.5)",
    "count_values('version', build_info) + 0x1F - Inf * NaN",
    "info(x, {a='b'}) and x[5m:] # comment",
    "quantile_over_time(0.5, x[5m]) % 2 atan2 y",
    "seasonal_median(x[1h] offset -30m, 1d, 7) + seasonal_mad(sum(x)[1h:1m], 604800, 4)",
];

const LOGQL: [&str; 8] = [
    r#"{app="shop", env=~"prod|test"} |= "paid" != `x` |~ "a.*b" | json user="a.b[0]", n | n > 5 and user != "x""#,
    r#"{a="b"} | logfmt --strict | line_format "{{ .msg | ToUpper | printf \"%-5s\" }}" | label_format x=y, z="{{.a}}""#,
    r#"sum by (level) (count_over_time({a="b"} | pattern "<ip> - <_> [<time>]" | drop __error__ [5m] offset 1m))"#,
    r#"quantile_over_time(0.9, {a="b"} | regexp "took (?P<d>\\S+)" | unwrap duration(d) | __error__="" [1h]) by (x)"#,
    r#"topk(3, rate({a="b"}[1m])) / on (a) group_left bytes_rate({a="b"}[1m]) > bool 0.5"#,
    r#"{a="b"} |> "<_> paid <_>" | ip_address = ip("10.0.0.0/8") or size >= 5KiB | decolorize | keep a, b="c""#,
    r#"label_replace(absent_over_time({a="b"}[5m]), "x", "$1", "y", "(.*)")"#,
    r#"{a="b"} | unpack | line_format `{{ range $i, $e := fromJson .x }}{{ if gt $i 1 }}{{ date "2006" $e }}{{ end }}{{ end }}`"#,
];

const TRACEQL: [&str; 8] = [
    r#"{ span.http.status_code >= 500 && resource.service.name =~ "shop.*" } && { duration > 1.5s }"#,
    "{ name = `pay` && status = error } >> { kind = server } | count() > 2",
    r#"({ .a = "b" } !< { .c != nil }) || { trace:duration < 1h } | by(resource.service.name) | avg(duration) > 1ms"#,
    "{ } | rate() by (span.http.method) with (exemplars=true)",
    "{ event:name = \"exception\" || link:traceID = \"0102\" } | select(span.x, event.message)",
    "{ -span.n * 2 + 1 <= 7 % 3 ^ 2 } | quantile_over_time(duration, .9, .99)",
    "{ !(rootName = \"a\" && nestedSetParent < 0) } ~ { instrumentation:version = \"1\" } | coalesce()",
    "{ status = error } | compare({ kind = client }, 10)",
];

const PARAMETERS: [&str; 7] = [
    "query=a:b:c:d:e{f=~\"g.*\"}&span_id=a1&trace_id=b2&baseline_query={h=\"i\"}&baseline_end=1700000000&from=now-1h&until=1700000000000",
    "query=up&start=1700000000&end=2023-11-14T23:13:20.5%2B01:00&step=1m30s&time=1700000000.123&limit=7&timeout=5s",
    "start=1700000000000000000&end=1700000001.5&since=1h&interval=15s&direction=forward&limit=100&step=60",
    "service=shop&operation=pay&tags={\"a\":\"b\",\"n\":7}&minDuration=1.2s&maxDuration=500us&start=1700000000000000&lookback=1h&limit=20",
    "query.service_name=shop&query.start_time_min=2023-11-14T22:13:20Z&query.duration_min=2ms&query.attributes={\"a\":\"b\"}",
    // Jaeger filters, in the JSON encoding of protobuf that its clients send.
    "query.filter={\"name\":\"and\",\"args\":[{\"call\":{\"name\":\"eq\",\"args\":[{\"attribute\":{\"level\":\"span\",\"key\":\"a\"}},\
     {\"constant\":{\"value\":\"b\"}}]}},{\"call\":{\"name\":\"not\",\"args\":[{\"call\":{\"name\":\"exists\",\"args\":[{\"field\":{\"name\":\
     \"duration\"}}]}}]}}]}",
    "q={ span.a > 1 } | select(span.b)&spss=3&tags=a=b c=\"d e\"&exemplars=5&match[]={a=\"b\"}&match[]=up",
];

const CONNECT_REQUESTS: [&str; 3] = [
    r#"{"profileTypeID":"a:b:c:d:e","label_selector":"{f=\"g\"}","start":"1","end":2,"spanSelector":["a1"],"format":4}"#,
    r#"{"matchers":["{a=~\"b.*\"}"],"step":1.5,"left":{"stackTraceSelector":{"callSite":[{"name":"main"}]}}}"#,
    "\x0a\x09a:b:c:d:e\x12\x07{f=\"g\"}\x18\x01\x20\x02\x5a\x02a1",
];

const FORM: &str = "--x\r\nContent-Disposition: form-data; name=\"query\"\r\n\r\nup\r\n--x\r\nContent-Type: text/plain\r\n\
    content-disposition: form-data; filename=\"q\"; name=\"a\\\"b\"\r\n\r\n1\r\n--x--\r\n";

fn logql_seeds() -> Vec<Vec<u8>> {
    [text_seeds(&LOGQL), fixture_query_seeds("logql/cases.jsonl", "query")].concat()
}

fn traceql_seeds() -> Vec<Vec<u8>> {
    [text_seeds(&TRACEQL), fixture_query_seeds("traceql/cases.jsonl", "q")].concat()
}

fn remote_read_seeds() -> Vec<Vec<u8>> {
    let query =
        ReadQuery::for_metric("up", 1_700_000_000_000, 1_700_000_600_000).with_matcher(2, "job", "a|b");
    let body = remote_read_body(&[query], &[1, 0]).unwrap();
    vec![snap::raw::Decoder::new().decompress_vec(&body).unwrap(), body]
}

fn fuzz_promql(text: &str) {
    let _ = parse_selector(text);
    if let Ok(expr) = parse(text, &ParserOptions::default()) {
        for printed in [expr.to_string(), pretty(&expr)] {
            let reparsed = parse(&printed, &ParserOptions::default());
            assert_eq!(reparsed.as_ref(), Ok(&expr), "the printed query does not round-trip: {printed:?}");
        }
        assert!(to_json(&expr).is_object());
    }
}

fn fuzz_logql(text: &str) {
    if let Ok(expr) = tricord_logql::parse(text) {
        let printed = expr.to_string();
        assert_eq!(
            tricord_logql::parse(&printed).as_ref(),
            Ok(&expr),
            "the printed query does not round-trip: {printed:?}"
        );
        if let Expr::Log(log) = &expr {
            let mut pipeline = Pipeline::new(log, None, &RequiredLabels::All, 0);
            assert!(pipeline.as_mut().is_ok(), "the query parses, but its pipeline cannot be built");
        }
    }
}

fn fuzz_traceql(text: &str) {
    let _ = tricord_traceql::parse_attribute(text);
    if let Ok(query) = tricord_traceql::parse(text) {
        // The printed query must round-trip, because data nodes receive it as text.
        let printed = query.to_string();
        let reparsed = tricord_traceql::parse(&printed).map(|query| query.to_string());
        assert_eq!(reparsed.as_ref(), Ok(&printed));
    }
}

fn fuzz_query_string(input: &[u8]) {
    let params = RequestParams::parse(&[input]);
    for name in ["time", "start", "end", "step", "timeout", "limit"] {
        let _ =
            (params.time(name), params.duration(name), params.count(name), parse_duration(params.get(name)));
    }
    let now_ms = 1_700_000_000_000;
    fuzz_parameters(&RequestContext { params, now_ms, ..RequestContext::default() });
}

fn fuzz_form(input: &[u8]) {
    for content_type in ["multipart/form-data; boundary=x", "application/x-www-form-urlencoded"] {
        let request =
            Request::post("/?a=b").header("content-type", content_type).body(Body::from(input.to_vec()));
        let (parts, body) = request.unwrap().into_parts();
        let _ = block_on(RequestContext::parse(&parts, body));
    }
}
