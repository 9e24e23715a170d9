//! Generates `docs/configuration.md`, the reference of all settings.

use std::fmt::Write as _;

use super::from_types::{Setting, all, flag, variable};

const HEAD: &str = "\
# Configuration

Every setting has a default, and can be given in three ways. Each takes precedence over the ones before it:

1. a key of the YAML file that `--config FILE` or `TRICORD_CONFIG` names,
2. an environment variable, `TRICORD_…`,
3. a flag, before or after the command. Of the same flag given twice, the last one counts.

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

One file can serve all processes of a cluster: each role reads what it needs. An unknown key is an error, an unknown
variable a warning. `tricord config` takes the same flags and prints the settings in force, as a file.

- **Durations** are numbers with a unit, `ms`, `s`, `m`, `h`, `d`, `w` or `y`, as in `250ms`, `1h30m` and `30d`.
- **Sizes** are numbers of bytes with or without a unit: `KiB`, `MiB`, `GiB` and `TiB` are powers of 1,024, `KB`, `MB`,
  `GB` and `TB` powers of 1,000.
- **Lists** are separated by commas in flags and variables.
- **Switches** are `true` or `false`; the flag alone stands for `true`, and `--own-telemetry=false` needs the `=`.
";

const LIMITS: &str = "\
The limits `unnamed` hold for the tenants `default` and `tricord`, `named` for all others that `tenants` does not list; see
[Tenants and limits](tenants-and-limits.md).

";

/// The key, title and introduction of each section.
const SECTIONS: [(&str, &str, &str); 6] = [
    ("", "All roles", ""),
    ("ingester", "Ingesters", LIMITS),
    ("querier", "Data nodes", ""),
    ("proxy", "Query proxies", ""),
    ("rules", "Rules", "Query proxies evaluate [rules](rules.md).\n\n"),
    ("metadata_service", "Metadata members", ""),
];

/// Returns the page as Markdown.
pub(crate) fn reference_doc() -> String {
    let mut page = HEAD.to_owned();
    for (section, title, about) in SECTIONS {
        let _ = write!(
            page,
            "\n## {title}\n\n{about}| key | flag | variable | default | meaning |\n|---|---|---|---|---|\n"
        );
        for setting in all().iter().filter(|setting| setting.section().unwrap_or_default() == section) {
            page.push_str(&row(setting));
        }
    }
    page
}

fn row(setting: &Setting) -> String {
    let Setting { path, meaning, .. } = setting;
    let default = match &setting.default_in_words {
        Some(words) => words.clone(),
        None => setting.default_text().map(|text| format!("`{text}`")).unwrap_or_default(),
    };
    let choices = match setting.untold_choices() {
        [] => String::new(),
        choices => format!(" (`{}`)", choices.join("`, `")),
    };
    format!("| `{path}` | `--{}` | `{}` | {default} | {meaning}{choices} |\n", flag(path), variable(path))
}
