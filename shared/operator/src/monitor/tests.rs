//! Translates monitors without an API server.

use tricord_discovery::ObjectIdentity;
use tricord_relabel::{LabelSet, RelabelRule, relabel};

use super::*;
use crate::config::Config;
use crate::watches::Watches;

/// Translates a ServiceMonitor. Only the namespace `trusted` may read a file, which is `/etc/token`.
fn translate_in(namespace: &str, spec: &str) -> Result<Vec<String>> {
    let config = Config {
        file_namespaces: vec!["trusted".to_owned()],
        files: vec!["/etc/token".to_owned()],
        ..Config::default()
    };
    let metadata =
        ObjectIdentity { namespace: namespace.to_owned(), name: "web".to_owned(), creation_timestamp: None };
    let object = KubernetesObject { metadata, spec: spec.to_owned(), data: String::new() };

    let mut watches = Watches::start(&config, &[]);
    translate(
        ObjectKind::ServiceMonitor,
        &object,
        &mut ReferenceResolver::new(&config, namespace, &mut watches),
    )
}

fn with_endpoint(endpoint: &str) -> String {
    format!("{{selector: {{}}, endpoints: [{{{endpoint}}}]}}")
}

#[test]
fn selectors_distinguish_values_and_missing_labels() {
    // The results are for a service with the value a, with the value ab, and without the label.
    for (requirement, expected) in [
        ("operator: In, values: [a, b]", [true, false, false]),
        ("operator: NotIn, values: [a, b]", [false, true, true]),
        ("operator: Exists", [true, true, false]),
        ("operator: DoesNotExist", [false, false, true]),
    ] {
        let spec = format!(
            "{{selector: {{matchExpressions: [{{key: x.io/y, {requirement}}}]}}, endpoints: [{{}}]}}"
        );
        let job: Value = serde_json::from_str(&translate_in("shop", &spec).unwrap()[0]).unwrap();
        let rules: Vec<RelabelRule> = tricord_yaml::from_str(&job["relabel_configs"].to_string()).unwrap();

        let is_kept = [Some("a"), Some("ab"), None].map(|value| {
            let mut labels = LabelSet::new();
            if let Some(value) = value {
                labels.insert("__meta_kubernetes_service_label_x_io_y".to_owned(), value.to_owned());
                labels.insert("__meta_kubernetes_service_labelpresent_x_io_y".to_owned(), "true".to_owned());
            }
            relabel(&rules, &mut labels)
        });
        assert_eq!(is_kept, expected, "{requirement}");
    }
}

#[test]
fn files_need_both_an_allowed_namespace_and_an_allowed_path() {
    for field in [
        "bearerTokenFile: PATH",
        "tlsConfig: {caFile: PATH}",
        "tlsConfig: {certFile: PATH}",
        "tlsConfig: {keyFile: PATH}",
        "oauth2: {tlsConfig: {keyFile: PATH}}",
    ] {
        for (namespace, path, is_allowed) in [
            ("trusted", "/etc/token", true),
            ("shop", "/etc/token", false),
            ("trusted", "/etc/token2", false),
            ("trusted", "/etc/token/../other", false),
            ("trusted", "token", false),
        ] {
            let result = translate_in(namespace, &with_endpoint(&field.replace("PATH", path)));
            assert_eq!(result.is_ok(), is_allowed, "{field} {namespace} {path}: {result:?}");
        }
    }
}

#[test]
fn rejections_name_the_problem() {
    let many = |item: &str, count: usize| format!("[{}]", format!("{item},").repeat(count));
    for (spec, expected) in [
        (with_endpoint("proxyFromEnvironment: true"), "operator.file_namespaces"),
        (with_endpoint("oauth2: {proxyFromEnvironment: true}"), "operator.file_namespaces"),
        (with_endpoint("basicAuth: {password: {name: a, key: b}}"), "operator.secret_namespaces"),
        (with_endpoint("tlsConfig: {ca: {configMap: {name: a, key: b}}}"), "operator.secret_namespaces"),
        (with_endpoint("bearerTokenSecret: {namespace: other}"), "unknown field `namespace`"),
        (with_endpoint("portNumber: 80"), "a ServiceMonitor has no field portNumber"),
        (with_endpoint(&format!("relabelings: [{{sourceLabels: {}}}]", many("a", 33))), "33 sourceLabels"),
        (format!("{{selector: {{}}, endpoints: {}}}", many("{}", 41)), "41 endpoints"),
        ("{endpoints: [{}]}".to_owned(), "selector is required"),
        (
            "{selector: {matchExpressions: [{key: a, operator: In}]}, endpoints: [{}]}".to_owned(),
            "with values",
        ),
        ("{scrapeClass: a}".to_owned(), "scrapeClass is not supported"),
    ] {
        let result = translate_in("shop", &spec);
        assert!(
            matches!(&result, Err(TranslationError::Invalid(reason)) if reason.contains(expected)),
            "{result:?}"
        );
    }
}

#[test]
fn bucket_factors_are_kubernetes_quantities() {
    assert_eq!(["1.1", "1100m"].map(parse_bucket_factor), [Ok(Some(1.1)), Ok(Some(1.1))]);
    assert!(parse_bucket_factor("NaN").is_err());
}
