//! Tests of which inputs follow each other in a series, and which collide.

use tricord_model::Origin;

use self::PointKind::{Cumulative, Delta, Gauge};
use super::*;

#[derive(Clone, Copy, PartialEq)]
enum PointKind {
    Cumulative,
    Delta,
    Gauge,
}

/// Sends points such as `a15` or `a15@10`: an origin, a time and a start time in seconds. `!` marks a collision.
/// Each letter is a resource, but `N` and `V` are `a` with another metric name and another scope version.
#[track_caller]
fn check(kind: PointKind, points: &str) {
    let mut origins = SeriesOrigins::default();
    let to_ms = |seconds: &str| (seconds.parse::<f64>().unwrap() * 1000.0).round() as i64;

    for text in points.split(' ') {
        let origin = match text.as_bytes()[0] {
            b'N' => Origin { resource: b'a'.into(), names: 1, ..Origin::NONE },
            b'V' => Origin { resource: b'a'.into(), details: 1, ..Origin::NONE },
            letter => Origin { resource: letter.into(), ..Origin::NONE },
        };
        let times = text[1..].trim_end_matches('!');
        let (time, start) = times.split_once('@').unwrap_or((times, "0"));
        let point = match kind {
            Gauge => OriginRange::new(Origin { start_ms: to_ms(start), ..origin }, to_ms(time), 0, false),
            _ => OriginRange::new(origin, to_ms(time), to_ms(start), kind == Delta),
        };

        let is_admitted = origins.try_continue(70, &point) || origins.admit(70, &point).is_ok();
        assert_eq!(is_admitted, !text.ends_with('!'), "{text}");
    }
}

#[test]
fn origins_can_follow_each_other() {
    check(Cumulative, "a0 a15 b30 b45 a15 c60");
    check(Cumulative, "b30 b45 a0 a15 b60");
    check(Cumulative, "a75 a0 a15 b90");
    check(Cumulative, "a10@1 b10.5@10.25 b25@10.25");
    check(Cumulative, "a15@1 a30@1 b45@1");
    check(Cumulative, "a60@1 a120@1 V125@2");
    check(Cumulative, "a60@1 N180@100");
    check(Cumulative, "a10 b20 c30 d40 e50 f60 g70 h80 i90 j100");
    check(Cumulative, "a0 N20000");
    check(Delta, "a20@10 b30@20 c90@80");
}

#[test]
fn origin_returns_after_a_rollback() {
    check(Cumulative, "a0 a15 b30 b45 a60 a75");
    check(Cumulative, "a10@1 b30@20 a50@40 a60@40");
    check(Cumulative, "a60@1 b120@1 a180@1 b240@1");
}

#[test]
fn concurrent_origins_collide() {
    check(Cumulative, "a0 b0! a15 b15! a30");
    check(Cumulative, "a1 V1.002! N0.998!");
    check(Cumulative, "a0 b7! a15 b22! a30 a45 b40!");
    check(Cumulative, "b7 a0!");
    check(Cumulative, "a0 a60 b90!");
    check(Cumulative, "a0 b300 a600!");
    check(Cumulative, "b300 a600 a0!");
    check(Cumulative, "a100@1 b400@50!");
    check(Cumulative, "a1@1 b7@7!");
    check(Cumulative, "a0 N600!");
    check(Delta, "a20@10 b27@17!");
    check(Delta, "a20@10 a30@20 b15@5!");
    check(Delta, "a20@10 N90@80!");
    check(Delta, "a20@10 a30@20 b300@290 a600@590!");
}

#[test]
fn successor_follows_if_its_start_shows_a_restart() {
    for kind in [Cumulative, Gauge] {
        check(kind, "a60@1 a120@1 a123@121 a120@1 a183@121");
        check(kind, "a60@1 a120@1 b123@121");
        check(kind, "a60@1 a120@1 N123@121");
        check(kind, "a60@1 a120@1 N123@123 N183@123");
    }
}

#[test]
fn concurrent_senders_of_one_origin_collide() {
    for kind in [Cumulative, Gauge] {
        // Forked workers.
        check(kind, "a60@1 a60.003@1.002! a59.998@1.001! a60@1.004! a120@1");
        check(kind, "a60@1 a120@1 a180@1 a120.003@1.002!");
        // Replicas.
        check(kind, "a60@1 a90@31! a62@3!");
        // A new worker looks like a restart, and a close start like jitter, until the old sender returns.
        check(kind, "a60@1 a120@100 a120.002@1! a180@100");
        check(kind, "a60@1 a120.002@100 a120@1! a180@100");
        check(kind, "a60@1 a80@1.4 a120@1! a140@1.4");
    }
    check(Delta, "a60@1 a60.003@1.002 a62@3 a120@60");
}

#[test]
fn varying_start_of_one_sender_does_not_collide() {
    for kind in [Cumulative, Gauge] {
        check(kind, "a60@10 a75@12 a90@8.3 a105@10 a120@10 a135@11 a165@10 a75@12 a180@10.001 a195@10");
        check(kind, "a60@10 a75@11.5 a90@10 a105@11.5");
        check(kind, "a20@10 a30@20 a40@29.99 a70@60 a80@70 a30@20 a60@50 a90@80");
        check(kind, "a20@20 a20.1@20.1 a30@30 a40@40 a20.1@20.1");
    }
}

#[test]
fn stable_start_can_move_unless_its_sender_returns() {
    for kind in [Cumulative, Gauge] {
        // A restarted Collector computes the start from an uptime again.
        check(kind, "a60@1 a120@1 a125@1.4 a185@1.4");
        // The successor starts before its predecessor's last point, which may also arrive late.
        check(kind, "a60@1 a120@1 a140@112 a200@112");
        check(kind, "a60@1 a120@1 a160@100 a130@1 a220@100");
        // A second replica or worker.
        check(kind, "a60@1 a120@1 a150@91 a180@1! a210@91");
        check(kind, "a60@1 a120@1 a125@1.002 a180@1! a185@1.002");
        check(kind, "a60@1 a120@1 a150@1.002 a180@1! a210@1.002");
    }
}

#[test]
fn start_after_the_point_is_ignored() {
    check(Cumulative, "a60@1 a120@1 a180@9223372036 a240@1");
}

#[test]
fn changing_starts_separate_only_different_origins() {
    check(Gauge, "a20@10 a20.1@10.1! a30@20 a30.1@20.1! a40@30 a40.1@30.1 a50@40 a50.1@40.1");
    check(Gauge, "a20@10 a30@20 a40@30 a50@40 a60@50 b25@15! b67@57!");
    check(Gauge, "a20@10 N90@80!");
    check(Gauge, "a20@10 b90@80 a160@150!");
}
