//! Tests of the JSON documents that syslog daemons and log shippers send with their default settings.

use super::fields::decode_document;
use super::*;

const MINUTE_AGO: i64 = NOW - 60_000_000_000;

#[test]
fn default_field_names_of_shippers_are_recognized() {
    for (document, stream, metadata) in [
        (
            r#"{"MESSAGE":"m","PROGRAM":"cron","HOST":"h","PRIORITY":"emerg","ISODATE":"2025-12-31T23:59:00+00:00"}"#,
            "HOST=h PROGRAM=cron service_name=cron",
            "PRIORITY=emerg detected_level=fatal",
        ),
        (
            r#"{"message":"m","fromhost":"h","priority":"notice","timereported":"2026-01-01T00:59:00+01:00"}"#,
            "fromhost=h service_name=unknown_service",
            "detected_level=info priority=notice",
        ),
        (
            r#"{"message":"m","appname":"sshd","host":"h","severity":"err","timestamp":"2025-12-31T23:59:00Z"}"#,
            "appname=sshd host=h service_name=sshd",
            "detected_level=error severity=err",
        ),
        (
            r#"{"MESSAGE":"m","SYSLOG_IDENTIFIER":"su","_HOSTNAME":"h","PRIORITY":"4","@timestamp":1767225540}"#,
            "SYSLOG_IDENTIFIER=su _HOSTNAME=h service_name=su",
            "PRIORITY=4 detected_level=warn",
        ),
        (
            r#"{"msg":"m","level":50,"pid":7,"hostname":"h","timestamp":1767225540}"#,
            "hostname=h service_name=unknown_service",
            "detected_level=error level=50 pid=7",
        ),
        (
            r#"{"message":"m","kubernetes":{"pod_namespace":"n","container_name":"c"},"timestamp":1767225540}"#,
            "kubernetes_container_name=c kubernetes_pod_namespace=n service_name=c",
            "detected_level=unknown",
        ),
    ] {
        assert_eq!(decode_document(document, &[]), record_tuple(stream, MINUTE_AGO, "m", metadata));
    }
}

#[test]
fn unsuitable_fallback_time_is_kept_as_metadata() {
    for value in
        ["soon", "42", "2025-12-31", "2025-12-31 18:59:00", "2025-12-01T00:00:00Z", "2026-01-01T08:00:00Z"]
    {
        let (_, time_ns, _, metadata) =
            decode_document(&format!(r#"{{"msg":"m","timestamp":"{value}"}}"#), &[]);
        assert_eq!((time_ns, metadata), (NOW, format!("detected_level=unknown timestamp={value}")));
    }

    let wrong_zone = r#"{"timereported":"2026-01-01T08:00:00Z","timegenerated":"2025-12-31T23:59:00Z"}"#;
    assert_eq!(decode_document(wrong_zone, &[]).1, MINUTE_AGO);
}

#[test]
fn usual_fields_and_parameters_take_precedence_over_syslog_fields() {
    let document = r#"{"msg":"m","job":"j","level":"debug","PROGRAM":"p","priority":"err"}"#;
    let metadata = "detected_level=debug level=debug priority=err";
    let expected = record_tuple("PROGRAM=p job=j service_name=j", NOW, "m", metadata);
    assert_eq!(decode_document(document, &[]), expected);

    let document = r#"{"msg":"m","priority":1,"timestamp":1767225540}"#;
    let metadata = "detected_level=unknown priority=1 timestamp=1767225540";
    let expected = record_tuple("service_name=unknown_service", NOW, "m", metadata);
    assert_eq!(decode_document(document, &[("_time_field", "at")]), expected);
}

#[test]
fn json_lines_accept_every_framing_and_skip_invalid_documents() {
    for (body, rejected_records) in [
        ("{\"log\":\"a\"}\r\n\n{\"log\":\"b\"}\n", 0),
        ("{\"log\":\"a\"}{\"log\":\"b\"}", 0),
        ("[{\"log\":\"a\"},{\"log\":\"b\"}]", 0),
        ("[\n  {\"log\": \"a\"},\n  {\n    \"log\": \"b\"\n  }\n]\n", 0),
        ("[{\"log\":\"a\"},7,{\"log\":\"b\"}]", 1),
        ("[INFO] text\n{\"log\":\"a\"}\n{\"log\":\"cut\n{\"log\":\"b\"}", 2),
    ] {
        let mapping = bulk::FieldMapping::default();
        let (records, rejected) =
            run_decoder(|out| json_documents::decode_lines(body, &mapping, out)).unwrap();
        let lines: Vec<&str> = records.iter().map(|record| record.2.as_str()).collect();
        assert_eq!((lines, rejected.records), (vec!["a", "b"], rejected_records), "{body}");
    }
}

#[test]
fn invalid_json_lines_are_charged() {
    let body = "x\n".repeat(100_000);
    let result = run_decoder(|out| json_documents::decode_lines(&body, &bulk::FieldMapping::default(), out));
    assert!(matches!(result, Err(Error::TooLarge(_))), "{result:?}");
}
