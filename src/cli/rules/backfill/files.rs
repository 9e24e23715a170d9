//! Reads rule files and selects the recording rules to backfill.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use tricord_rules::{ReadOptions, RuleFile, RuleGroup};

use crate::config::file::read_rule_file;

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
pub(super) fn is_named(flag: &str, patterns: &[String]) -> Result<impl Fn(&str) -> bool + use<>> {
    let pattern = match patterns.is_empty() {
        true => None,
        false => Some(tricord_model::compile_search(&patterns.join("|")).with_context(|| flag.to_owned())?),
    };
    Ok(move |name: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name)))
}

/// Reads the files and returns the selected groups, and the number of matching alerting rules that were
/// skipped.
pub(super) fn choose(
    files: &[PathBuf],
    is_group: impl Fn(&str) -> bool,
    is_rule: impl Fn(&str) -> bool,
) -> Result<(Vec<SelectedGroup>, u64)> {
    let (mut chosen, mut alerting) = (Vec::new(), 0);
    for file in files {
        let path = file.display().to_string();
        let read = RuleFile::read(&read_rule_file(file)?, ReadOptions::default());
        let read = read.map_err(|errors| {
            let errors = errors.iter().map(|error| format!("{path}:{error}"));
            anyhow::Error::msg(errors.collect::<Vec<_>>().join("\n"))
        })?;
        for mut group in read.groups.into_iter().filter(|group| is_group(&group.name)) {
            let is_wanted = |rule: &&tricord_rules::Rule| is_rule(&rule.name);
            alerting +=
                group.rules.iter().filter(is_wanted).filter(|rule| rule.alerting().is_some()).count() as u64;
            group.rules.retain(|rule| rule.alerting().is_none());
            let rules: Vec<usize> = (0..group.rules.len())
                .filter(|at| group.rules.get(*at).is_some_and(|rule| is_rule(&rule.name)))
                .collect();
            if !rules.is_empty() {
                chosen.push(SelectedGroup { path: path.clone(), group, rules });
            }
        }
    }
    if chosen.is_empty() {
        bail!("the files have no recording rule that is asked for; alerting rules have no past to write");
    }
    Ok((chosen, alerting))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerting_rules_are_left_out_and_counted() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.yaml");
        let text = "groups:\n- name: g\n  rules:\n  - {alert: A, expr: up}\n  - {record: b, expr: up}\n  \
                    - {record: c, expr: '{} | rate()'}\n  - {record: d, expr: b}\n- name: h\n  rules:\n  - {alert: E, expr: b}\n";
        std::fs::write(&file, text).unwrap();
        let choose = |rules: &[&str]| {
            let rules: Vec<String> = rules.iter().map(|rule| (*rule).to_owned()).collect();
            choose(std::slice::from_ref(&file), |_| true, is_named("--rule", &rules).unwrap())
        };
        let (chosen, alerting) = choose(&[]).unwrap();
        assert_eq!(chosen.iter().map(|chosen| chosen.rules.clone()).collect::<Vec<_>>(), [[0, 1, 2]]);
        assert_eq!(alerting, 2);
        let (chosen, alerting) = choose(&["^d$"]).unwrap();
        assert!(chosen[0].rules == [2] && chosen[0].group.rules.len() == 3 && alerting == 0);
        assert!(choose(&["A"]).unwrap_err().to_string().contains("alerting rules"));
    }
}
