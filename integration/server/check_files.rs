//! Tests that `tricord check` recognizes each kind of configuration file.

use anyhow::{Result, ensure};

use crate::faults::run_tricord;

#[tokio::test]
async fn recognizes_and_validates_each_kind_of_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("file.yaml");

    for (text, expected) in [
        ("service: shop\nobjective: 99.9", "SLO, no errors"),
        ("service: shop\nobjective: 120", "invalid SLO"),
        ("users: {reader: {tenants: [shop], rights: [read]}}", "access file, no errors"),
        ("users: {reader: [", "access configuration"),
        ("span_attributes: {peer_service: [upstream]}", "entity definitions, no errors"),
        ("basic_auth_users: {}", "web configuration, no errors"),
        ("members: 1", "federation configuration"),
        ("rules: [{name: all, keep: 0.5}]", "trace rules, no errors"),
        ("rules: []", "log rules, no errors"),
        ("rules: {inspection_interval: 1m}\nrule_files: []", "settings, no errors"),
        ("retention: 7d\nretension: 1d", "unknown setting"),
        ("overrides: {shop: {ingestion_rate: 5}}", "tenant overrides, no errors"),
        ("{selector: {}, config: {body: 'receivers: {}'}}", "agent policy, no errors"),
        (r#"{"title": "Shop", "panels": []}"#, "dashboard, no errors"),
        ("- {action: labeldrop, regex: pod}", "relabel set"),
        ("kind: PrometheusRule\nspec: {}\n---\nkind: PrometheusRule\nspec: {}", "rules check"),
        ("rule_files: []", "0 jobs"),
    ] {
        std::fs::write(&path, text)?;
        let result = run_tricord(&["check", &path.to_string_lossy()]).await;

        let output = result.unwrap_or_else(|error| format!("{error:#}"));
        ensure!(output.contains(expected), "{text}: {output}");
    }
    Ok(())
}
