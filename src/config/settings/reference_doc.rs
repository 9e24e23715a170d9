//! Generates `docs/reference/configuration.md`, the reference of all settings.

use std::fmt::Write as _;

use super::from_types::{SettingSpec, all, flag_name, variable_name};

const INTRODUCTION: &str = "\
# Configuration

This page lists all settings. Every setting has a default and can be set in three ways, in increasing order of precedence:

1. A key in the YAML file given by `--config FILE` or `TRICORD_CONFIG`.
2. An environment variable that starts with `TRICORD_`.
3. A flag, before or after the command. If a flag is repeated, the last value applies.

```yaml
# tricord.yaml: a data node of a cluster, started with `tricord querier --config tricord.yaml`
data_dir: /var/lib/tricord
rpc_listen: 10.0.1.1:7301
metadata: [10.0.0.1:7301, 10.0.0.2:7301, 10.0.0.3:7301]
zone: rack-1
retention: 90d
memory_limit: 16GiB
querier:
  snapshot_bytes_per_s: 128MiB
ingester:
  limits:
    tenants:
      shop: { rate: 50000 }
```

All processes of a cluster can share one file, because each role reads only its own settings. An unknown key is an error, and an
unknown environment variable logs a warning. `tricord config` accepts the same flags and prints the effective settings as YAML.
`tricord check FILE` validates a settings file or any other configuration file, or names the command that does.

- **Durations** are numbers with a unit (`ms`, `s`, `m`, `h`, `d`, `w` or `y`), such as `250ms`, `1h30m` or `30d`.
- **Sizes** are byte counts with an optional unit. `KiB`, `MiB`, `GiB` and `TiB` are powers of 1,024; `KB`, `MB`,
  `GB` and `TB` are powers of 1,000.
- **Lists** are comma-separated in flags and environment variables.
- **Booleans** are `true` or `false`. A flag without a value means `true`. A value requires `=`, as in `--own-telemetry=false`.
";

const INGESTER_INTRODUCTION: &str = "\
The `unnamed` limits apply to the tenants `default` and `tricord`. The `named` limits apply to all other tenants that are not listed in `tenants`. See
[Tenants and limits](../operate/tenants.md).

";

/// The key, title and introduction of each section.
const SECTIONS: [(&str, &str, &str); 7] = [
    ("", "All roles", ""),
    ("ingester", "Ingesters", INGESTER_INTRODUCTION),
    ("querier", "Data nodes", ""),
    ("proxy", "Query proxies", ""),
    ("rules", "Rules", "Query proxies evaluate [rules](../alert/rules.md).\n\n"),
    (
        "operator",
        "Prometheus Operator objects",
        "See [Prometheus Operator objects](../send/prometheus-operator.md).\n\n",
    ),
    ("metadata_service", "Metadata members", ""),
];

/// Returns the page as Markdown.
pub(crate) fn reference_doc() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (section, title, introduction) in SECTIONS {
        let _ = write!(
            page,
            "\n## {title}\n\n{introduction}| Key | Flag | Environment variable | Default | Description |\n|---|---|---|---|---|\n"
        );
        for setting in all().iter().filter(|setting| setting.section().unwrap_or_default() == section) {
            page.push_str(&table_row(setting));
        }
    }
    page
}

fn table_row(setting: &SettingSpec) -> String {
    let SettingSpec { path, description, .. } = setting;
    let default = match &setting.default_description {
        Some(text) => text.clone(),
        None => setting.default_text().map(|text| format!("`{text}`")).unwrap_or_default(),
    };
    let choices = match setting.undocumented_choices() {
        [] => String::new(),
        choices => format!(" (`{}`)", choices.join("`, `")),
    };
    format!(
        "| `{path}` | `--{}` | `{}` | {default} | {description}{choices} |\n",
        flag_name(path),
        variable_name(path)
    )
}
