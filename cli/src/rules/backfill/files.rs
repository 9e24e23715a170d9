//! Reads rule files and selects the recording rules to backfill.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use tricord_config_file::read_rule_file;
use tricord_rules::{ReadOptions, RuleFile, RuleGroup};

use crate::stderr;

/// A group with at least one selected rule.
#[derive(Debug)]
pub(super) struct SelectedGroup {
    /// The file path as given on the command line.
    pub(super) path: String,
    /// The group without its alerting rules.
    pub(super) group: RuleGroup,
    /// The indexes of the selected rules. The other recording rules stay in the group, because existing
    /// series may belong to them.
    pub(super) rules: Vec<usize>,
}

/// Returns a predicate that matches names against any of `patterns`. Without patterns, it matches every name.
pub(super) fn name_filter(flag: &str, patterns: &[String]) -> Result<impl Fn(&str) -> bool + use<>> {
    let pattern = if patterns.is_empty() {
        None
    } else {
        Some(tricord_model::compile_search(&patterns.join("|")).with_context(|| flag.to_owned())?)
    };
    Ok(move |name: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name)))
}

/// Reads the files and returns the selected groups, and the number of matching alerting rules that were
/// skipped.
pub(super) fn select_groups(
    files: &[PathBuf],
    group_filter: impl Fn(&str) -> bool,
    rule_filter: impl Fn(&str) -> bool,
) -> Result<(Vec<SelectedGroup>, u64)> {
    let (mut selected, mut skipped_alerts) = (Vec::new(), 0);
    for file in files {
        let path = file.display().to_string();
        let parsed = RuleFile::parse(&read_rule_file(file)?, ReadOptions::default());
        let parsed = parsed.map_err(|errors| {
            let errors = errors.iter().map(|error| format!("{path}:{error}"));
            anyhow::Error::msg(errors.collect::<Vec<_>>().join("\n"))
        })?;
        for mut group in parsed.groups.into_iter().filter(|group| group_filter(&group.name)) {
            for rule in group.scheduled_rules.iter().filter(|rule| rule_filter(&rule.name)) {
                let advice = match rule.rollup() {
                    Some(_) => "set the field backfill of the roll-up instead",
                    None => "SQL rules cannot be backfilled",
                };
                stderr::print(&format!("skipping {}: {advice}\n", rule.id()));
            }
            let is_selected = |rule: &&tricord_rules::Rule| rule_filter(&rule.name);
            skipped_alerts +=
                group.rules.iter().filter(is_selected).filter(|rule| rule.alerting().is_some()).count()
                    as u64;
            group.rules.retain(|rule| rule.alerting().is_none());
            let rules: Vec<usize> = (0..group.rules.len())
                .filter(|index| group.rules.get(*index).is_some_and(|rule| rule_filter(&rule.name)))
                .collect();
            if !rules.is_empty() {
                selected.push(SelectedGroup { path: path.clone(), group, rules });
            }
        }
    }
    if selected.is_empty() {
        bail!("the files contain no matching recording rule; alerting rules cannot be backfilled");
    }
    Ok((selected, skipped_alerts))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_and_counts_alerting_rules() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.yaml");
        let text = "groups:\n- name: g\n  rules:\n  - {alert: A, expr: up}\n  - {record: b, expr: up}\n  \
                    - {record: c, expr: '{} | rate()'}\n  - {record: d, expr: b}\n- name: h\n  rules:\n  - {alert: E, expr: b}\n";
        std::fs::write(&file, text).unwrap();
        let select = |rules: &[&str]| {
            let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
            select_groups(std::slice::from_ref(&file), |_| true, name_filter("--rule", &rules).unwrap())
        };
        let (selected, skipped_alerts) = select(&[]).unwrap();
        assert_eq!(selected.iter().map(|selected| selected.rules.clone()).collect::<Vec<_>>(), [[0, 1, 2]]);
        assert_eq!(skipped_alerts, 2);
        let (selected, skipped_alerts) = select(&["^d$"]).unwrap();
        assert!(selected[0].rules == [2] && selected[0].group.rules.len() == 3 && skipped_alerts == 0);
        assert!(select(&["A"]).unwrap_err().to_string().contains("alerting rules"));
    }
}
