//! Tests of resolution, search and selectors on small catalogs.

use std::sync::Arc;

use proptest::prelude::*;
use tricord_fragment::catalog::CatalogRecord;
use tricord_model::{Labels, Matcher, Signal};

use super::donors::{DonorIndex, DonorSearch, list_needed_keys};
use super::joins::resolve_records;
use super::{
    CatalogEntry, ResourceIdentity, build_selectors, find_resources, format_selector, format_span_condition,
};

/// `shop/cart` runs in two environments, each in its own Kubernetes namespace. Each line has a signal, labels
/// and the expected service as `environment/namespace/name`.
const CATALOG: &str = "
traces service.name=cart service.namespace=shop deployment.environment.name=prod service.instance.id=a k8s.namespace.name=live k8s.pod.name=cart-1 service.version=2 -> prod/shop/cart
traces service.name=cart service.namespace=shop deployment.environment=test k8s.namespace.name=qa k8s.pod.name=cart-1 -> test/shop/cart
metrics __name__=target_info job=shop/cart instance=a deployment_environment_name=prod -> prod/shop/cart
metrics job=shop/cart instance=a -> prod/shop/cart
metrics job=shop/cart instance=unknown -> /shop/cart
metrics job=qa/cart -> test/shop/cart
metrics job=other/cart -> /other/cart
metrics job=kubelet instance=n1:10250 namespace=live pod=cart-1 container=app -> prod/shop/cart
metrics job=kubelet instance=n1:10250 namespace=qa pod=cart-1 container=app -> test/shop/cart
metrics job=kubelet instance=n1:10250 namespace=live pod=unknown-1 -> //
metrics __name__=kube_pod_info job=ksm namespace=live pod=cart-1 node=n1 -> prod/shop/cart
metrics job=cart-http service=cart-http instance=10.0.0.1:80 namespace=live pod=cart-1 -> prod/shop/cart
metrics __name__=traces_spanmetrics service=cart -> //cart
logs service_name=cart service_namespace=shop service_instance_id=a -> prod/shop/cart
logs service_name=app container=app namespace=qa pod=cart-1 -> test/shop/cart
logs service_name=live/cart job=live/cart -> prod/shop/cart
traces service.name=pay service.namespace=bank deployment.environment.name=prod -> prod/bank/pay
metrics __name__=traces_spanmetrics service=pay -> prod/bank/pay
metrics job=pay instance=10.0.0.2:80 -> prod/bank/pay
logs service_name=pay -> prod/bank/pay
metrics job=kubernetes-pods app=web namespace=a pod=web-1 -> /a/web
metrics job=kubernetes-pods app=web namespace=b pod=web-1 -> /b/web
metrics job=kubelet instance=n1:10250 namespace=b pod=web-1 -> /b/web
logs service_name=db k8s_container_name=main k8s_namespace_name=a k8s_pod_name=db-0 -> /a/db
logs service_name=db k8s_container_name=main k8s_namespace_name=b k8s_pod_name=db-0 -> /b/db
metrics job=db-metrics service=db-metrics namespace=b pod=db-0 -> /b/db
logs service_name=cart k8s_container_name=main k8s_namespace_name=qa k8s_pod_name=cart-1 -> test/shop/cart
traces service.name=mail -> //mail
traces service.name=mail deployment.environment.name=prod -> prod//mail
logs service_name=mail -> //mail
traces service.name=search k8s.namespace.name=a -> //search
metrics job=search namespace=a -> //search
metrics job=search namespace=b env=test -> test/b/search
profiles service_name=cart namespace=qa pod=cart-1 -> test/shop/cart
profiles service_name=pay version=7 -> prod/bank/pay
";

fn parse_labels(text: &str) -> Labels {
    Labels::from_pairs(text.split(' ').filter_map(|pair| pair.split_once('=')))
}

fn record(line: &str) -> CatalogRecord {
    let signal = match line.split(' ').next() {
        Some("metrics") => Signal::Metrics,
        Some("logs") => Signal::Logs,
        Some("profiles") => Signal::Profiles,
        _ => Signal::Traces,
    };
    CatalogRecord { signal, labels: parse_labels(line), first_seen_ms: 0, last_seen_ms: 0 }
}

fn resolve(lines: &str) -> Vec<CatalogEntry> {
    resolve_records(&lines.trim().lines().map(record).collect::<Vec<_>>())
}

fn format_service(resource: &ResourceIdentity) -> String {
    resource.service_key().join("/")
}

#[test]
fn image_tags_give_the_version_and_the_image() {
    for line in [
        "traces service.name=a container.image.name=cart container.image.tags=1.2",
        r#"metrics job=a container_image_name=cart container_image_tags=["latest","1.2"]"#,
        "logs app=a container_image_name=cart container_image_tag=1.2 version=7",
    ] {
        let entries = resolve(line);
        let resource = &entries[0].resource;
        assert_eq!((resource.version.as_str(), resource.image.as_str()), ("1.2", "cart:1.2"), "{line}");
    }
}

#[test]
fn derived_instance_is_the_same_process_as_its_spans() {
    let entries = resolve(
        "traces service.name=cart host.name=web
metrics __name__=target_info job=cart instance=web/41 host_name=web
metrics job=cart instance=web/41",
    );

    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.resource.instance.as_str())), ["web"; 3]);
}

#[test]
fn every_spelling_resolves_to_its_service() {
    for (line, entry) in CATALOG.trim().lines().zip(resolve(CATALOG)) {
        assert_eq!(format_service(&entry.resource), line.split_once(" -> ").unwrap().1, "{line}");
    }
}

#[test]
fn series_about_a_pod_get_the_details_of_its_process() {
    let entries = resolve(CATALOG);
    let resource = &entries.iter().find(|entry| entry.labels.get("job") == Some("kubelet")).unwrap().resource;
    assert_eq!([&resource.instance, &resource.version, &resource.node], ["a", "2", "n1"]);
}

#[test]
fn version_label_of_a_profile_is_the_version_of_its_service() {
    assert_eq!(resolve("profiles service_name=pay version=7")[0].resource.version, "7");
}

#[test]
fn containers_separate_the_services_of_one_pod() {
    let entries = resolve(
        "traces service.name=cart k8s.pod.name=p k8s.container.name=main
traces service.name=mesh k8s.pod.name=p k8s.container.name=proxy
metrics job=cadvisor pod=p container=proxy
metrics job=cadvisor pod=p
logs service_name=backup container=backup pod=p",
    );
    let services: Vec<&str> = entries.iter().map(|entry| entry.resource.service.as_str()).collect();
    assert_eq!(services, ["cart", "mesh", "mesh", "", "backup"]);
}

/// Resolves the first line of `current`. Each line of `ended` replaces the lines before it.
#[track_caller]
fn check_last_known(ended: &[&str], current: &str, expected: &str) {
    let current: Vec<CatalogRecord> = current.lines().map(record).collect();
    let at_time = |(time_ms, line): (i64, &&str)| CatalogRecord {
        first_seen_ms: time_ms,
        last_seen_ms: time_ms,
        ..record(line)
    };
    let ended: Vec<CatalogRecord> = (0..).zip(ended).map(at_time).collect();

    let periods = [Arc::new(DonorIndex::new(&ended, &current))];
    let (entries, resumed) = DonorSearch::new(current.clone(), Signal::Metrics, periods.to_vec()).finish();
    assert!(resumed.is_empty());
    assert_eq!(entries.len(), current.len());
    assert_eq!(format_service(&entries[0].resource), expected);
}

#[test]
fn records_keep_their_last_known_service() {
    let up = "metrics job=apps instance=a";
    let cart = "metrics __name__=target_info job=apps instance=a service_name=cart";
    let pay = "metrics __name__=target_info job=apps instance=a service_name=pay";
    check_last_known(&[cart], up, "//cart");
    check_last_known(&[cart, pay], up, "//pay");
    check_last_known(&[cart], &format!("{up}\n{pay}"), "//pay");
    check_last_known(&[cart], "metrics job=apps instance=a pod=new", "//apps");

    let pod = "metrics job=kubelet namespace=live pod=p";
    check_last_known(&["traces service.name=cart k8s.namespace.name=live k8s.pod.name=p"], pod, "//cart");
    check_last_known(&["traces service.name=cart k8s.namespace.name=qa k8s.pod.name=p"], pod, "//");
    check_last_known(&["logs app=web namespace=live pod=p"], pod, "/live/web");

    check_last_known(&["traces service.name=apps deployment.environment=prod"], up, "prod//apps");
}

#[test]
fn reused_address_does_not_get_the_service_of_its_previous_owner() {
    let previous =
        "metrics __name__=target_info job=apps instance=a pod=old service_name=cart service_namespace=shop";
    check_last_known(
        &[previous],
        "metrics job=apps instance=a pod=new\nmetrics job=cart instance=b",
        "//apps",
    );

    let current = [record("metrics job=apps instance=a")];
    let ended = [record("metrics __name__=target_info job=apps instance=a service_name=cart")];
    for (yesterday, expected) in [(current.as_slice(), "cart"), (&current[..0], "apps")] {
        let between = DonorIndex { active_keys: Some(list_needed_keys(yesterday)), ..DonorIndex::default() };
        let periods = [between, DonorIndex::new(&ended, &current)].map(Arc::new);
        let (entries, resumed) =
            DonorSearch::new(current.to_vec(), Signal::Metrics, periods.to_vec()).finish();
        assert_eq!(entries[0].resource.service, expected);
        assert_ne!(resumed.is_empty(), yesterday.is_empty());
    }
}

#[test]
fn earlier_periods_are_needed_only_while_data_without_a_donor_continues() {
    let up = [record("metrics job=apps instance=a")];
    let info = [record("metrics __name__=target_info job=apps instance=a service_name=cart")];
    let period = |donors: &[CatalogRecord], data: &[CatalogRecord]| {
        Arc::new(DonorIndex { active_keys: Some(list_needed_keys(data)), ..DonorIndex::new(donors, data) })
    };
    let unreadable = Arc::new(DonorIndex { is_incomplete: true, ..DonorIndex::default() });

    for (earlier, needs_more, service) in [
        (period(&[], &up), true, "apps"),
        (period(&info, &up), false, "cart"),
        (period(&[], &[]), false, "apps"),
        (unreadable, false, "apps"),
    ] {
        let search = DonorSearch::new(up.to_vec(), Signal::Metrics, vec![period(&[], &up)]);
        assert!(search.needs_earlier_period());

        let search = search.with_earlier_period(earlier);
        assert_eq!(search.needs_earlier_period(), needs_more);
        assert_eq!(search.finish().0[0].resource.service, service);
    }
}

#[test]
fn alert_labels_find_every_possible_service() {
    let entries = resolve(CATALOG);
    let check = |labels: &str, expected: &[&str]| {
        let found: Vec<String> =
            find_resources(&entries, &parse_labels(labels)).iter().map(format_service).collect();
        assert_eq!(found, expected, "{labels}");
    };
    check("job=shop/cart", &["prod/shop/cart", "test/shop/cart"]);
    check("job=shop/cart instance=a", &["prod/shop/cart"]);
    check("job=live/cart", &["prod/shop/cart"]);
    check("job=cart-http", &["prod/shop/cart"]);
    check("service=cart namespace=qa", &["test/shop/cart"]);
    check("service=cart env=prod service_namespace=shop", &["prod/shop/cart"]);
    check("job=kube-state-metrics namespace=live pod=cart-1", &["prod/shop/cart"]);
    check("job=kube-state-metrics namespace=qa deployment=cart", &["test/shop/cart"]);
    check("service.name=pay", &["prod/bank/pay"]);
    check("job=elsewhere/pay", &["/elsewhere/pay"]);
    check("severity=page", &[]);
}

fn selectors(signal: Signal, service: &str) -> Vec<Vec<Matcher>> {
    build_selectors(&resolve(CATALOG), signal, |entry| format_service(&entry.resource) == service)
}

#[test]
fn selectors_are_short() {
    assert_eq!(format_selector(&selectors(Signal::Logs, "prod/bank/pay")[0]), r#"{service_name="pay"}"#);
    assert_eq!(
        format_span_condition(&selectors(Signal::Traces, "//mail")),
        r#"resource.service.name = "mail" && !(resource.deployment.environment.name != "")"#
    );
    assert_eq!(format_span_condition(&selectors(Signal::Traces, "no/such/service")), "false");
}

#[test]
fn selectors_parse_for_values_with_special_characters() {
    let special = "a\"}|\\.*\u{1}é";
    let entries = resolve(&format!(
        "logs service_name={special}\nlogs service_name=b\ntraces service.name={special}\ntraces host.name=h"
    ));
    tricord_logql::parse(&format_selector(&build_selectors(&entries, Signal::Logs, |_| true)[0])).unwrap();
    let condition = format_span_condition(&build_selectors(&entries, Signal::Traces, |_| true));
    tricord_traceql::parse(&format!("{{ {condition} }}")).unwrap();
}

#[test]
fn large_catalogs_resolve_to_short_selectors() {
    let lines = (0..10_000).map(|pod| {
        let service = pod % 100;
        format!(
            "traces service.name=s{service} k8s.namespace.name=live k8s.pod.name=p{pod}\n\
             metrics job=kubelet namespace=live pod=p{pod}\n"
        )
    });
    let entries = resolve(&lines.collect::<Vec<_>>().concat());
    assert!(entries.chunks(2).all(|pair| pair[0].resource == pair[1].resource));
    assert_eq!(build_selectors(&entries, Signal::Metrics, |entry| entry.resource.service == "s7").len(), 1);
}

proptest! {
    #[test]
    fn selectors_are_exact_and_disjoint(choices in proptest::collection::vec(any::<bool>(), 64)) {
        let entries = resolve(CATALOG);
        let is_selected = |entry: &CatalogEntry| choices[entries.iter().position(|other| other == entry).unwrap()];
        for signal in Signal::ALL {
            let alternatives = build_selectors(&entries, signal, is_selected);
            prop_assert!(alternatives.iter().all(|matchers| matchers.iter().any(|matcher| !matcher.matches_empty())));
            for entry in entries.iter().filter(|entry| entry.signal == signal) {
                let is_match = |matcher: &Matcher| matcher.matches(entry.labels.get(&matcher.name).unwrap_or(""));
                let count = alternatives.iter().filter(|matchers| matchers.iter().all(is_match)).count();
                prop_assert_eq!(count, usize::from(is_selected(entry)), "{} in {:?}", entry.labels, alternatives);
            }
        }
    }
}
