//! Orders rules for a backfill. Each batch of rules is backfilled over the entire time range before the next,
//! so a rule's dependencies must come first.

use std::collections::BTreeSet;

use tricord_rules::{Dependencies, RuleGroup};

/// Rules of one group that are backfilled together.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RuleBatch {
    /// The index of the group.
    pub(super) group: usize,
    /// The indexes of the rules within the group.
    pub(super) rules: Vec<usize>,
    /// Whether the rules are part of a dependency cycle and therefore read rules that are backfilled later.
    pub(super) in_circle: bool,
}

/// Orders the selected rules by their dependencies. If possible, groups stay intact and in the given order.
/// Mutually dependent groups are split, starting with the rules that do not depend on another pending group.
pub(super) fn order(groups: &[(&RuleGroup, &[usize])]) -> Vec<RuleBatch> {
    let places: Vec<(usize, usize)> = groups
        .iter()
        .enumerate()
        .flat_map(|(group, (_, rules))| rules.iter().map(move |rule| (group, *rule)))
        .collect();
    let reads = reads(groups, &places);
    let mut left: BTreeSet<usize> = (0..places.len()).collect();
    let mut parts = Vec::new();
    while !left.is_empty() {
        let of_group = |group: usize| {
            let is_own = |at: &usize| places.get(*at).is_some_and(|(of, _)| *of == group);
            left.iter().copied().filter(is_own).collect::<BTreeSet<usize>>()
        };
        let (mut next, mut first) = (None, None);
        for group in 0..groups.len() {
            let rules = of_group(group);
            let ready = ready(&rules, &left, &reads);
            if !ready.is_empty() && ready.len() == rules.len() {
                next = Some((group, ready, false));
                break;
            }
            if next.is_none() && !ready.is_empty() {
                next = Some((group, ready, false));
            }
            if first.is_none() && !rules.is_empty() {
                first = Some((group, rules, true));
            }
        }
        let Some((group, rules, in_circle)) = next.or(first) else { break };
        left.retain(|at| !rules.contains(at));
        let rules = rules.iter().filter_map(|at| places.get(*at).map(|(_, rule)| *rule)).collect();
        parts.push(RuleBatch { group, rules, in_circle });
    }
    parts
}

/// Returns the subset of `rules` that does not depend, directly or indirectly, on pending rules of other
/// groups.
fn ready(rules: &BTreeSet<usize>, left: &BTreeSet<usize>, reads: &[Vec<usize>]) -> BTreeSet<usize> {
    let mut ready = rules.clone();
    loop {
        let waits = |at: &usize| {
            reads.get(*at).into_iter().flatten().any(|read| left.contains(read) && !ready.contains(read))
        };
        let waiting: Vec<usize> = ready.iter().copied().filter(waits).collect();
        if waiting.is_empty() {
            return ready;
        }
        ready.retain(|at| !waiting.contains(at));
    }
}

/// Returns the dependencies of each selected rule. Rules of one group that record the same metric also count
/// as dependencies: a series can move from one of them to another, so they must stay in one batch.
fn reads(groups: &[(&RuleGroup, &[usize])], places: &[(usize, usize)]) -> Vec<Vec<usize>> {
    let Some((first, _)) = groups.first() else { return Vec::new() };
    // Analyze all rules as if they were in one group.
    let mut all = (*first).clone();
    let rule = |(group, rule): &(usize, usize)| groups.get(*group)?.0.rules.get(*rule).cloned();
    all.rules = places.iter().filter_map(rule).collect();
    let dependencies = Dependencies::of(&all);
    let place = |at: usize| Some((places.get(at)?.0, &all.rules.get(at)?.name));
    let with_alike = |at: usize| {
        let alike = (0..places.len()).filter(|other| place(*other) == place(at));
        dependencies.reads(at).chain(alike).collect()
    };
    (0..places.len()).map(with_alike).collect()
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
            RuleGroup::read(&format!("name: g\nrules:\n{rules}")).unwrap()
        };
        let groups: Vec<RuleGroup> = groups.iter().map(group).collect();
        let all: Vec<Vec<usize>> = groups.iter().map(|group| (0..group.rules.len()).collect()).collect();
        let found = order(&groups.iter().zip(&all).map(|(group, all)| (group, &all[..])).collect::<Vec<_>>());
        let part = |(group, rules, in_circle): &(usize, &[usize], bool)| RuleBatch {
            group: *group,
            rules: rules.to_vec(),
            in_circle: *in_circle,
        };
        assert_eq!(found, expected.iter().map(part).collect::<Vec<_>>());
    }

    #[test]
    fn groups_come_behind_those_that_they_read() {
        check(&[&[("a", "up")], &[("b", "up")]], &[(0, &[0], false), (1, &[0], false)]);
        check(
            &[&[("a", "up"), ("c", "b + d")], &[("b", "d")], &[("d", "up")]],
            &[(2, &[0], false), (1, &[0], false), (0, &[0, 1], false)],
        );
        check(&[], &[]);
    }

    #[test]
    fn groups_that_read_each_other_take_turns() {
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
    fn rules_that_are_not_evaluated_hold_up_nobody() {
        let read = |rules: &str| RuleGroup::read(&format!("name: g\nrules: [{rules}]")).unwrap();
        let (a, b) = (read("{record: a, expr: up}, {record: c, expr: b}"), read("{record: b, expr: c}"));
        let found = order(&[(&a, &[0]), (&b, &[0])]);
        assert!(found.len() == 2 && found.iter().all(|part| !part.in_circle), "{found:?}");
    }
}
