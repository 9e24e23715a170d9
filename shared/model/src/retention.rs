//! Retention policy: named retention classes, the class of each tenant, and rules that expire log records
//! early.

use std::collections::BTreeMap;
use std::time::SystemTime;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::downsampling::{DownsamplingPolicy, DownsamplingRule};
use crate::error::ConfigError;
use crate::{HumanDuration, Matcher, Tenant};

/// A named retention period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionClass {
    /// The name used in the configuration. Tenants without an assigned class use [`RetentionClass::DEFAULT`].
    pub name: String,
    /// Retention period in milliseconds; `None` keeps data forever.
    pub period_ms: Option<i64>,
}

impl RetentionClass {
    /// Name of the default class, which always exists.
    pub const DEFAULT: &'static str = "default";
    /// Name of the built-in class of [archives](Tenant::archive), which keeps data forever. No configured
    /// class can have this name.
    pub const ARCHIVE: &'static str = ".archive";

    /// Returns the retention period in milliseconds, or `i64::MAX` if data is kept forever.
    #[must_use]
    pub fn max_age_ms(&self) -> i64 {
        self.period_ms.unwrap_or(i64::MAX)
    }

    /// Returns the timestamp in milliseconds before which data has expired, or `i64::MIN` if data is kept
    /// forever.
    #[must_use]
    pub fn horizon_ms(&self, now_ms: i64) -> i64 {
        self.period_ms.map_or(i64::MIN, |period_ms| now_ms.saturating_sub(period_ms))
    }
}

/// Retains matching log records for a shorter time than the rest of the tenant's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogRetention {
    /// Tenant that the rule applies to. If unset, the rule applies to all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// LogQL query that selects the log records.
    pub selector: String,
    /// How long to retain the matching log records.
    pub period: HumanDuration,
}

/// Selects a tenant's log records that have expired earlier than the rest of its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredLogs {
    /// The LogQL query that selects the records.
    pub selector: String,
    /// Matching records older than this millisecond timestamp have expired.
    pub before_ms: i64,
}

/// A limit on the size of each data node's data, and the time before which data is removed to stay within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SizeCutoff {
    /// The `retention_size` setting.
    pub limit: crate::ByteSize,
    /// The cutoff in milliseconds, or `i64::MIN` if all data fits.
    pub before_ms: i64,
}

/// The classes that tenants had before a change. Data expires with the class in which it is flushed, so flushes keep
/// using a longer previous class until the grace period ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousClasses {
    /// The end of the grace period.
    pub until: SystemTime,
    /// See [`RetentionSettings::unnamed`].
    pub unnamed: String,
    /// See [`RetentionSettings::named`].
    pub named: String,
    /// See [`RetentionSettings::tenants`].
    pub tenants: BTreeMap<String, String>,
}

impl PreviousClasses {
    fn class_name(&self, tenant: &Tenant) -> &str {
        let fallback = if tenant.is_unnamed() { &self.unnamed } else { &self.named };
        self.tenants.get(tenant.as_str()).unwrap_or(fallback)
    }
}

/// The unvalidated settings for retention classes and log retention rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionSettings {
    /// Retention period of each class other than the default class; 0 keeps data forever.
    pub classes: BTreeMap<String, HumanDuration>,
    /// Class of the tenants `default` and `tricord`; empty for the default class.
    pub unnamed: String,
    /// Class of all other tenants that `tenants` does not list; empty for the default class.
    pub named: String,
    /// Classes of individual tenants; empty for the default class.
    pub tenants: BTreeMap<String, String>,
    /// Rules that expire log records early.
    pub logs: Vec<LogRetention>,
    /// Rules that downsample old samples. [`RetentionPolicy::with_downsampling`] validates them.
    pub downsampling: Vec<DownsamplingRule>,
}

/// The validated retention policy for all tenants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// The default class is at index 0.
    classes: Vec<RetentionClass>,
    archive: RetentionClass,
    unnamed: usize,
    named: usize,
    tenants: BTreeMap<String, usize>,
    previous: Vec<PreviousClasses>,
    logs: Vec<LogRetention>,
    downsampling: DownsamplingPolicy,
}

/// Each class has its own files, so the number of classes is kept small.
const MAX_CLASSES: usize = 16;
const MAX_NAME_BYTES: usize = 32;
/// Every log query evaluates its tenant's rules, so their number is limited.
const MAX_LOG_RULES: usize = 256;
/// Minimum period of a log retention rule. Records younger than this are mostly still in memory, where every
/// query would have to filter out the expired records.
const MIN_LOG_PERIOD: HumanDuration = HumanDuration::from_secs(3_600);

impl RetentionPolicy {
    /// Creates a policy with only the default class. `None` keeps data forever.
    #[must_use]
    pub fn with_period_ms(period_ms: Option<i64>) -> Self {
        let classes = vec![RetentionClass { name: RetentionClass::DEFAULT.to_owned(), period_ms }];
        let archive = RetentionClass { name: RetentionClass::ARCHIVE.to_owned(), period_ms: None };
        let (tenants, logs, downsampling) = Default::default();
        Self { classes, archive, unnamed: 0, named: 0, tenants, previous: Vec::new(), logs, downsampling }
    }

    /// Builds a policy from the settings. `retention` is the period of the default class; 0 keeps data
    /// forever.
    ///
    /// # Errors
    /// A message that describes the first invalid setting.
    pub fn from_settings(
        retention: HumanDuration,
        settings: &RetentionSettings,
    ) -> Result<Self, ConfigError> {
        let mut policy = Self::with_period_ms(to_period_ms(retention));
        if settings.classes.len() > MAX_CLASSES {
            let count = settings.classes.len();
            return Err(ConfigError(format!(
                "retention_classes has {count} classes, which exceeds the limit of {MAX_CLASSES}"
            )));
        }
        for (name, period) in &settings.classes {
            let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(is_valid) {
                return Err(ConfigError(format!(
                    "invalid retention class name {name:?}: use 1 to {MAX_NAME_BYTES} letters, digits, \
                     - or _"
                )));
            }
            if name == RetentionClass::DEFAULT {
                return Err(ConfigError(
                    "retention class \"default\" is reserved; use the retention setting to change its period"
                        .to_owned(),
                ));
            }
            policy.classes.push(RetentionClass { name: name.clone(), period_ms: to_period_ms(*period) });
        }
        let class_index = |name: &str, owner: &str| match name {
            "" => Ok(0),
            name => policy.classes.iter().position(|class| class.name == name).ok_or_else(|| {
                let known: Vec<&str> = policy.classes.iter().map(|class| class.name.as_str()).collect();
                format!(
                    "{owner} uses retention class {name:?}, which is not defined in retention_classes; \
                     available classes: {}",
                    known.join(", ")
                )
            }),
        };
        let unnamed = class_index(&settings.unnamed, "limits.unnamed")?;
        let named = class_index(&settings.named, "limits.named")?;
        let mut tenants = BTreeMap::new();
        for (tenant, name) in &settings.tenants {
            tenants.insert(tenant.clone(), class_index(name, &format!("tenant {tenant}"))?);
        }
        validate_log_rules(&settings.logs)?;
        Ok(Self { unnamed, named, tenants, logs: settings.logs.clone(), ..policy })
    }

    /// Adds downsampling rules. `parse` converts a selector to its matchers.
    ///
    /// # Errors
    /// A message that describes the first invalid rule.
    pub fn with_downsampling<E: std::fmt::Display>(
        self,
        rules: &[DownsamplingRule],
        parse: impl Fn(&str) -> Result<Vec<Matcher>, E>,
    ) -> Result<Self, ConfigError> {
        let period_ms = |tenant: Option<&Tenant>| match tenant {
            Some(tenant) => self.class_for(tenant).max_age_ms(),
            None => self.classes.iter().map(RetentionClass::max_age_ms).max().unwrap_or(0),
        };
        let downsampling = DownsamplingPolicy::new(rules, &period_ms, parse)?;
        Ok(Self { downsampling, ..self })
    }

    /// Returns the downsampling rules of all tenants.
    #[must_use]
    pub fn downsampling(&self) -> &DownsamplingPolicy {
        &self.downsampling
    }

    /// Returns the retention class of a tenant.
    #[must_use]
    pub fn class_for(&self, tenant: &Tenant) -> &RetentionClass {
        if tenant.is_archive() {
            return &self.archive;
        }
        let fallback = if tenant.is_unnamed() { self.unnamed } else { self.named };
        let index = self.tenants.get(tenant.as_str()).copied().unwrap_or(fallback);
        self.classes.get(index).unwrap_or(&self.classes[0])
    }

    /// Adds the assignments that were replaced recently.
    #[must_use]
    pub fn with_previous_classes(self, previous: Vec<PreviousClasses>) -> Self {
        Self { previous, ..self }
    }

    /// Returns the class in which to store a tenant's data at `now`. See [`PreviousClasses`].
    #[must_use]
    pub fn flush_class_for(&self, tenant: &Tenant, now: SystemTime) -> &RetentionClass {
        let current = self.class_for(tenant);
        let recent = self.previous.iter().filter(|previous| now < previous.until);
        let previous_classes = recent.filter_map(|previous| {
            self.classes.iter().find(|class| class.name == previous.class_name(tenant))
        });

        // The current class is last, so that it wins a tie.
        previous_classes.chain([current]).max_by_key(|class| class.max_age_ms()).unwrap_or(current)
    }

    /// Returns whether a recent change has moved a tenant from the class `name` to a longer class.
    #[must_use]
    pub fn has_moved_to_longer_class(&self, tenant: &Tenant, name: &str) -> bool {
        self.previous.iter().any(|previous| previous.class_name(tenant) == name)
            && self.is_shorter(name, self.class_for(tenant))
    }

    /// Returns whether [`Self::has_moved_to_longer_class`] can be true for any tenant.
    #[must_use]
    pub fn has_moves_to_longer_class(&self, name: &str) -> bool {
        self.previous.iter().any(|previous| {
            let fallbacks = [(&previous.unnamed, self.unnamed), (&previous.named, self.named)];
            let mut listed = previous
                .tenants
                .keys()
                .chain(self.tenants.keys())
                .flat_map(|name| Tenant::new(name.as_str()));
            fallbacks.iter().any(|(old, new)| *old == name && self.is_shorter(name, &self.classes[*new]))
                || listed.any(|tenant| self.has_moved_to_longer_class(&tenant, name))
        })
    }

    fn is_shorter(&self, name: &str, other: &RetentionClass) -> bool {
        self.classes.iter().any(|class| class.name == name && class.max_age_ms() < other.max_age_ms())
    }

    /// Returns the built-in class of archives.
    #[must_use]
    pub fn archive_class(&self) -> &RetentionClass {
        &self.archive
    }

    /// Returns the configured classes, starting with the default class.
    #[must_use]
    pub fn classes(&self) -> &[RetentionClass] {
        &self.classes
    }

    /// Returns the log retention rules of all tenants.
    #[must_use]
    pub fn log_rules(&self) -> &[LogRetention] {
        &self.logs
    }

    /// Returns the log retention rules that apply to a tenant and are shorter than the period of its class.
    pub fn log_rules_for<'r>(&'r self, tenant: &'r Tenant) -> impl Iterator<Item = &'r LogRetention> + 'r {
        let period_ms = self.class_for(tenant).max_age_ms();
        self.logs.iter().filter(move |rule| {
            !tenant.is_archive()
                && rule.tenant.as_deref().is_none_or(|name| name == tenant.as_str())
                && rule.period.as_millis().cast_signed() < period_ms
        })
    }

    /// Returns the selectors of a tenant's log records that expire before the rest of its data. A record that
    /// matches several rules expires after the shortest period.
    #[must_use]
    pub fn expired_logs(&self, tenant: &Tenant, now_ms: i64) -> Vec<ExpiredLogs> {
        let expired = |rule: &LogRetention| ExpiredLogs {
            selector: rule.selector.clone(),
            before_ms: now_ms.saturating_sub(rule.period.as_millis().cast_signed()),
        };
        self.log_rules_for(tenant).map(expired).collect()
    }
}

/// Validates log retention rules, except for their LogQL queries.
fn validate_log_rules(rules: &[LogRetention]) -> Result<(), String> {
    if rules.len() > MAX_LOG_RULES {
        return Err(format!(
            "retention_logs has {} rules, which exceeds the limit of {MAX_LOG_RULES}",
            rules.len()
        ));
    }
    for LogRetention { tenant, selector, period } in rules {
        if let Some(Err(error)) = tenant.as_deref().map(Tenant::new) {
            return Err(format!("retention_logs rule {selector}: {error}"));
        }
        if *period < MIN_LOG_PERIOD {
            return Err(format!(
                "retention_logs rule {selector}: period {period} is too short; use at least {MIN_LOG_PERIOD}"
            ));
        }
    }
    Ok(())
}

fn to_period_ms(period: HumanDuration) -> Option<i64> {
    (!period.is_zero()).then(|| period.as_millis().cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAYS_30: HumanDuration = HumanDuration::from_days(30);

    fn log_rule(tenant: Option<&str>, selector: &str, days: u64) -> LogRetention {
        let (tenant, selector) = (tenant.map(str::to_owned), selector.to_owned());
        LogRetention { tenant, selector, period: HumanDuration::from_days(days) }
    }

    fn settings() -> RetentionSettings {
        let pairs = |list: &[(&str, &str)]| {
            list.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
        };
        let days = [("long", 400), ("short", 3), ("all", 0)];
        RetentionSettings {
            classes: days.map(|(name, days)| (name.to_owned(), HumanDuration::from_days(days))).into(),
            unnamed: "long".to_owned(),
            named: "short".to_owned(),
            tenants: pairs(&[("audit", "all"), ("shop", ""), ("test", "default")]),
            logs: vec![log_rule(None, "{a=\"1\"}", 7), log_rule(Some("audit"), "{a=\"2\"}", 500)],
            downsampling: Vec::new(),
        }
    }

    #[test]
    fn resolves_class_for_each_tenant() {
        let retention = RetentionPolicy::from_settings(DAYS_30, &settings()).unwrap();
        for (tenant, name) in [
            ("default", "long"),
            ("tricord", "long"),
            ("anybody", "short"),
            ("audit", "all"),
            ("shop", "default"),
            ("test", "default"),
        ] {
            assert_eq!(retention.class_for(&Tenant::new(tenant).unwrap()).name, name, "{tenant}");
        }
        let horizon = |tenant: &str| retention.class_for(&Tenant::new(tenant).unwrap()).horizon_ms(0);
        assert_eq!((horizon("anybody"), horizon("audit")), (-3 * 86_400_000, i64::MIN));
        assert_eq!(retention.classes().len(), 4);
    }

    #[test]
    fn log_rules_only_shorten_retention() {
        let retention = RetentionPolicy::from_settings(DAYS_30, &settings()).unwrap();
        for (tenant, days) in [("default", &[7][..]), ("audit", &[7, 500]), ("shop", &[7]), ("anybody", &[])]
        {
            let expired = retention.expired_logs(&Tenant::new(tenant).unwrap(), 5);
            let found: Vec<i64> = expired.iter().map(|rule| (5 - rule.before_ms) / 86_400_000).collect();
            assert_eq!(found, days, "{tenant}");
        }
    }

    #[test]
    fn archives_never_expire() {
        let retention = RetentionPolicy::from_settings(DAYS_30, &settings()).unwrap();
        let archive = Tenant::default().archive("changes").unwrap();
        assert_eq!(retention.class_for(&archive).horizon_ms(0), i64::MIN);
        assert!(retention.expired_logs(&archive, 0).is_empty());
    }

    #[test]
    fn reports_invalid_settings() {
        let error_after = |change: &dyn Fn(&mut RetentionSettings)| {
            let mut settings = settings();
            change(&mut settings);
            RetentionPolicy::from_settings(DAYS_30, &settings).unwrap_err().0
        };
        let class = |settings: &mut RetentionSettings, name: &str| {
            settings.classes.insert(name.to_owned(), DAYS_30);
        };
        for (text, change) in [
            ("short", &|settings| {
                settings.classes.remove("short");
            }),
            ("is reserved", &|settings| class(settings, "default")),
            ("letters", &|settings| class(settings, "a b")),
            ("exceeds the limit of 16", &|settings| (0..20).for_each(|n| class(settings, &format!("c{n}")))),
            ("tenant shop", &|settings| drop(settings.tenants.insert("shop".into(), "nothing".into()))),
            ("at least 1h", &|settings| settings.logs.push(log_rule(None, "{}", 0))),
            ("letters", &|settings| settings.logs.push(log_rule(Some("a b"), "{}", 1))),
            ("exceeds the limit of 256", &|settings| settings.logs = vec![log_rule(None, "{}", 1); 257]),
        ] as [(&str, &dyn Fn(&mut RetentionSettings)); 8]
        {
            let error = error_after(change);
            assert!(error.contains(text), "{error}");
        }
    }
}
