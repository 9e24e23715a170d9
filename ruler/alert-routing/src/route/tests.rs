//! Tests of the route tree.

use super::*;
use crate::labels::test_labels;

const TREE: &str = r#"
receiver: root
group_by: [alertname, zone]
group_wait: 0s
routes:
  - {matchers: [audit=yes], receiver: audit, continue: true, group_by: []}
  - match: {team: shop}
    receiver: shop
    group_by: ['...']
    repeat_interval: 1h
    mute_time_intervals: [night]
    routes:
      - {matchers: [severity=critical], group_interval: 1m}
      - {matchers: [severity=info], receiver: log, group_by: [team]}
  - match: {zone: b}
    match_re: {team: 'shop|\w+-db'}
    matchers: ['zone!~a, zone=~b, zone!=a', 'alertname != "\""']
    receiver: other
"#;

fn build(text: &str) -> Result<RouteTree, RouteError> {
    RouteTree::new(&tricord_yaml::from_str(text).unwrap(), &|_| Ok(())).map_err(|mut errors| errors.remove(0))
}

/// Checks the receiver and the group key of each route that matches.
#[track_caller]
fn check(labels: &str, expected: &[&str]) {
    let (tree, labels) = (build(TREE).unwrap(), test_labels(labels));
    let describe = |route: &Arc<RouteOptions>| {
        format!("{} {}", route.receiver, route.group_key(&route.group_labels(&labels)))
    };
    assert_eq!(tree.matching(&labels).into_iter().map(describe).collect::<Vec<_>>(), expected);
}

#[test]
fn route_without_a_matching_child_takes_the_alert() {
    check("alertname=Down job=a", &[r#"root {}:{alertname="Down"}"#]);
    check("team=shop job=a", &[r#"shop {}/{team="shop"}:{job="a", team="shop"}"#]);
}

#[test]
fn first_matching_child_wins_unless_it_continues() {
    check("team=shop zone=b severity=info", &[r#"log {}/{team="shop"}/{severity="info"}:{team="shop"}"#]);
    check("audit=yes zone=b", &[r#"audit {}/{audit="yes"}:{}"#]);
    check(
        "audit=yes team=shop",
        &[r#"audit {}/{audit="yes"}:{}"#, r#"shop {}/{team="shop"}:{audit="yes", team="shop"}"#],
    );
}

#[test]
fn key_has_sorted_matchers_and_anchored_match_re() {
    let key = r#"{}/{alertname!="\"",team=~"^(?:shop|\\w+-db)$",zone!="a",zone!~"a",zone="b",zone=~"b"}"#;
    check("team=user-db zone=b", &[&format!(r#"other {key}:{{zone="b"}}"#)]);
}

#[test]
fn children_inherit_everything_but_time_intervals() {
    let (tree, labels) = (build(TREE).unwrap(), test_labels("team=shop severity=critical"));
    let route = tree.matching(&labels)[0];
    assert_eq!((route.receiver.as_str(), route.group_labels(&labels)), ("shop", labels));
    assert_eq!(
        (route.group_wait_ms, route.group_interval_ms, route.repeat_interval_ms),
        (0, 60_000, 3_600_000)
    );
    assert!(route.mute_time_intervals.is_empty());
}

#[test]
fn timers_have_alertmanagers_defaults() {
    let root = build("receiver: a").unwrap().options;
    assert_eq!(
        (root.group_wait_ms, root.group_interval_ms, root.repeat_interval_ms),
        (30_000, 300_000, 14_400_000)
    );
}

#[test]
fn rejects_invalid_root_routes() {
    for (root, expected) in [
        ("group_wait: 1s", "must have a receiver"),
        ("{receiver: a, matchers: [a=b]}", "must not have matchers"),
        ("{receiver: a, active_time_intervals: [day]}", "must not have time intervals"),
        ("{receiver: a, continue: true}", "must not have `continue`"),
    ] {
        let error = build(root).unwrap_err();
        assert!(error.message.contains(expected) && error.path.is_empty(), "{error:?}");
    }
}

#[test]
fn errors_have_the_path_of_the_route() {
    for (child, expected) in [
        ("~", "the route is empty"),
        ("{group_by: [a, a]}", "duplicate label \"a\""),
        ("{group_by: [a, '...']}", "cannot combine"),
        ("{group_interval: 0s}", "group_interval must be greater than 0"),
        ("{repeat_interval: 0}", "repeat_interval must be greater than 0"),
        ("{group_wait: 300y}", "exceeds the limit"),
        ("{match_re: {a: ~}}", "missing regular expression"),
        ("{match_re: {a: '['}}", "error parsing regexp"),
    ] {
        let error = build(&format!("{{receiver: a, routes: [{{}}, {{routes: [{child}]}}]}}")).unwrap_err();
        assert!(error.message.contains(expected) && error.path == [1, 0], "{error:?}");
    }
}
