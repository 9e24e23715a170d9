//! Imports and exports tenant limits in the format of Mimir's overrides file, to ease migration from Mimir.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_yaml_ng::Value;
use tricord_metadata_client::{Cluster, convert};
use tricord_model::LimitOverrides;
use tricord_wire::proto::metadata as pb;

use crate::cli::TimeoutArguments;
use crate::cli::{stderr, table};
use crate::config::file;

/// Pairs of a Mimir limit name and the equivalent Tricord name.
const NAMES: [(&str, &str); 6] = [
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
    patience: TimeoutArguments,
}

/// Prints tenant limits as a Mimir overrides file
#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    #[command(flatten)]
    patience: TimeoutArguments,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Overrides {
    #[serde(default)]
    overrides: BTreeMap<String, BTreeMap<String, Value>>,
}

/// Converts a tenant's Mimir limits. Also returns the names of the limits that Tricord does not support.
fn read(of: &BTreeMap<String, Value>) -> Result<(LimitOverrides, Vec<String>)> {
    let (mut known, mut unknown) = (serde_json::Map::new(), Vec::new());
    for (name, value) in of {
        let Some((_, own)) = NAMES.iter().find(|(theirs, _)| theirs == name) else {
            unknown.push(name.clone());
            continue;
        };
        let number = value.as_f64().filter(|number| *number >= 0.0);
        let Some(number) = number else { bail!("{name}: {value:?} is no number from 0 on") };
        // Mimir allows fractional rates.
        known.insert((*own).to_owned(), (number.ceil() as u64).into());
    }
    Ok((serde_json::from_value(known.into())?, unknown))
}

fn write(of: &LimitOverrides) -> BTreeMap<String, Value> {
    let values = of.values();
    let own = LimitOverrides::NAMES.iter().zip(values);
    let named = |(name, value): (&&str, Option<u64>)| {
        let (theirs, _) = NAMES.iter().find(|(_, own)| own == name)?;
        Some(((*theirs).to_owned(), value?.into()))
    };
    own.filter_map(named).collect()
}

/// Sets the limits from an overrides file. Limits that the file does not mention are unchanged.
pub(super) async fn import(cluster: &Cluster, arguments: &ImportArguments) -> Result<()> {
    let shown = arguments.file.display();
    let text = file::read_text(&arguments.file).with_context(|| format!("cannot read {shown}"))?;
    let Overrides { overrides } =
        tricord_yaml::from_str(&text).with_context(|| format!("{shown} has no overrides of tenants"))?;
    let mut all = Vec::new();
    for (tenant, of) in &overrides {
        all.push((tenant, read(of).with_context(|| format!("{shown}: tenant {tenant}"))?));
    }
    let mut set = 0;
    for (tenant, (limits, unknown)) in all {
        if !unknown.is_empty() {
            stderr::print(&format!(
                "tenant {tenant}: left out, as there is no such limit here: {}\n",
                unknown.join(", ")
            ));
        }
        if limits.is_empty() {
            continue;
        }
        let limits = Some(convert::limits_to_proto(&limits));
        let request = pb::SetLimitsRequest { tenant: tenant.clone(), limits, clear: false };
        cluster
            .set_limits(request, arguments.patience.timeout)
            .await
            .with_context(|| format!("tenant {tenant}"))?;
        set += 1;
    }
    table::print(&format!("{} have limits from {shown}\n", table::many(set, "tenant")))
}

/// Prints the limits that have a Mimir equivalent.
pub(super) async fn export(cluster: &Cluster, arguments: &ExportArguments) -> Result<()> {
    let limits = cluster.status(arguments.patience.timeout).await?.map.unwrap_or_default().limits;
    let of = |of: pb::TenantLimits| {
        let limits = convert::limits_from_proto(&of.limits.unwrap_or_default());
        (of.tenant, write(&limits))
    };
    let overrides = limits.into_iter().map(of).filter(|(_, limits)| !limits.is_empty()).collect();
    table::print(&serde_yaml_ng::to_string(&Overrides { overrides })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_the_same_both_ways() {
        let text = "overrides:\n  shop:\n    ingestion_rate: 1500.5\n    max_global_series_per_user: 7\n    ruler_max_rules_per_rule_group: 3\n";
        let file: Overrides = tricord_yaml::from_str(text).unwrap();
        let (limits, unknown) = read(&file.overrides["shop"]).unwrap();
        let expected = LimitOverrides { rate: Some(1501), max_series: Some(7), ..LimitOverrides::default() };
        assert_eq!(
            (&limits, unknown.as_slice()),
            (&expected, &["ruler_max_rules_per_rule_group".to_owned()][..])
        );
        assert_eq!(read(&write(&limits)).unwrap(), (limits, vec![]));
        let wrong = BTreeMap::from([("ingestion_rate".to_owned(), Value::from("many"))]);
        assert!(read(&wrong).unwrap_err().to_string().contains("ingestion_rate"));
    }
}
