//! Imports and exports tenant limits in the format of Mimir's overrides file, to ease migration from Mimir.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tricord_cli::{stderr, table};
use tricord_metadata_client::{ClusterHandle, convert};
use tricord_model::LimitOverrides;
use tricord_wire::proto::metadata as pb;

use crate::cli::flags::ConnectionOptions;
use crate::config::file;

/// Pairs of a Mimir limit name and the equivalent Tricord name. The other limits keep their Tricord names.
const MIMIR_LIMIT_NAMES: [(&str, &str); 6] = [
    ("ingestion_rate", "rate"),
    ("ingestion_burst_size", "burst"),
    ("max_global_series_per_user", "max_series"),
    ("max_label_names_per_series", "max_labels"),
    ("max_label_name_length", "max_label_name_bytes"),
    ("max_label_value_length", "max_label_value_bytes"),
];

/// Imports tenant limits from a Mimir overrides file
#[derive(Debug, Args)]
pub(crate) struct ImportArguments {
    /// Overrides file in the format `overrides: {TENANT: {LIMIT: VALUE}}`
    file: PathBuf,
    #[command(flatten)]
    connection: ConnectionOptions,
}

/// Prints tenant limits as a Mimir overrides file
#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct OverridesFile {
    #[serde(default)]
    overrides: BTreeMap<String, BTreeMap<String, LimitValue>>,
}

/// The value of a limit. A JSON value cannot hold `.inf`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum LimitValue {
    Integer(u64),
    Float(f64),
    Other(Value),
}

/// Returns the key of a limit in an overrides file.
fn name_in_file(limit: &str) -> &str {
    let pair = MIMIR_LIMIT_NAMES.iter().find(|(_, tricord_name)| *tricord_name == limit);
    pair.map_or(limit, |(mimir_name, _)| *mimir_name)
}

/// Converts a tenant's Mimir limits. Also returns the names of the limits that Tricord does not support.
fn from_mimir_limits(mimir_limits: &BTreeMap<String, LimitValue>) -> Result<(LimitOverrides, Vec<String>)> {
    let (mut known, mut unknown) = (serde_json::Map::new(), Vec::new());
    for (name, value) in mimir_limits {
        let Some(tricord_name) =
            LimitOverrides::NAMES.iter().find(|limit| name_in_file(limit) == name.as_str())
        else {
            unknown.push(name.clone());
            continue;
        };
        let number = match value {
            LimitValue::Integer(number) => *number,
            // Mimir allows fractional rates.
            LimitValue::Float(number) if *number >= 0.0 => number.ceil() as u64,
            LimitValue::Float(number) => bail!("{name}: {number} is not a non-negative number"),
            LimitValue::Other(value) => bail!("{name}: {value} is not a non-negative number"),
        };
        known.insert((*tricord_name).to_owned(), number.into());
    }
    Ok((serde_json::from_value(known.into())?, unknown))
}

fn to_mimir_limits(limits: &LimitOverrides) -> BTreeMap<String, LimitValue> {
    let entries = LimitOverrides::NAMES.iter().zip(limits.values());
    entries
        .filter_map(|(name, value)| Some((name_in_file(name).to_owned(), LimitValue::Integer(value?))))
        .collect()
}

/// Sets the limits from an overrides file. Limits that the file does not mention are unchanged.
pub(super) async fn import(cluster: &ClusterHandle, arguments: &ImportArguments) -> Result<()> {
    let path = arguments.file.display();
    let text = file::read_text(&arguments.file).with_context(|| format!("cannot read {path}"))?;
    let OverridesFile { overrides } =
        tricord_yaml::from_str(&text).with_context(|| format!("{path} is not a valid overrides file"))?;
    let mut parsed = Vec::new();
    for (tenant, mimir_limits) in &overrides {
        parsed.push((
            tenant,
            from_mimir_limits(mimir_limits).with_context(|| format!("{path}: tenant {tenant}"))?,
        ));
    }
    let mut imported = 0;
    for (tenant, (limits, unknown)) in parsed {
        if !unknown.is_empty() {
            stderr::print(&format!("tenant {tenant}: skipping unsupported limits: {}\n", unknown.join(", ")));
        }
        if limits.is_empty() {
            continue;
        }
        let limits = Some(convert::limits_to_proto(&limits));
        let request = pb::SetLimitsRequest { tenant: tenant.clone(), limits, clear: false };
        cluster
            .set_limits(request, arguments.connection.timeout)
            .await
            .with_context(|| format!("tenant {tenant}"))?;
        imported += 1;
    }
    table::print(&format!("imported limits for {} from {path}\n", table::format_count(imported, "tenant")))
}

/// Prints the limits of all tenants.
pub(super) async fn export(cluster: &ClusterHandle, arguments: &ExportArguments) -> Result<()> {
    let limits = cluster.status(arguments.connection.timeout).await?.map.unwrap_or_default().limits;
    let convert_entry = |entry: pb::TenantLimits| {
        let limits = convert::limits_from_proto(&entry.limits.unwrap_or_default());
        (entry.tenant, to_mimir_limits(&limits))
    };
    let overrides = limits.into_iter().map(convert_entry).filter(|(_, limits)| !limits.is_empty()).collect();
    table::print(&tricord_yaml::to_string(&OverridesFile { overrides })?)
}

/// Validates an overrides file.
pub(crate) fn check_overrides(text: &str) -> Result<()> {
    let OverridesFile { overrides } = tricord_yaml::from_str(text)?;
    for (tenant, limits) in &overrides {
        from_mimir_limits(limits).with_context(|| format!("tenant {tenant}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_round_trip_through_mimir_format() {
        let text = "overrides:\n  shop:\n    ingestion_rate: 1500.5\n    max_global_series_per_user: 7\n    ruler_max_rules_per_rule_group: 3\n";
        let file: OverridesFile = tricord_yaml::from_str(text).unwrap();
        let (limits, unknown) = from_mimir_limits(&file.overrides["shop"]).unwrap();
        let expected = LimitOverrides { rate: Some(1501), max_series: Some(7), ..LimitOverrides::default() };
        assert_eq!(
            (&limits, unknown.as_slice()),
            (&expected, &["ruler_max_rules_per_rule_group".to_owned()][..])
        );
        assert_eq!(from_mimir_limits(&to_mimir_limits(&limits)).unwrap(), (limits, vec![]));

        let all = LimitOverrides::NAMES.iter().map(|name| ((*name).to_owned(), Value::from(7)));
        let all: LimitOverrides = serde_json::from_value(Value::Object(all.collect())).unwrap();
        assert_eq!(from_mimir_limits(&to_mimir_limits(&all)).unwrap(), (all, vec![]));

        let unlimited = tricord_yaml::from_str("ingestion_rate: .inf").unwrap();
        assert_eq!(from_mimir_limits(&unlimited).unwrap().0.rate, Some(u64::MAX));

        let invalid = BTreeMap::from([("ingestion_rate".to_owned(), LimitValue::Other("many".into()))]);
        assert!(from_mimir_limits(&invalid).unwrap_err().to_string().contains("ingestion_rate"));
    }
}
