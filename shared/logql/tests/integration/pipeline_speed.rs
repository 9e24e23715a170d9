//! Measures single-core pipeline throughput in bytes per second.

use std::fmt::Write as _;
use std::time::Instant;

use tricord_logql::ast::Expr;
use tricord_logql::parse;
use tricord_logql::pipeline::{Pipeline, PipelineInput, RequiredLabels};
use tricord_model::Labels;

const LINE_COUNT: usize = 100_000;

#[test]
#[ignore = "benchmark; run with --release and --nocapture"]
fn measure_pipeline_throughput() {
    let line = |index: usize, is_json: bool| {
        let (status, user) = (if index.is_multiple_of(50) { 503 } else { 200 }, index * 7919 % 1000);
        let id = (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut line = String::new();
        if is_json {
            let user = format!("{{\"id\":\"u{user}\",\"tier\":\"gold\",\"address\":{{\"city\":\"Graz\"}}}}");
            let rest = "\"items\":[{\"sku\":\"B-7\",\"qty\":4}],\"paid\":true";
            write!(line, "{{\"level\":\"info\",\"msg\":\"order placed\",\"status\":{status},").unwrap();
            write!(line, "\"trace_id\":\"{id:032x}\",\"duration\":\"{index}us\",\"user\":{user},{rest}}}")
                .unwrap();
        } else {
            write!(line, "ts={index} level=info method=GET path=/v1/charge status={status} duration=21ms ")
                .unwrap();
            write!(line, "bytes=47584 user=u{user} trace_id={id:032x} msg=\"all is done\"").unwrap();
        }
        line
    };
    let by_status = RequiredLabels::Only(vec!["status".to_owned()]);
    let queries = [
        (r#"{a="b"} |= "not there""#, true, RequiredLabels::All),
        (r#"{a="b"} |~ "(?i)not there""#, true, RequiredLabels::All),
        (r#"{a="b"} | json | user_id="u7""#, true, RequiredLabels::All),
        (r#"{a="b"} | json | status >= 500"#, true, RequiredLabels::All),
        (r#"{a="b"} | json"#, true, RequiredLabels::All),
        (r#"{a="b"} | json"#, true, by_status.clone()),
        (r#"{a="b"} | logfmt | status >= 500"#, false, RequiredLabels::All),
        (r#"{a="b"} | logfmt"#, false, RequiredLabels::All),
        (r#"{a="b"} | logfmt"#, false, by_status),
        (
            r#"{a="b"} | pattern "<_> level=<level> method=<method> <_>" | method="PUT""#,
            false,
            RequiredLabels::All,
        ),
    ];
    for (query, is_json, required_labels) in queries {
        let lines: Vec<String> = (0..LINE_COUNT).map(|index| line(index, is_json)).collect();
        let bytes: usize = lines.iter().map(String::len).sum();
        let Ok(Expr::Log(log)) = parse(query) else { panic!("{query}") };
        let mut pipeline = Pipeline::new(&log, None, &required_labels, 0).unwrap();
        pipeline.set_stream(&Labels::from_pairs([("a", "b"), ("app", "shop"), ("pod", "shop-7")]));
        let (mut best_seconds, mut passed) = (f64::MAX, 0);
        for _ in 0..5 {
            let start = Instant::now();
            let metadata = [("detected_level", "info")];
            let runs = lines
                .iter()
                .map(|line| pipeline.run(&PipelineInput { time_ns: 0, line, metadata: &metadata }).is_some());
            passed = runs.filter(|passes| *passes).count();
            best_seconds = best_seconds.min(start.elapsed().as_secs_f64());
        }
        println!(
            "{:6.0} MB/s, {passed:6} pass: {query} {required_labels:?}",
            bytes as f64 / best_seconds / 1e6
        );
        assert!(passed < LINE_COUNT || !query.contains("not there"));
    }
}
