//! Tests of the filters, pagination and rendering of rule listings.

use super::*;

fn group_view(name: &str) -> GroupView {
    let text = format!(
        "name: {name}\nrules:\n- {{record: a, expr: up, labels: {{team: x}}}}\n- {{alert: B, expr: up == 0, for: 5m}}\n"
    );
    let group = Arc::new(RuleGroup::parse(&text).unwrap());
    let key = GroupKey { tenant: Tenant::default(), namespace: "f".to_owned(), name: name.to_owned() };
    let local = LocalGroup { group, interval_ms: 30_000, query_offset_ms: 5000, status: None };
    GroupView { key, source: GroupSource::Local(local) }
}

fn request(parameters: &str) -> Result<Value, String> {
    let pairs = parameters.split('&').filter_map(|pair| pair.split_once('='));
    let pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    RulesFilter::from_params(&pairs)?.render(&["g1", "g2", "g3"].map(group_view))
}

/// Returns `group:rule+rule` for each group in a response.
fn names(response: &Value) -> Vec<String> {
    let groups = response["groups"].as_array().unwrap().iter();
    let names = |group: &Value| {
        let rules = group["rules"].as_array().unwrap().iter();
        let rules: Vec<_> = rules.map(|rule| rule["name"].as_str().unwrap()).collect();
        format!("{}:{}", group["name"].as_str().unwrap(), rules.join("+"))
    };
    groups.map(names).collect()
}

#[test]
fn parameters_filter_groups_and_rules() {
    assert_eq!(names(&request("").unwrap()), ["g1:a+B", "g2:a+B", "g3:a+B"]);
    assert_eq!(names(&request("type=alert&rule_group[]=g2").unwrap()), ["g2:B"]);
    assert_eq!(names(&request("rule_name=a&rule_group=g2&rule_group[]=g3").unwrap()), ["g2:a", "g3:a"]);
    assert_eq!(names(&request("file[]=other").unwrap()), Vec::<String>::new());
    let by_label = RulesFilter::from_params(&[("match[]".to_owned(), "{team=\"x\"}".to_owned())]).unwrap();
    assert_eq!(names(&by_label.render(&[group_view("g1")]).unwrap()), ["g1:a"]);
    for invalid in ["type=both", "match[]={", "group_limit=0", "group_next_token=x", "exclude_alerts=no"] {
        assert!(request(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn schedule_is_included_only_on_request() {
    let response = request("schedule=true").unwrap();
    let group = &response["groups"][0];
    let phase = group["phase"].as_f64().unwrap();
    assert!((0.0..30.0).contains(&phase) && group["queryOffset"] == 5, "{group}");
    assert!(request("").unwrap()["groups"][0]["phase"].is_null());
}

#[test]
fn language_is_included_only_on_request() {
    assert_eq!(request("language=true").unwrap()["groups"][0]["rules"][0]["language"], "promql");
    assert!(request("").unwrap()["groups"][0]["rules"][0]["language"].is_null());
}

#[test]
fn paginates_with_next_token() {
    let first = request("group_limit=2").unwrap();
    assert_eq!(names(&first), ["g1:a+B", "g2:a+B"]);
    let next_token = first["groupNextToken"].as_str().unwrap();
    let last = request(&format!("group_limit=2&group_next_token={next_token}")).unwrap();
    assert_eq!((names(&last), last.get("groupNextToken")), (vec!["g3:a+B".to_owned()], None));
    assert!(request("group_limit=2&group_next_token=x").is_err());
}

#[test]
fn unevaluated_rule_has_unknown_health() {
    let response = request("rule_group=g1").unwrap();
    let [recording, alerting] = [0, 1].map(|index| response["groups"][0]["rules"][index].clone());
    assert_eq!(recording["health"], "unknown");
    assert_eq!((&alerting["state"], &alerting["duration"]), (&json!("unknown"), &json!(300)));
    assert_eq!((&alerting["lastEvaluation"], &alerting["alerts"]), (&json!(GO_ZERO_TIME), &json!([])));
    assert_eq!(request("exclude_alerts=true").unwrap()["groups"][0]["rules"][1]["alerts"], Value::Null);
}

#[test]
fn warns_only_about_alerting_rules_without_a_result() {
    let peer_json = json!({ "rules": [{ "state": "inactive" }] });
    let evaluated = || GroupView { source: GroupSource::Peer(peer_json.clone()), ..group_view("g1") };
    assert_eq!(unknown_alerts_warning(&[evaluated()]), None);
    let warning = unknown_alerts_warning(&[evaluated(), group_view("g2")]).unwrap();
    assert!(warning.starts_with("alerts may be missing: 1 of"), "{warning}");
}
