//! Tests of the steps that need no engine.

use tricord_engine::catalog::{CatalogEntry, ResourceIdentity, format_selector, resolve_labels};
use tricord_model::{Labels, Signal, compile_search};

use super::calls::CallGraph;
use super::groups::{batch_equal_selections, build_groups, find_services, select_groups};
use super::id_search::IdSearch;
use super::origin::complete_from_catalog;
use super::parse_hex_id;
use super::scope::{ALL_STREAMS, EnvironmentScope, choose_environment};
use crate::period::Period;
use crate::resource::ServiceId;

const PERIOD: Period = Period { start_ms: 0, end_ms: 1_000 };

fn stream(environment: &str, service: &str, extra: &[(&str, &str)]) -> CatalogEntry {
    let pairs = [("deployment_environment_name", environment), ("service_name", service)];
    let labels = Labels::from_pairs(pairs.into_iter().chain(extra.iter().copied()));
    let resource = resolve_labels(Signal::Logs, &labels);
    CatalogEntry { resource, signal: Signal::Logs, labels, first_seen_ms: 0, last_seen_ms: 1 }
}

#[test]
fn data_without_an_environment_is_related_only_if_it_is_unambiguous() {
    let entries = [
        stream("production", "cart", &[]),
        stream("staging", "cart", &[]),
        stream("", "cart", &[]),
        stream("", "database", &[]),
    ];
    let scope = EnvironmentScope::new(&entries, "production".to_owned());
    assert_eq!(entries.each_ref().map(|entry| scope.contains(&entry.resource)), [true, false, false, true]);

    let resources = [entries[0].resource.clone()];
    let (services, _) = find_services(&scope, &resources);
    let mut calls = CallGraph::default();
    calls.add(&scope, &services[0], &ServiceId::from(&entries[3].resource), 1.0);
    calls.add(&scope, &ServiceId::from(&entries[1].resource), &services[0], 1.0);
    let (groups, _) = build_groups(&resources, &services, &calls);
    let selections = select_groups(&scope, &groups, Signal::Logs);
    let selectors: Vec<String> = selections.iter().map(|one| format_selector(&one.alternatives[0])).collect();
    let own = r#"{service_name="cart", deployment_environment_name="production"}"#;
    assert_eq!(selectors, [own, r#"{service_name="database"}"#]);
}

#[test]
fn groups_with_the_same_data_share_a_batch() {
    let entries = [
        stream("", "cart", &[("service_instance_id", "a"), ("host_name", "x")]),
        stream("", "mail", &[("service_instance_id", "b"), ("host_name", "x")]),
    ];
    let scope = EnvironmentScope::new(&entries, String::new());
    let resources = [entries[0].resource.clone()];
    let (services, _) = find_services(&scope, &resources);
    let (groups, _) = build_groups(&resources, &services, &CallGraph::default());

    let batches = batch_equal_selections(select_groups(&scope, &groups, Signal::Logs));
    let targets: Vec<Vec<&str>> =
        batches.iter().map(|batch| batch.iter().map(|one| one.group.target.as_str()).collect()).collect();
    assert_eq!(targets, [vec!["a", "cart"], vec!["x"]]);
}

#[test]
fn several_environments_need_a_choice() {
    let entries = [stream("production", "cart", &[]), stream("staging", "cart", &[])];
    let mut resources: Vec<ResourceIdentity> = entries.iter().map(|entry| entry.resource.clone()).collect();
    let error = choose_environment(&entries, &mut resources, "").unwrap_err().to_string();
    assert!(error.contains(r#"["production", "staging"]"#), "{error}");
    assert_eq!(choose_environment(&entries, &mut resources, "staging").unwrap(), "staging");
    assert_eq!(resources, [entries[1].resource.clone()]);
}

#[test]
fn revision_comes_from_the_same_process_or_version() {
    let build = |pod, version, revision| {
        let labels =
            [("k8s_pod_name", pod), ("service_version", version), ("vcs_ref_head_revision", revision)];
        stream("", "cart", &labels)
    };
    let entries = [build("old", "1", "aaa"), build("new", "2", "bbb")];
    for (pod, version, expected) in [("old", "", "aaa"), ("", "2", "bbb"), ("", "", ""), ("old", "3", "")] {
        let mut resource = build(pod, version, "").resource;
        complete_from_catalog(&mut resource, &entries);
        assert_eq!(resource.revision, expected, "{pod} {version}");
    }
}

#[test]
fn id_queries_parse_for_any_name_and_value() {
    for name in ["order.id", "offset", "1st id", "a\"} | b\\"] {
        for value in ["42", "a\"} | \\.*\n\u{1}é"] {
            let search = IdSearch::from_field(name, value, PERIOD).unwrap();
            for filter in &search.log_filters {
                tricord_logql::parse(&format!("{ALL_STREAMS} {filter}")).unwrap();
            }
            for condition in &search.span_conditions {
                tricord_traceql::parse(&format!("{{ {condition} }}")).unwrap();
            }
        }
    }
}

#[test]
fn id_in_a_line_needs_its_name_and_its_whole_value() {
    let search = IdSearch::from_field("order.id", "42", PERIOD).unwrap();
    let quoted = search.log_filters[1].split_once("|~ ").unwrap().1.rsplit_once(" | ").unwrap().0;
    let pattern = compile_search(&serde_json::from_str::<String>(quoted).unwrap()).unwrap();
    for (line, expected) in [
        ("paid order_id=42 total=7", true),
        (r#"{"orderId": "42"}"#, true),
        (r#"{"order":{"id":42}}"#, true),
        ("order_id=421", false),
        ("reorder_id=42", false),
        ("order_id=7 total=42", false),
    ] {
        assert_eq!(pattern.is_match(line), expected, "{line}");
    }
}

#[test]
fn hex_ids_are_padded_and_validated() {
    assert_eq!(parse_hex_id::<2>("1F"), Some([0, 0x1f]));
    for invalid in ["", "0", "12345", "xy", "é"] {
        assert_eq!(parse_hex_id::<2>(invalid), None, "{invalid}");
    }
}
