//! Tests of the host log protocols: journald and syslog.

use super::*;

pub(super) const JOURNAL: &[u8] = b"__CURSOR=s=1\n__REALTIME_TIMESTAMP=1000000\nMESSAGE=one\nPRIORITY=4\n_HOSTNAME=h\n\
    _SYSTEMD_UNIT=ssh.service\n_PID=7\n\n\n__REALTIME_TIMESTAMP=2000000\nMESSAGE\n\x05\0\0\0\0\0\0\0a\nb=\xff\n\
    SYSLOG_IDENTIFIER=kernel\n_HOSTNAME=h\n\n";

pub(super) fn decode_journal(body: &[u8], out: &mut RecordCollector<'_>) -> Result<(), Error> {
    let mut reader = journald::JournalReader::default();
    reader.feed(body)?;
    reader.finish()?;
    journald::decode(&reader.take_all(), out)
}

#[test]
fn decodes_journal_in_chunks_of_any_size() {
    let expected = [
        record_tuple(
            "_HOSTNAME=h _SYSTEMD_UNIT=ssh.service service_name=ssh",
            1_000_000_000,
            "one",
            "PRIORITY=4 _PID=7 detected_level=warn",
        ),
        record_tuple(
            "_HOSTNAME=h service_name=kernel",
            2_000_000_000,
            "a\nb=\u{fffd}",
            "SYSLOG_IDENTIFIER=kernel detected_level=unknown",
        ),
    ];
    for step in 1..=JOURNAL.len() {
        let mut reader = journald::JournalReader::default();
        JOURNAL.chunks(step).for_each(|part| reader.feed(part).unwrap());
        reader.finish().unwrap();
        let (records, _) = run_decoder(|out| journald::decode(&reader.take_all(), out)).unwrap();
        assert_eq!(records, expected, "{step}");
    }
    let mut reader = journald::JournalReader::default();
    assert!(reader.feed(&[b'A'; 1000]).is_err());
    let mut reader = journald::JournalReader::default();
    assert!(reader.feed(b"A\n\x01\0\0\0\0\0\0\0xy").is_err());
}

#[test]
fn truncates_core_dump_and_keeps_entry() {
    let mut body = b"COREDUMP\n".to_vec();
    body.extend_from_slice(&(3u64 << 20).to_le_bytes());
    body.resize(body.len() + (3 << 20), b'x');
    body.extend_from_slice(b"\nMESSAGE=crashed\n\n");
    let (records, _) = run_decoder(|out| decode_journal(&body, out)).unwrap();
    assert_eq!((records.len(), &*records[0].2, records[0].3.len() < 300_000), (1, "crashed", true));
}

const CONTEXT: syslog::MessageContext<'static> =
    syslog::MessageContext { address: "10.0.0.1", offset_seconds: 3600, is_truncated: false };

#[track_caller]
fn check_syslog(message: &str, stream: &str, time_ns: i64, line: &str, metadata: &str) {
    let (records, _) =
        run_decoder(|out| syslog::SyslogDecoder::default().decode(message, CONTEXT, out)).unwrap();
    assert_eq!(records, [record_tuple(stream, time_ns, line, metadata)]);
}

#[test]
fn parses_rfc5424_and_rfc3164() {
    const DAY_NS: i64 = 86_400_000_000_000;
    check_syslog(
        "<165>1 2026-01-01T00:00:00.5Z web su 7 ID47 [x@1 a=\"b\\\"]\" c=\"\"][y d=\"e f\"] \u{feff}it failed",
        "app_name=su hostname=web service_name=su",
        NOW + 500_000_000,
        "it failed",
        "detected_level=info facility=local4 msg_id=ID47 proc_id=7 severity=notice x_1_a=b\"] y_d=e f",
    );
    check_syslog(
        "<11>1 - - - - - -  text",
        "hostname=10.0.0.1 service_name=unknown_service",
        NOW,
        "text",
        "detected_level=error facility=user severity=err",
    );
    // A missing time zone defaults to the configured offset, and a missing year to the nearest one.
    check_syslog(
        "<34>Dec 31 01:00:00 web cron[12]: (root) CMD",
        "app_name=cron hostname=web service_name=cron",
        NOW - DAY_NS,
        "(root) CMD",
        "detected_level=error facility=auth proc_id=12 severity=crit",
    );
    check_syslog(
        "<15>Jan  1 01:05:00 web hello world",
        "hostname=web service_name=unknown_service",
        NOW + 300_000_000_000,
        "hello world",
        "detected_level=debug facility=user severity=debug",
    );
    check_syslog(
        "<13>2026-01-01T00:00:00Z web app: text\n",
        "app_name=app hostname=web service_name=app",
        NOW,
        "text",
        "detected_level=info facility=user severity=notice",
    );
    check_syslog(
        "<13>Jan  1 01:00:00 app: no host",
        "app_name=app hostname=10.0.0.1 service_name=app",
        NOW,
        "no host",
        "detected_level=info facility=user severity=notice",
    );
    check_syslog(
        "anything at all",
        "hostname=10.0.0.1 service_name=unknown_service",
        NOW,
        "anything at all",
        "detected_level=info facility=user severity=notice",
    );
}

#[test]
fn future_syslog_timestamps_are_replaced_with_the_arrival_time() {
    for (message, timestamp) in [
        ("<14>Jan  1 09:00:00 web app: text", "Jan  1 09:00:00"),
        ("<14>2026-01-01T00:10:01Z web app: text", "2026-01-01T00:10:01Z"),
        ("<14>1 2036-01-01T00:00:00Z web app - - - text", "2036-01-01T00:00:00Z"),
    ] {
        let metadata =
            format!("detected_level=info facility=user original_timestamp={timestamp} severity=info");
        check_syslog(message, "app_name=app hostname=web service_name=app", NOW, "text", &metadata);
    }
}

#[test]
fn syslog_timestamps_of_other_time_zones_are_replaced_with_the_arrival_time() {
    const STREAM: &str = "app_name=app hostname=web service_name=app";
    let message = |timestamp: &str| format!("<14>{timestamp} web app: text");

    for timestamp in
        ["Dec 31 17:00:00", "Dec 31 16:56:00", "Dec 31 20:30:10", "Jan  1 00:00:00", "2025-12-31T17:00:00"]
    {
        let metadata =
            format!("detected_level=info facility=user original_timestamp={timestamp} severity=info");
        check_syslog(&message(timestamp), STREAM, NOW, "text", &metadata);
    }

    // Delayed messages keep their time.
    for (timestamp, age_minutes) in
        [("Jan  1 00:56:00", 4), ("Dec 31 23:30:00", 90), ("2025-12-31T17:00:00Z", 420)]
    {
        let time_ns = NOW - age_minutes * 60_000_000_000;
        check_syslog(
            &message(timestamp),
            STREAM,
            time_ns,
            "text",
            "detected_level=info facility=user severity=info",
        );
    }
}

#[test]
fn second_syslog_write_has_only_rejected_messages() {
    let now_ms = NOW / 1_000_000;
    let mut decoder = syslog::SyslogDecoder::for_rejected(now_ms - 3_600_000..=now_ms + 600_000);
    let messages = [
        "<14>1 2025-12-31T23:30:00Z web app - - - recent",
        "<14>1 1970-01-01T00:00:09Z web app - - - clock not set",
        "<14>1 2036-01-01T00:00:00Z web app - - - future",
        "<14>no timestamp",
    ];
    let (records, _) =
        run_decoder(|out| messages.iter().try_for_each(|message| decoder.decode(message, CONTEXT, out)))
            .unwrap();
    let metadata = "detected_level=info facility=user original_timestamp=1970-01-01T00:00:09Z severity=info";
    assert_eq!(
        records,
        [record_tuple("app_name=app hostname=web service_name=app", NOW, "clock not set", metadata)]
    );
}

#[test]
fn untagged_syslog_text_is_kept_intact() {
    let metadata = "detected_level=info facility=user severity=info";
    for text in [
        r#"{"door":"open"}"#,
        r#"{"door": "open"}"#,
        r#"["a"]: list"#,
        "CEF:0|Acme|Gate|1|7|door opened|3|",
        "https://shop.example/cart is slow",
        "result=denied: bad key",
        "12:30:01: started",
        "4711: *Mar  1 00:02:11.042: %LINK-3-UPDOWN: Interface Gi0/2, changed state to up",
    ] {
        for (header, host) in
            [("", "10.0.0.1"), ("Jan  1 01:00:00 ", "10.0.0.1"), ("Jan  1 01:00:00 web ", "web")]
        {
            let stream = format!("hostname={host} service_name=unknown_service");
            check_syslog(&format!("<14>{header}{text}"), &stream, NOW, text, metadata);
        }
    }
    let text = "2025-12-31 23:59:00 started";
    check_syslog(
        &format!("<14>{text}"),
        "hostname=10.0.0.1 service_name=unknown_service",
        NOW,
        text,
        metadata,
    );
}

#[test]
fn syslog_tags_and_hostnames_may_contain_colons() {
    let metadata = "detected_level=info facility=user proc_id=9 severity=info";
    let long_image = format!("registry.example:5000/shop@sha256:{}", "0a".repeat(32));
    for app in ["acme/shop:2.1", long_image.as_str(), "123456789012", "(sd-pam)"] {
        for (header, host) in [("", "10.0.0.1"), ("web ", "web"), ("fd00::7 ", "fd00::7")] {
            let stream = format!("app_name={app} hostname={host} service_name={app}");
            check_syslog(
                &format!("<14>Jan  1 01:00:00 {header}{app}[9]: a: b"),
                &stream,
                NOW,
                "a: b",
                metadata,
            );
        }
    }
}

proptest! {
    #[test]
    fn every_syslog_message_is_a_record(message in "(<[0-9]{1,3}>)?(1 )?[-\\[\\]\"=\\\\ :A-Za-z0-9.é]{0,60}") {
        let (records, rejected) = run_decoder(|out| syslog::SyslogDecoder::default().decode(&message, CONTEXT, out)).unwrap();
        prop_assert_eq!((records.len(), rejected.records), (1, 0));
    }
}

#[test]
fn repeated_structured_data_parameters_keep_every_value() {
    let metadata = "a_b=2 a_b_dup1=1 detected_level=info facility=user severity=notice";
    check_syslog(
        r#"<13>1 - web - - - [a b="1" b="2"] m"#,
        "hostname=web service_name=unknown_service",
        NOW,
        "m",
        metadata,
    );
}
