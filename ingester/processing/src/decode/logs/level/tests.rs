//! Tests of level detection, with the output of common servers and logging libraries.

use super::*;

#[track_caller]
fn check(line: &str, expected: &str) {
    assert_eq!(detect_level(&[], line, false), expected, "{line}");
}

#[test]
fn level_key_takes_precedence_over_keyword() {
    check("the error is gone, level=info", "info");
    check("msg=\"level=error\" lvl=Dbg", "debug");
    check("level=\"WARNING\" x=1", "warn");
    check("level=odd but an error", "error");
    check("level=odd source=trace msg=\"an error\"", "unknown");
    check("level=notice msg=error", "info");
    check("level=odd", "unknown");
    check("=error a=1 SeverityText=info", "info");
    check("error toplevel=info", "error");
    check(r#"{"msg":"error","a":{"level":"debug"},"Level":"Information"}"#, "info");
    check(r#"{"a":{"b":{"level":"trc"}}}"#, "trace");
    check(r#"{"a":{"b":{"c":{"level":"trc"}}}}"#, "unknown");
    check(r#"{"all":[{"level":"trc"}],"n":1}"#, "unknown");
    check(r#"{"level":7,"log.level":"fatal"}"#, "fatal");
    check(r#"{"level":"#, "unknown");
    check(r#"{"a":{"level":"trc"},"msg":"cut o"#, "trace");
}

#[test]
fn matches_only_whole_words() {
    check("2026-01-02 [WARN] disk", "warn");
    check("cannot read: error.", "error");
    check("wrote error.log and info-desk", "unknown");
    check("terrors, informal", "unknown");
    check("größe error", "error");
    check("errorß", "unknown");
    check(r#"{"error":null,"msg":"fine"}"#, "unknown");
    check(r#"{"error":null,"msg":"a warning"}"#, "warn");
    check("", "unknown");
}

#[test]
fn color_codes_are_ignored() {
    check("12:00:01 \x1b[1;31mERROR\x1b[0m disk full", "error");
    check("\x1b[2m12:00:01\x1b[0m \x1b(B\x1b[32minfo\x1b[39m: recovered from an error", "info");
    check("error count reset \x1b[36mlevel\x1b[0m=debug", "debug");
    check("t\x1b[1merror\x1b[0m \x1b\x1b[3", "unknown");
    check(r#"{"level":"\u001b[33mwarn\u001b[39m","message":"an error"}"#, "warn");
    assert_eq!(level_from_fields(&[("level", "\x1b[33mwarn\x1b[39m")]), Some("warn"));
}

#[test]
fn fields_take_precedence_over_line() {
    assert_eq!(detect_level(&[("level", "notice")], "an error", false), "notice");
    assert_eq!(detect_level(&[("severity_number", "18"), ("severity_text", "Warning")], "", false), "warn");
    for (text, level) in [("ERROR2", "error"), ("FATAL4", "fatal"), ("WARN3", "warn")] {
        assert_eq!(detect_level(&[("severity_text", text)], "info", false), level);
    }
    assert_eq!(detect_level(&[("severity_number", "18")], "info", false), "error");
    assert_eq!(detect_level(&[("severity_number", "0")], "info", false), "info");
    assert_eq!(level_from_fields(&[("LVL", "x"), ("Level", "ERR")]), Some("error"));
    assert_eq!(level_from_fields(&[("levels", "x"), ("sev", "y")]), None);
}

#[test]
fn recognizes_the_lines_of_servers_and_libraries() {
    check("2026/01/02 10:00:00 [emerg] 1#1: bind() failed, see debug output", "fatal");
    check("2026/01/02 10:00:00 [crit] 7#7: open() failed", "error");
    check("2026/01/02 10:00:00 [notice] 1#1: reopening the error log", "info");
    check("[Fri Jan 02 10:00:00.1 2026] [core:alert] [pid 7] invalid command", "error");
    check("2026-01-02 10:00:00 UTC [7] LOG:  statement: SELECT error FROM jobs", "info");
    check("2026-01-02 10:00:00 UTC [7] PANIC:  could not write to file", "fatal");
    check("2026-01-02T10:00:00Z 0 [System] [MY-010931] [Server] ready", "info");
    check("1:M 02 Jan 2026 10:00:00.100 # Can't save in background", "warn");
    check("E0102 10:00:00.100000 1 main.go:31] the debug server has crashed", "error");
    check("2026.01.02 10:00:00.1 [ 7 ] {} <Information> Application: no error", "info");
    check("SEVERE: Servlet.service() threw", "error");
    check("fail: Shop.Cart[0]", "error");
    check("[10:00:00 WRN] retrying after an error", "warn");
    check("ERRO[0000] no such host", "error");
    check("[2026-01-02 10:00:00] production.ERROR: no info", "error");
    check("<4>low on memory", "warn");
    check("level=panic msg=x", "fatal");
    check(r#"{"@l":"Warning","@mt":"an error"}"#, "warn");
    check("sent an alert, fine, no panic; misc:error at log.info(x)", "unknown");
}

#[test]
fn numbers_are_read_by_the_format_of_their_sender() {
    check(r#"{"level":40,"time":1,"pid":7,"hostname":"h","msg":"an error"}"#, "warn");
    check(r#"{"levelno":40,"msg":"no info"}"#, "error");
    check(r#"{"level":3,"short_message":"m"}"#, "error");
    check(
        r#"{"source":"Error Reporting","channel":"System","event_id":1,"level":3,"levelText":"Warnung"}"#,
        "warn",
    );
    check(r#"{"t":{"$date":"2026"},"s":"W","c":"NETWORK","ctx":"main","msg":"an error"}"#, "warn");
    check(r#"{"level":50,"level_name":"INFO","time":1,"msg":"m"}"#, "info");
    check(r#"{"level":40,"message":"an error"}"#, "unknown");
    check(r#"msg="an error" level=3"#, "unknown");
    check("ERROR battery level=3", "error");
    check(r#"{"level":40,"time":"2026-01-02 10:00:00","msg":"m"}"#, "unknown");
    assert_eq!(detect_level(&[], "an error", true), "unknown");
    assert_eq!(detect_level(&[], r#"{"level":50,"time":1,"msg":"m"}"#, true), "error");
    assert_eq!(detect_level(&[("level", "3")], "an error", false), "unknown");
    assert_eq!(detect_level(&[("level", "3"), ("severity", "SEVERE")], "", false), "error");
    assert_eq!(detect_level(&[("severity_number", "17"), ("severity_text", "Fehler")], "", false), "error");
}

#[test]
fn traceback_is_an_error_unless_a_level_precedes_it() {
    check("Traceback (most recent call last):\n  File \"a.py\", line 3, in debug\nKeyError: 'a'", "error");
    check("java.lang.IllegalStateException: no info\n\tat shop.Cart.add(Cart.java:7)", "error");
    check("request failed\n    at add (/app/cart.js:7:3)", "error");
    check("goroutine 1 [running]:", "error");
    check("thread 'main' panicked at src/main.rs:2:5:", "error");
    check("panic: runtime error: index out of range", "fatal");
    check("WARN retrying\njava.io.IOException: closed", "warn");
    check("  at noon (or later)", "unknown");
    assert_eq!(detect_level(&[("exception_stacktrace", "x")], "no debug info", false), "error");
    check(r#"{"message":"no debug info","error":{"stack_trace":"x"}}"#, "error");
    check(r#"{"message":"done","stack_trace":null}"#, "unknown");
}
