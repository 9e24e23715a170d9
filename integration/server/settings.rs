//! Tests that released settings and flags keep working, and that the configuration reference is up to date.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use super::startup::run_tricord;

/// Every setting with a value other than its default, as `tricord config` prints it.
const ALL_SETTINGS: &str = include_str!("settings.yaml");

/// Command lines with released flags, including the settings that `tricord cluster` commands accept.
const RELEASED_COMMANDS: [&str; 20] = [
    "--version",
    "all --parent-pid=1",
    "ingester --parent-pid=1",
    "querier --parent-pid=1",
    "proxy --parent-pid=1",
    "metadata --parent-pid=1",
    "local-cluster --metadata=1 --data-nodes=1 --ingesters=1 --proxies=1 --base-port=20000 --data-dir=x --replicas=1 \
     --min-insync=1 --shards=1 --ready-timeout=5s --no-restart --add-node --parent-pid=1",
    "query up --config=x --url=a:1 --time=1 --start=1 --end=1 --step=1 --tenant=a --json --allow-partial --explain",
    "check x --json",
    "cluster init --config=x --metadata=a:1 --replicas=1 --min-insync=1 --shards=1 --if-absent --timeout=5s --json",
    "cluster status --config=x --metadata=a:1 --timeout=5s --json",
    "cluster backup --config=x --metadata=a:1 --rpc-listen=a:1 --into=x --data-nodes=a:1,b:1 --partial \
     --max-bytes-per-s=131072 --part-bytes=65536 --timeout=5s",
    "cluster restore --config=x --metadata=a:1 --rpc-listen=a:1 --from=x --partial --max-bytes-per-s=131072 --wait=5s \
     --timeout=5s",
    "cluster recover --config=x --metadata=a:1 --data-nodes=a:1,b:1 --confirm=x --timeout=5s",
    "cluster limits shop --config=x --metadata=a:1 --rpc-listen=a:1 --rate=1 --burst=1 --max-labels=1 \
     --max-label-name-bytes=1 --max-label-value-bytes=1 --clear --timeout=5s --json",
    "cluster gone 1 --config=x --metadata=a:1 --timeout=5s",
    "cluster join a:1 --config=x --metadata=a:1 --timeout=5s",
    "cluster remove 1 --config=x --metadata=a:1 --timeout=5s",
    "cluster replace 1 a:1 --config=x --metadata=a:1 --timeout=5s",
    "cluster drain 1 --config=x --metadata=a:1 --undo --no-wait --wait=5s --allow-fewer-copies --timeout=5s",
];

fn print_config(args: &[String], variables: &[(String, String)]) -> String {
    let output = run_tricord(&[&["config".to_owned()][..], args].concat(), variables);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !error.contains("has no effect"), "{error}");
    String::from_utf8(output.stdout).expect("settings are valid UTF-8")
}

/// Maps the dotted path of each setting in a file to its value in flag or environment variable syntax.
fn flatten_settings(yaml: &str) -> BTreeMap<String, String> {
    fn walk(prefix: &str, value: &Value, settings: &mut BTreeMap<String, String>) {
        let is_section = !["retention_classes", "ingester.limits.tenants"].contains(&prefix);
        let text = |value: &Value| match value {
            Value::String(text) => text.clone(),
            value => tricord_yaml::to_string(value).unwrap().trim().to_owned(),
        };
        let text = match value {
            Value::Object(fields) if is_section => {
                for (name, value) in fields {
                    let path = if prefix.is_empty() { name.to_owned() } else { format!("{prefix}.{name}") };
                    walk(&path, value, settings);
                }
                return;
            }
            Value::Array(values) if !values.iter().any(Value::is_object) => {
                values.iter().map(text).collect::<Vec<_>>().join(",")
            }
            value => text(value),
        };
        settings.insert(prefix.to_owned(), text);
    }
    let mut settings = BTreeMap::new();
    walk("", &tricord_yaml::from_str(yaml).unwrap(), &mut settings);
    settings
}

/// Checks that `yaml` gives the same settings as a file, as flags and as variables, and returns them as printed.
fn print_from_all_sources(yaml: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), yaml).unwrap();
    let printed = print_config(&[format!("--config={}", file.path().display())], &[]);

    let settings = flatten_settings(yaml);
    let flags: Vec<String> =
        settings.iter().map(|(path, text)| format!("--{}={text}", path.replace(['.', '_'], "-"))).collect();
    assert_eq!(print_config(&flags, &[]), printed);

    let variable = |path: &str| format!("TRICORD_{}", path.replace('.', "_").to_uppercase());
    let variables: Vec<(String, String)> =
        settings.iter().map(|(path, text)| (variable(path), text.clone())).collect();
    assert_eq!(print_config(&[], &variables), printed);
    printed
}

#[test]
fn every_setting_works_as_key_flag_and_variable() {
    assert_eq!(print_from_all_sources(ALL_SETTINGS), ALL_SETTINGS);

    // Every value must differ from its default, or the check above would not detect an ignored setting.
    let defaults = flatten_settings(&print_config(&[], &[]));
    for (path, text) in flatten_settings(ALL_SETTINGS) {
        assert_ne!(defaults.get(&path), Some(&text), "{path}");
    }
}

#[test]
fn other_notations_are_normalized() {
    let yaml = "{retention: 2w, memory_limit: 1.5GiB, proxy: {hedge_after: 0}, \
                ingester: {max_body_bytes: 1048576, limits: {tenants: {shop: {rate: 50000}}}}}";

    let printed = print_from_all_sources(yaml);
    for line in [
        "retention: 14d",
        "memory_limit: 1536MiB",
        "hedge_after: 0s",
        "max_body_bytes: 1MiB",
        "rate: 50000.0",
    ] {
        assert!(printed.contains(line), "no {line:?} in\n{printed}");
    }
}

#[test]
fn last_of_repeated_flags_applies() {
    let flags = ["--querier-lease=1s", "--querier-lease=1200ms"].map(str::to_owned);
    assert!(print_config(&flags, &[]).contains("lease: 1200ms"));
}

#[test]
fn duration_variable_with_a_unit_in_its_name_is_rejected() {
    let variables = [("TRICORD_QUERIER_LEASE_MS".to_owned(), "1200".to_owned())];
    let output = run_tricord(&["config".to_owned()], &variables);

    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("set TRICORD_QUERIER_LEASE to"), "{error}");
}

#[test]
fn passwords_in_urls_are_not_printed() {
    let flags =
        ["--alertmanager=http://a:9093,http://ops:hunter2@b:9093", "--external-url=https://ops:hunter2@c"];
    let printed = print_config(&flags.map(str::to_owned), &[]);
    assert!(printed.contains("http://ops:xxxxx@b:9093") && !printed.contains("hunter2"), "{printed}");

    let variables = [("TRICORD_URL".to_owned(), "http://ops:hunter2@c".to_owned())];
    let help = run_tricord(&["query", "--help"].map(str::to_owned), &variables);
    let help = String::from_utf8_lossy(&help.stdout);
    assert!(help.contains("TRICORD_URL") && !help.contains("hunter2"), "{help}");

    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tricord.yaml");
    std::fs::write(&file, "alertmanager: http://ops:hunter2@b:9093").unwrap();
    let output = run_tricord(&["config".to_owned(), format!("--config={}", file.display())], &[]);
    assert!(!String::from_utf8_lossy(&output.stderr).contains("hunter2"), "{output:?}");
}

#[test]
fn released_command_flags_are_accepted() {
    for line in RELEASED_COMMANDS {
        let args: Vec<String> = line.split_whitespace().chain(["--help"]).map(str::to_owned).collect();
        let output = run_tricord(&args, &[]);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Run with `UPDATE_DOCS=1` to regenerate the page.
#[test]
fn configuration_page_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/configuration.md");
    let page = print_config(&["--page".to_owned()], &[]);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &page).expect("the page is written");
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(written == page, "{} is out of date; run this test with UPDATE_DOCS=1", path.display());
}
