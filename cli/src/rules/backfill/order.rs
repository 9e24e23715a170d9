//! Orders rules for a backfill. Each batch of rules is backfilled over the entire time range before the next,
//! so a rule's dependencies must come first.

use std::collections::BTreeSet;

use tricord_rules::{RuleDependencies, RuleGroup};

/// Rules of one group that are backfilled together.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RuleBatch {
    /// The index of the group.
    pub(super) group: usize,
    /// The indexes of the rules within the group.
    pub(super) rules: Vec<usize>,
    /// Whether the rules are part of a dependency cycle and therefore read rules that are backfilled later.
    pub(super) in_cycle: bool,
}

/// Orders the selected rules by their dependencies. If possible, groups stay intact and in the given order.
/// Mutually dependent groups are split, starting with the rules that do not depend on another pending group.
pub(super) fn order_batches(groups: &[(&RuleGroup, &[usize])]) -> Vec<RuleBatch> {
    let locations: Vec<(usize, usize)> = groups
        .iter()
        .enumerate()
        .flat_map(|(group, (_, rules))| rules.iter().map(move |rule| (group, *rule)))
        .collect();
    let dependencies = rule_dependencies(groups, &locations);
    let mut pending: BTreeSet<usize> = (0..locations.len()).collect();
    let mut batches = Vec::new();
    while !pending.is_empty() {
        let pending_in_group = |group: usize| {
            let is_in_group =
                |index: &usize| locations.get(*index).is_some_and(|(rule_group, _)| *rule_group == group);
            pending.iter().copied().filter(is_in_group).collect::<BTreeSet<usize>>()
        };
        let (mut next, mut cyclic_fallback) = (None, None);
        for group in 0..groups.len() {
            let rules = pending_in_group(group);
            let ready = ready_rules(&rules, &pending, &dependencies);
            if !ready.is_empty() && ready.len() == rules.len() {
                next = Some((group, ready, false));
                break;
            }
            if next.is_none() && !ready.is_empty() {
                next = Some((group, ready, false));
            }
            if cyclic_fallback.is_none() && !rules.is_empty() {
                cyclic_fallback = Some((group, rules, true));
            }
        }
        let Some((group, rules, in_cycle)) = next.or(cyclic_fallback) else { break };
        pending.retain(|index| !rules.contains(index));
        let rules = rules.iter().filter_map(|index| locations.get(*index).map(|(_, rule)| *rule)).collect();
        batches.push(RuleBatch { group, rules, in_cycle });
    }
    batches
}

/// Returns the subset of `rules` that does not depend, directly or indirectly, on pending rules of other
/// groups.
fn ready_rules(
    rules: &BTreeSet<usize>,
    pending: &BTreeSet<usize>,
    dependencies: &[Vec<usize>],
) -> BTreeSet<usize> {
    let mut ready = rules.clone();
    loop {
        let is_blocked = |index: &usize| {
            dependencies
                .get(*index)
                .into_iter()
                .flatten()
                .any(|dependency| pending.contains(dependency) && !ready.contains(dependency))
        };
        let blocked: Vec<usize> = ready.iter().copied().filter(is_blocked).collect();
        if blocked.is_empty() {
            return ready;
        }
        ready.retain(|index| !blocked.contains(index));
    }
}

/// Returns the dependencies of each selected rule. Rules of one group that record the same metric also count
/// as dependencies: a series can move from one of them to another, so they must stay in one batch.
fn rule_dependencies(groups: &[(&RuleGroup, &[usize])], locations: &[(usize, usize)]) -> Vec<Vec<usize>> {
    let Some((first, _)) = groups.first() else { return Vec::new() };
    // Analyze all rules as if they were in one group.
    let mut combined = (*first).clone();
    let rule = |(group, rule): &(usize, usize)| groups.get(*group)?.0.rules.get(*rule).cloned();
    combined.rules = locations.iter().filter_map(rule).collect();
    let dependencies = RuleDependencies::from_group(&combined);
    let output_key = |index: usize| Some((locations.get(index)?.0, &combined.rules.get(index)?.name));
    let dependencies_of = |index: usize| {
        let same_output = (0..locations.len()).filter(|other| output_key(*other) == output_key(index));
        dependencies.inputs_of(index).chain(same_output).collect()
    };
    (0..locations.len()).map(dependencies_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Orders groups of `(name, expression)` rules and compares the result with `(group, rules, in_cycle)`
    /// batches.
    #[track_caller]
    fn check(groups: &[&[(&str, &str)]], expected: &[(usize, &[usize], bool)]) {
        let group = |rules: &&[(&str, &str)]| {
            let rule = |(name, expr): &(&str, &str)| format!("- {{record: {name}, expr: '{expr}'}}\n");
            let rules: String = rules.iter().map(rule).collect();
            RuleGroup::parse(&format!("name: g\nrules:\n{rules}")).unwrap()
        };
        let groups: Vec<RuleGroup> = groups.iter().map(group).collect();
        let indexes: Vec<Vec<usize>> = groups.iter().map(|group| (0..group.rules.len()).collect()).collect();
        let actual = order_batches(
            &groups.iter().zip(&indexes).map(|(group, indexes)| (group, &indexes[..])).collect::<Vec<_>>(),
        );
        let batch = |(group, rules, in_cycle): &(usize, &[usize], bool)| RuleBatch {
            group: *group,
            rules: rules.to_vec(),
            in_cycle: *in_cycle,
        };
        assert_eq!(actual, expected.iter().map(batch).collect::<Vec<_>>());
    }

    #[test]
    fn orders_groups_after_their_dependencies() {
        check(&[&[("a", "up")], &[("b", "up")]], &[(0, &[0], false), (1, &[0], false)]);
        check(
            &[&[("a", "up"), ("c", "b + d")], &[("b", "d")], &[("d", "up")]],
            &[(2, &[0], false), (1, &[0], false), (0, &[0, 1], false)],
        );
        check(&[], &[]);
    }

    #[test]
    fn interleaves_mutually_dependent_groups() {
        // `outside` depends on `band` in the other group, which depends on `level`.
        check(
            &[&[("level", "up"), ("outside", "level > band")], &[("band", "level * 2")]],
            &[(0, &[0], false), (1, &[0], false), (0, &[1], false)],
        );
        // Both rules for `a` are written together.
        check(
            &[&[("a", "up"), ("a", "b"), ("c", "up")], &[("b", "c")]],
            &[(0, &[2], false), (1, &[0], false), (0, &[0, 1], false)],
        );
        // Rules in a dependency cycle have no valid order.
        check(
            &[&[("a", "b"), ("d", "up")], &[("b", "a")], &[("c", "up")]],
            &[(2, &[0], false), (0, &[1], false), (0, &[0], true), (1, &[0], false)],
        );
    }

    #[test]
    fn unselected_rules_do_not_create_cycles() {
        let parse_group = |rules: &str| RuleGroup::parse(&format!("name: g\nrules: [{rules}]")).unwrap();
        let (a, b) =
            (parse_group("{record: a, expr: up}, {record: c, expr: b}"), parse_group("{record: b, expr: c}"));
        let actual = order_batches(&[(&a, &[0]), (&b, &[0])]);
        assert!(actual.len() == 2 && actual.iter().all(|batch| !batch.in_cycle), "{actual:?}");
    }
}
