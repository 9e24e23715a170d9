//! Downsampling rules: the setting, its validation, and the cutoff of each rule at a given time.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{INTERVALS_MS, format_interval, interval_end, interval_start};
use crate::{DeletionSpec, HumanDuration, Labels, Matcher, Tenant};

/// Every metric query carries its tenant's rules, so their number is limited.
const MAX_RULES: usize = 256;
/// Minimum age of downsampled data. Younger samples are mostly in memory, and clients may still send them.
const MIN_AGE: HumanDuration = HumanDuration::from_secs(3_600);
/// Data nodes accept no earlier sample. A delete without a start time starts before it.
const MIN_SAMPLE_TIME_MS: i64 = -(1 << 52);

/// Returns a tenant's retention period in milliseconds, or the longest period of any tenant for `None`.
pub(crate) type RetentionPeriodFn<'a> = &'a dyn Fn(Option<&Tenant>) -> i64;

/// Keeps only a few samples per interval of the matching series after they reach an age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DownsamplingRule {
    /// Tenant that the rule applies to. If unset, the rule applies to all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// PromQL series selector.
    pub selector: String,
    /// Age from which samples are downsampled.
    pub after: HumanDuration,
    /// Resolution of the downsampled data: 1m, 5m or 10m.
    pub interval: HumanDuration,
}

/// A downsampling rule at one point in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownsamplingCutoff {
    /// The rule applies to the series that satisfy all matchers.
    pub matchers: Arc<Vec<Matcher>>,
    /// The length of the intervals, one of [`INTERVALS_MS`].
    pub interval_ms: i64,
    /// Samples before this time are downsampled. It is a multiple of the interval.
    pub before_ms: i64,
}

impl DownsamplingCutoff {
    /// Returns whether the rule applies to a series.
    #[must_use]
    pub fn matches(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
    }

    /// Returns the part of a sample deletion that the rule applies to, widened to whole intervals. Returns
    /// `None` if the deletion does not start or end inside a downsampled interval.
    #[must_use]
    pub fn widen(&self, deletion: &DeletionSpec) -> Option<DeletionSpec> {
        let DeletionSpec { mut start_ms, mut end_ms, .. } = *deletion;
        if deletion.log_query.is_some() || deletion.pin_query.is_some() || start_ms > end_ms {
            return None;
        }
        let is_downsampled = |t_ms: i64| (MIN_SAMPLE_TIME_MS..self.before_ms).contains(&t_ms);
        if is_downsampled(start_ms) {
            start_ms = interval_start(start_ms, self.interval_ms);
        }
        if is_downsampled(end_ms) {
            end_ms = interval_end(end_ms, self.interval_ms);
        }
        let narrow = |selector: &Vec<Matcher>| [selector.as_slice(), self.matchers.as_slice()].concat();
        ((start_ms, end_ms) != (deletion.start_ms, deletion.end_ms)).then(|| DeletionSpec {
            selectors: deletion.selectors.iter().map(narrow).collect(),
            start_ms,
            end_ms,
            ..DeletionSpec::default()
        })
    }
}

/// The validated downsampling rules of all tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DownsamplingPolicy {
    rules: Vec<(DownsamplingRule, Arc<Vec<Matcher>>)>,
}

impl DownsamplingPolicy {
    /// Validates `rules` against the retention periods. `parse` converts a selector to its matchers.
    pub(crate) fn new<E: std::fmt::Display>(
        rules: &[DownsamplingRule],
        retention: RetentionPeriodFn<'_>,
        parse: impl Fn(&str) -> Result<Vec<Matcher>, E>,
    ) -> Result<Self, String> {
        if rules.len() > MAX_RULES {
            let count = rules.len();
            return Err(format!("downsampling has {count} rules, which exceeds the limit of {MAX_RULES}"));
        }
        let mut parsed = Vec::with_capacity(rules.len());
        for rule in rules {
            let describe = |reason: String| format!("downsampling rule {}: {reason}", rule.selector);
            validate_rule(rule, retention).map_err(describe)?;
            let matchers = parse(&rule.selector).map_err(|error| describe(error.to_string()))?;
            parsed.push((rule.clone(), Arc::new(matchers)));
        }
        Ok(Self { rules: parsed })
    }

    /// Returns whether no tenant has a rule.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns the rules of all tenants.
    pub fn rules(&self) -> impl Iterator<Item = &DownsamplingRule> {
        self.rules.iter().map(|(rule, _)| rule)
    }

    /// Returns the cutoffs of a tenant's rules at `now_ms`. Archives are never downsampled.
    #[must_use]
    pub fn cutoffs(&self, tenant: &Tenant, now_ms: i64) -> Vec<DownsamplingCutoff> {
        self.cutoffs_with(tenant, |rule| now_ms.saturating_sub(rule.after.as_millis().cast_signed()))
    }

    /// Like [`DownsamplingPolicy::cutoffs`], but `oldest_raw_ms` returns the time from which a rule keeps all
    /// samples.
    #[must_use]
    pub fn cutoffs_with(
        &self,
        tenant: &Tenant,
        oldest_raw_ms: impl Fn(&DownsamplingRule) -> i64,
    ) -> Vec<DownsamplingCutoff> {
        let mut cutoffs = Vec::new();
        for (rule, matchers) in &self.rules {
            if !tenant.is_archive() && rule.tenant.as_deref().is_none_or(|name| name == tenant.as_str()) {
                let interval_ms = rule.interval.as_millis().cast_signed();
                let before_ms = interval_start(oldest_raw_ms(rule).max(MIN_SAMPLE_TIME_MS), interval_ms);
                cutoffs.push(DownsamplingCutoff { matchers: Arc::clone(matchers), interval_ms, before_ms });
            }
        }
        cutoffs
    }
}

/// Validates a rule, except for its selector.
fn validate_rule(rule: &DownsamplingRule, retention: RetentionPeriodFn<'_>) -> Result<(), String> {
    let DownsamplingRule { tenant, after, interval, .. } = rule;
    if !INTERVALS_MS.contains(&interval.as_millis().cast_signed()) {
        let supported = INTERVALS_MS.map(format_interval).join(", ");
        return Err(format!("interval {interval} is not supported; use one of {supported}"));
    }
    if *after < MIN_AGE {
        return Err(format!("after {after} is too short; use at least {MIN_AGE}"));
    }
    let tenant = tenant.as_deref().map(Tenant::new).transpose().map_err(|error| error.to_string())?;
    let longest_ms = retention(tenant.as_ref());
    if after.as_millis().cast_signed() >= longest_ms {
        let period = HumanDuration::from_millis(longest_ms.unsigned_abs());
        return Err(format!(
            "after {after} is not shorter than the retention period of {period}; lower it or raise the retention"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule() -> DownsamplingRule {
        let (after, interval) = (HumanDuration::from_days(1), HumanDuration::from_secs(300));
        DownsamplingRule { tenant: Some("shop".to_owned()), selector: "api".to_owned(), after, interval }
    }

    fn policy(rules: &[DownsamplingRule]) -> Result<DownsamplingPolicy, String> {
        let parse =
            |job: &str| if job.is_empty() { Err("empty") } else { Ok(vec![Matcher::equal("job", job)]) };
        DownsamplingPolicy::new(rules, &|_| 30 * 86_400_000, parse)
    }

    #[test]
    fn reports_invalid_rules() {
        for (rules, text) in [
            (
                vec![DownsamplingRule { interval: HumanDuration::from_secs(7), ..rule() }],
                "one of 1m, 5m, 10m",
            ),
            (vec![DownsamplingRule { after: HumanDuration::from_secs(60), ..rule() }], "at least 1h"),
            (
                vec![DownsamplingRule { after: HumanDuration::from_days(30), ..rule() }],
                "retention period of 30d",
            ),
            (vec![DownsamplingRule { tenant: Some("a b".to_owned()), ..rule() }], "letters"),
            (vec![DownsamplingRule { selector: String::new(), ..rule() }], "empty"),
            (vec![rule(); 257], "exceeds the limit of 256"),
        ] {
            let error = policy(&rules).unwrap_err();
            assert!(error.contains(text), "{error}");
        }
    }

    #[test]
    fn deletes_are_widened_only_before_the_cutoff_and_for_matching_series() {
        let policy = policy(&[rule()]).unwrap();
        assert!(policy.cutoffs(&Tenant::default(), 0).is_empty());
        let cutoff = policy.cutoffs(&Tenant::new("shop").unwrap(), 86_400_000 + 1_000_000).remove(0);
        assert_eq!(cutoff.before_ms, 900_000);
        let widen = |start_ms, end_ms| {
            let selectors = vec![vec![Matcher::equal("a", "b")]];
            cutoff.widen(&DeletionSpec { selectors, start_ms, end_ms, ..DeletionSpec::default() })
        };
        for (start_ms, end_ms, expected) in [
            (1, 300_000, Some((0, 599_999))),
            (899_999, 900_001, Some((600_000, 900_001))),
            (0, 299_999, None),
            (900_001, 900_002, None),
            (i64::MIN + 1, i64::MAX, None),
        ] {
            assert_eq!(widen(start_ms, end_ms).map(|widened| (widened.start_ms, widened.end_ms)), expected);
        }
        assert_eq!(
            widen(1, 2).unwrap().selectors,
            [[Matcher::equal("a", "b"), Matcher::equal("job", "api")]]
        );
    }
}
